package ops

import (
	"context"
	"reflect"

	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
)

// operations returns the table of all operations. To add one, see
// docs/guide/adding-an-operation.md.
func operations() []spec {
	type op = proto.Operation
	const (
		clients = security.Clients
		// The handlers of operations for these roles also require the identity of the superuser.
		managers             = security.Admin | security.Gateway
		issuers              = security.User | security.Admin
		mutates, administers = security.Mutation, security.Administration
	)

	return []spec{
		{handler: read((*op).GetGetStatus, getStatus), roles: clients, symlinks: symlinksOfStatus},
		{handler: read((*op).GetListStatus, listStatus), roles: clients, symlinks: followDirs},
		{handler: read((*op).GetLocateBlocks, locateBlocks), roles: clients, symlinks: followEntry},
		{handler: read((*op).GetListMounts, listMounts), roles: clients},
		{handler: read((*op).GetListWorkers, listWorkers), roles: clients},
		{handler: read((*op).GetListLocks, listLocks), roles: clients, symlinks: followEntry},
		{handler: read((*op).GetNoteAccess, noteAccess), roles: clients},
		{handler: read((*op).GetGetUsage, getUsage), roles: clients, symlinks: followDirs},
		{handler: read((*op).GetListQuotas, listQuotas), roles: clients},
		{handler: read((*op).GetListShares, listShares), roles: clients},
		{handler: read((*op).GetListRecords, listRecords), roles: managers},
		{handler: read((*op).GetRenewTokens, renewTokens), roles: clients},
		{handler: read((*op).GetRouteRead, routeRead), roles: clients},
		{handler: read((*op).GetRouteWrite, routeWrite), roles: clients},

		{handler: mutation((*op).GetOpenSession, openSession), roles: clients},
		{handler: mutation((*op).GetKeepAlive, keepAlive), roles: clients, blocks: true, unqueued: true},
		{handler: mutation((*op).GetCloseSession, closeSession), roles: clients, blocks: true},
		{handler: mutation((*op).GetLockFile, lockFile), roles: clients, symlinks: followNone},

		{handler: pathMutation((*op).GetCreateFile, createFile), roles: clients, audit: mutates, needsSpace: true,
			exclusive: createsNew, detached: createsSymlink, earlyReply: true,
			claims: claimOfCreate, symlinks: followNone},
		{handler: mutation((*op).GetCompleteFile, completeFile), roles: clients, audit: mutates,
			detached: always, claims: claimOfComplete},
		{handler: mutation((*op).GetAbandonFile, abandonFile), roles: clients, audit: mutates},
		{handler: pathMutation((*op).GetCheckOverwrite, checkOverwrite), roles: clients,
			blocks: true, symlinks: followNone},
		{handler: pathMutation((*op).GetMakeDirectory, makeDirectory), roles: clients, audit: mutates, needsSpace: true,
			exclusive: makesNewDirectory, detached: always, claims: claimOfMkdir, symlinks: symlinksOfMkdir},
		{handler: mutation((*op).GetRename, rename), roles: clients, audit: mutates, needsSpace: true,
			needsEntry: true, exclusive: renamesNew, detached: always, claims: claimOfRename, symlinks: followNone},
		{handler: pathMutation((*op).GetRemove, remove), roles: clients, audit: mutates,
			needsEntry: true, detached: always, symlinks: followNone},
		{handler: pathMutation((*op).GetRemoveFiles, removeFiles), roles: clients, audit: mutates,
			blocks: true, detached: always},
		{handler: pathMutation((*op).GetSetAttribute, setAttribute), roles: clients, audit: mutates, needsSpace: true,
			needsEntry: true, symlinks: symlinksOfSetAttribute},
		{handler: pathMutation((*op).GetSetXattr, setXattr), roles: clients, audit: mutates, needsSpace: true,
			needsEntry: true, symlinks: followNone},
		{handler: pathMutation((*op).GetSetTags, setTags), roles: clients, audit: mutates, needsSpace: true,
			needsEntry: true, blocks: true, detached: always, symlinks: followNone},
		{handler: pathMutation((*op).GetLoadProperties, loadProperties), roles: clients,
			blocks: true, symlinks: followNone},
		{handler: pathMutation((*op).GetSetQuota, setQuota), roles: clients, audit: administers, needsEntry: true,
			symlinks: followDirs},
		{handler: pathMutation((*op).GetSetShare, setShare), roles: clients, audit: administers, needsEntry: true,
			symlinks: followDirs},
		{handler: mutation((*op).GetPutRecord, putRecord), roles: managers, audit: administers},

		{handler: read((*op).GetListCredentials, listCredentials), roles: issuers | security.Gateway},
		{handler: mutation((*op).GetCreateCredential, createCredential), roles: issuers, audit: administers,
			needsSpace: true},
		{handler: mutation((*op).GetRevokeCredential, revokeCredential), roles: issuers, audit: administers},

		{handler: read((*op).GetListSnapshots, listSnapshots), roles: clients, symlinks: followDirs},
		{handler: mutation((*op).GetAddSnapshot, addSnapshot), roles: security.Worker, audit: mutates,
			needsSpace: true, blocks: true},
		{handler: pathMutation((*op).GetSetSnapshotAccess, setSnapshotAccess), roles: clients, audit: mutates,
			blocks: true, symlinks: followDirs},
		{handler: pathMutation((*op).GetRemoveSnapshot, removeSnapshot), roles: security.Worker, audit: mutates,
			blocks: true},
		{handler: mutation((*op).GetPinSnapshot, pinSnapshot), roles: clients, audit: mutates,
			needsSpace: true, blocks: true},
		{handler: mutation((*op).GetFreeSnapshot, freeSnapshot), roles: clients, audit: mutates, blocks: true},
		{handler: read((*op).GetLocateFiles, locateFiles), roles: clients},

		{handler: pathMutation((*op).GetMount, mountStore), roles: managers, audit: administers,
			blocks: true, detached: always},
		{handler: pathMutation((*op).GetUnmount, unmount), roles: managers, audit: administers,
			blocks: true, detached: always},
		{handler: pathMutation((*op).GetChangeMount, changeMount), roles: managers | security.Worker,
			audit: administers, blocks: true, detached: always},

		{handler: pathMutation((*op).GetFree, free), roles: clients, audit: mutates,
			needsEntry: true, blocks: true, symlinks: followEntry},
		{handler: pathMutation((*op).GetPersist, requestPersist), roles: clients, audit: mutates,
			needsEntry: true, blocks: true, symlinks: followEntry},
		{handler: pathMutation((*op).GetLoad, load), roles: clients, audit: mutates, needsSpace: true,
			blocks: true, symlinks: followDirs},
	}
}

func always(*proto.Operation) bool               { return true }
func createsNew(op *proto.Operation) bool        { return !op.GetCreateFile().Overwrite }
func renamesNew(op *proto.Operation) bool        { return op.GetRename().NoReplace }
func makesNewDirectory(op *proto.Operation) bool { return !op.GetMakeDirectory().Recursive }
func createsSymlink(op *proto.Operation) bool    { return op.GetCreateFile().Symlink != "" }

// spec describes one kind of operation.
type spec struct {
	handler
	// roles is the set of roles that may send the operation. The zero value denies all callers.
	roles security.Role
	// audit is how the operation is recorded in the audit log. If it is empty, only denials are.
	audit security.EventKind
	// symlinks returns the symbolic links that the operation follows in the last component of a
	// path. It follows all in the other components. nil means that it follows none at all.
	symlinks func(*proto.Operation) namespace.Follow

	// The remaining fields apply only to mutations.

	// needsEntry marks an operation on an entry that must exist: its source, or else its path. The
	// entry is synced first whenever a GetStatus would sync it.
	needsEntry bool
	// needsSpace marks an operation that is refused while the master's disk is full. The journal's
	// reserve is kept for reads, sessions, writes in progress, and operations that free space.
	needsSpace bool
	// exclusive reports whether the operation depends on its path or target being free. An entry
	// there is synced in the same way, because another program may have removed it. nil means
	// false.
	exclusive func(*proto.Operation) bool
	// claims returns the name that the operation may add. If the under store could have another
	// user's entry there, it is asked first. nil means none.
	claims func(*Executor, *proto.Operation) claim
	// detached reports whether the operation changes an under store before the namespace, and so
	// must continue after its caller gives up. nil means false.
	detached func(*proto.Operation) bool
	// blocks marks an operation that always blocks. Its handler starts in its own goroutine,
	// without first being tried in the batch's goroutine.
	blocks bool
	// unqueued exempts the operation from the limit on concurrent blocking operations, and its
	// retries do not wait for a running attempt.
	unqueued bool
	// earlyReply means that the reply depends only on the proposal, so it can be built while the
	// journal is syncing.
	earlyReply bool
}

// handler is the untyped form of an operation's implementation. Exactly one of read and mutate is
// set.
type handler struct {
	field protoreflect.FieldDescriptor // the operation's field in the oneof Operation.kind
	// Returns the value of that field, or nil if it is not set.
	message func(*proto.Operation) protobuf.Message
	read    func(*view, *proto.Operation) (*proto.Result, error)
	mutate  func(context.Context, *call, namespace.Request, *proto.Operation) (*proto.Result, error)
}

// message is a pointer to the message of an operation.
type message interface {
	comparable
	protobuf.Message
}

// newHandler returns a handler for the member of Operation.kind that get returns.
func newHandler[M message](get func(*proto.Operation) M) handler {
	var none M
	h := handler{message: func(op *proto.Operation) protobuf.Message {
		if m := get(op); m != none {
			return m
		}
		return nil
	}}

	kinds := new(proto.Operation).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		if kinds.Get(i).Message() == none.ProtoReflect().Descriptor() {
			h.field = kinds.Get(i)
		}
	}
	return h
}

// read returns the handler of an operation that is served from the applied state.
func read[M message](get func(*proto.Operation) M, f func(*view, M) (*proto.Result, error)) handler {
	h := newHandler(get)
	h.read = func(v *view, op *proto.Operation) (*proto.Result, error) { return f(v, get(op)) }
	return h
}

// mutation returns the handler of an operation that takes effect exactly once per sequence number.
func mutation[M message](
	get func(*proto.Operation) M, f func(context.Context, *call, namespace.Request, M) (*proto.Result, error),
) handler {
	h := newHandler(get)
	h.mutate = func(ctx context.Context, c *call, r namespace.Request, op *proto.Operation) (*proto.Result, error) {
		return f(ctx, c, r, get(op))
	}
	return h
}

// pathMutation is like mutation, but parses the message's path field and passes the result to f.
func pathMutation[M interface {
	message
	GetPath() string
}](
	get func(*proto.Operation) M, f func(context.Context, *call, namespace.Request, dfs.Path, M) (*proto.Result, error),
) handler {
	return mutation(get, func(ctx context.Context, c *call, r namespace.Request, m M) (*proto.Result, error) {
		p, err := dfs.ParsePath(m.GetPath())
		if err != nil {
			return nil, err
		}
		return f(ctx, c, r, p, m)
	})
}

// specs indexes the table by the dynamic type of Operation.Kind.
var specs = map[reflect.Type]*spec{}

func init() {
	for _, s := range operations() {
		op := new(proto.Operation)
		op.ProtoReflect().Mutable(s.field)
		specs[reflect.TypeOf(op.Kind)] = &s
	}
}

// specOf returns the table row for op, or nil if op has no known kind or no message.
func specOf(op *proto.Operation) *spec {
	s := specs[reflect.TypeOf(op.GetKind())]
	if s == nil || reflect.ValueOf(op.Kind).IsNil() || s.message(op) == nil {
		return nil
	}
	return s
}

// IsRead reports whether op is a valid read, which needs no session or sequence number.
func IsRead(op *proto.Operation) bool {
	s := specOf(op)
	return s != nil && s.read != nil
}

// path returns op's path or, if it has two, its target. It returns "" if op has neither.
func (h *handler) path(op *proto.Operation) string {
	switch m := h.message(op).(type) {
	case interface{ GetPath() string }:
		return m.GetPath()
	case interface{ GetTarget() string }:
		return m.GetTarget()
	case interface{ GetIn() *proto.SnapshotFiles }:
		return m.GetIn().GetDirectory()
	case *proto.AddSnapshot:
		return m.Snapshot.GetDirectory()
	}
	return ""
}

// entry returns op's source or, if it has none, its path.
func (h *handler) entry(op *proto.Operation) string {
	if m, ok := h.message(op).(interface{ GetSource() string }); ok {
		return m.GetSource()
	}
	return h.path(op)
}
