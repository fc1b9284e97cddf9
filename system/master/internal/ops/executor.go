// Package ops implements the operations of the Metadata service. table.go lists them all, and each
// has one handler.
//
// # Reads
//
// The reads of a batch share one leadership check and are served from the applied state. A handler
// that finds its path due for a sync says so, and is run again after the sync (syncread.go).
//
// # Mutations
//
// A mutation's handler is first called inline, in the batch's goroutine, so that all metadata-only
// mutations of a batch commit in one journal entry. Before a handler waits for an under store or
// walks a tree, it calls mayBlock. That ends an inline call, and the handler is called again in a
// goroutine of its own (blocking.go). If that takes long, the batch is answered without it, and the
// client resends the operation alone (slowstore.go). A hung under store therefore delays only the
// operations that need it.
//
// Handlers get paths whose symbolic links have been resolved (symlink.go).
//
// # Writing through
//
// A write-through mutation locks its paths, checks that it is allowed, logs an intent, changes the
// under store, and finally changes the namespace. This order gives the following guarantees:
//
//   - A file is marked persisted only with the fingerprint from the store's reply to its commit.
//     If that reply is lost, the object must have the fingerprint that the worker has predicted.
//   - A crash can leave the store ahead of the namespace, but never behind. The next leader
//     finishes the mutation before it serves requests (intent.go).
//   - Whatever a removal or rename takes away is gone from the store too, including older versions,
//     so a sync cannot bring it back.
//
// A mutation that gives the store a marker such as _SUCCESS, or renames a directory, first waits
// for the queued files that this would announce (order.go).
package ops

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/journal"
	"github.com/forebay/forebay/system/master/internal/accesstime"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/coherence"
	"github.com/forebay/forebay/system/master/internal/commit"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/persister"
	"github.com/forebay/forebay/system/master/internal/sessions"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
)

// maxBlocking limits the operations that wait for one under store at a time.
const maxBlocking = 256

// Config holds the components that operations use. Secrets is needed only if the cluster
// authenticates its callers.
type Config struct {
	Stores    *understore.Manager
	Blocks    *blockmanager.Manager
	Sessions  *sessions.Tracker
	Coherence *coherence.Service
	Accesses  *accesstime.Recorder
	Secrets   *security.Sealer
	Commits   *commit.Committer
	Persister *persister.Persister
	// CheckMigrationStep returns an error unless a running migrate job has to make the change now.
	CheckMigrationStep func(context.Context, *proto.ChangeMount) error
	// JournalStatus, if not nil, reports whether the master's disk is full.
	JournalStatus func() journal.Status
	// BlockSizeBytes is the default block size of new files.
	BlockSizeBytes int64
}

// Executor executes operations during one leadership epoch. It is safe for concurrent use.
type Executor struct {
	*leadership.Epoch
	Config

	slots    *overload.Bulkhead[dfs.MountID] // enforces maxBlocking
	awaiting *overload.Bulkhead[dfs.MountID] // enforces maxAwaitingFiles
	pages    pageCache
	renames  renameErrors
	written  newObjects

	mu      sync.Mutex
	running map[runKey]*run
	// slowUntil holds the mounts whose operations have recently delayed a batch.
	slowUntil map[dfs.MountID]time.Time
}

// New returns an Executor. Call Recover before Execute.
func New(epoch *leadership.Epoch, cfg Config) *Executor {
	return &Executor{
		Epoch: epoch, Config: cfg, slots: overload.NewBulkhead[dfs.MountID](epoch.Host, maxBlocking),
		awaiting: overload.NewBulkhead[dfs.MountID](epoch.Host, maxAwaitingFiles),
		running:  map[runKey]*run{}, slowUntil: map[dfs.MountID]time.Time{},
	}
}

// Recover locks the paths of the under-store changes that an earlier leader left unfinished, and
// continues those changes in the background.
func (x *Executor) Recover(ctx context.Context) error {
	if err := x.resumeRenames(ctx); err != nil {
		return err
	}
	return x.resumeIntents(ctx)
}

// Stat returns the status of a path, checking the permissions of the given user. It first syncs the
// path with the under store if the last sync is older than interval. It follows no links. For any
// path in a dataset snapshot, it returns the status of the snapshot's root.
func (x *Executor) Stat(
	ctx context.Context, path string, who *proto.Identity, interval time.Duration,
) (*dfs.FileStatus, error) {
	get := &proto.GetStatus{Path: path, SyncOverride: true, SyncInterval: int64(interval)}
	ops := []*proto.Operation{{NoFollow: true, Kind: &proto.Operation_GetStatus{GetStatus: get}}}
	res := x.Execute(ctx, *x.RequestFor(who), proto.Consistency_LINEARIZABLE, ops)[0]
	if err := rpc.ErrorFromProto(res.Error); err != nil {
		return nil, err
	}

	if grant := res.SnapshotGrant; grant != nil {
		res.Status = snapshot.RootStatus(grant.Snapshot)
	}
	return rpc.StatusFromProto(res.Status), nil
}

// RealPath returns the path that a mutation of p by the given user would act on, which need not
// exist. With last, it also follows a link in the last component. It consults under stores only
// about the links that the namespace has, and their targets.
func (x *Executor) RealPath(ctx context.Context, p dfs.Path, who *proto.Identity, last bool) (dfs.Path, error) {
	// The operations are never executed. They select a rule: only Free follows the last component.
	op := &proto.Operation{Kind: &proto.Operation_Remove{Remove: &proto.Remove{Path: string(p)}}}
	if last {
		op.Kind = &proto.Operation_Free{Free: &proto.Free{Path: string(p)}}
	}
	return x.RealPathOf(ctx, op, who)
}

// RealPathOf is like RealPath, with the path and the rules of the mutation op.
func (x *Executor) RealPathOf(ctx context.Context, op *proto.Operation, who *proto.Identity) (dfs.Path, error) {
	s := specOf(op)
	out, err := x.resolveSynced(ctx, *x.RequestFor(who), s, op)
	return dfs.Path(s.path(out.op)), err
}

// call is the context in which a mutation's handler runs.
type call struct {
	*Executor
	// inline is set while the handler runs in its batch's goroutine and must not block. The method
	// await then saves its arguments in the fields proposal and build, and the batch waits for the
	// proposal later.
	inline   bool
	proposal *namespace.Proposal
	build    replyBuilder
}

// background returns a handler context in which blocking is allowed.
func (x *Executor) background() *call { return &call{Executor: x} }

// errMustBlock is returned by a handler that needs to block while running in its batch's goroutine.
// The batch then calls the handler again in a separate goroutine.
var errMustBlock = errors.New("the operation cannot run inline")

// mayBlock returns errMustBlock if the handler is running in its batch's goroutine. The handler
// must return that error without having changed anything, and is then called again in a goroutine
// where it may block.
func (c *call) mayBlock() error {
	if c.inline {
		return errMustBlock
	}
	return nil
}

// needsStore reports whether the evaluator rejected a mutation because the under store must change
// first.
func needsStore(err error) bool { return errors.Is(err, namespace.ErrNeedsStore) }

// errEnough stops a walk early.
var errEnough = errors.New("enough")
