package ops

import (
	"cmp"
	"context"
	"errors"
	"slices"

	protobuf "google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// Handlers never follow symbolic links. An operation is first tried with its paths as they are. If
// it meets a link, its handler is called again with a copy that has the resolved paths.
//
//   - The rule of freshness applies to each link, and to a target that is missing.
//   - The copy is authorized like a request of its own.
//   - A read is resolved and served in one view of the state. It gets no cache lease, because that
//     would not cover the links.
//   - A mutation carries its resolutions to the evaluator, which checks them atomically with the
//     change. One that changes an under store checks them when it locks its paths, and the lock
//     then keeps the links in place.

const (
	// maxSyncs limits the syncs for the links and targets of one operation.
	maxSyncs = 256
	// maxResolutions limits how often one attempt of a mutation starts again because a link has
	// changed.
	maxResolutions = 8
)

var probeFollowed = host.NewProbe("a mutation follows a symbolic link")

// The values of spec.symlinks. Each follows the links in the ancestors of a path.

func followNone(*proto.Operation) namespace.Follow  { return namespace.FollowNone }
func followDirs(*proto.Operation) namespace.Follow  { return namespace.FollowDirectories }
func followEntry(*proto.Operation) namespace.Follow { return namespace.FollowAll }

func symlinksOfStatus(op *proto.Operation) namespace.Follow {
	if op.GetGetStatus().Follow {
		return namespace.FollowAll
	}
	return namespace.FollowNone
}

func symlinksOfMkdir(op *proto.Operation) namespace.Follow {
	if op.GetMakeDirectory().Recursive {
		return namespace.FollowDirectories
	}
	return namespace.FollowNone
}

func symlinksOfSetAttribute(op *proto.Operation) namespace.Follow {
	if namespace.AppliesToTarget(op.GetSetAttribute()) {
		return namespace.FollowAll
	}
	return namespace.FollowNone
}

// followsSymlinks reports whether op follows any symbolic link.
func (s *spec) followsSymlinks(op *proto.Operation) bool {
	get := op.GetGetStatus()
	return s.symlinks != nil && (!op.NoFollow || get.GetFollow()) && get.GetInode() == 0
}

// followsLast reports whether op may follow a link in the last component of its path.
func (s *spec) followsLast(op *proto.Operation) bool {
	return s.followsSymlinks(op) && s.symlinks(op) != namespace.FollowNone
}

// pathFields are the names of the fields that are resolved. An operation has the first, or the two
// others.
var pathFields = []protoreflect.Name{"path", "source", "target"}

// resolved is an operation after the resolution of its paths.
type resolved struct {
	op      *proto.Operation
	paths   []namespace.Resolution
	summary *proto.Resolved // nil if op is the original
	err     error           // if not nil, op must not be executed
}

// linked reports whether the resolution has met a link.
func (r *resolved) linked() bool {
	return slices.ContainsFunc(r.paths, func(p namespace.Resolution) bool { return len(p.Via) > 0 })
}

func (r *resolved) equal(other resolved) bool {
	return slices.EqualFunc(r.paths, other.paths, namespace.Resolution.Equal)
}

// resolve resolves the paths of op, which follows links, from the namespace as it is.
func (v *view) resolve(s *spec, op *proto.Operation) resolved {
	out := resolved{op: op}
	original := s.message(op).ProtoReflect()
	for _, name := range pathFields {
		field := original.Descriptor().Fields().ByName(name)
		if field == nil {
			continue
		}

		p, err := dfs.ParsePath(original.Get(field).String())
		if err != nil {
			continue // The handler reports it.
		}

		path, err := v.state.ResolveSymlinks(v.reader, v.req, s.queryOf(op, p))
		out.paths = append(out.paths, path)
		if err != nil {
			out.err = err
			return out
		}

		if path.Path != p {
			out.op = protobuf.CloneOf(out.op)
			s.message(out.op).ProtoReflect().Set(field, protoreflect.ValueOfString(string(path.Path)))
		}
	}

	if out.op != op {
		out.err = s.authorize(v.req, out.op)
		out.summary = &proto.Resolved{Path: s.path(out.op), Cycle: out.paths[0].Cycle}
		if len(out.paths) > 1 {
			out.summary.Source = s.entry(out.op)
		}
	}
	return out
}

func (s *spec) queryOf(op *proto.Operation, p dfs.Path) namespace.PathQuery {
	return namespace.PathQuery{Path: p, Last: s.symlinks(op), LastOnly: op.NoFollow, Purpose: s.purposeOf(op)}
}

func (s *spec) purposeOf(op *proto.Operation) proto.Purpose {
	set := op.GetSetAttribute()
	xattr := op.GetSetXattr().GetName()
	switch {
	case s.mutate == nil:
		return op.GetGetStatus().GetPurpose()
	case set != nil && (set.Mode != nil || set.Owner != nil || set.Group != nil),
		xattr == dfs.ACLXattr, xattr == dfs.DefaultACLXattr, op.GetSetSnapshotAccess() != nil:
		return proto.Purpose_PURPOSE_CHANGE_PERMISSIONS
	}
	return proto.Purpose_PURPOSE_CHANGE
}

// checkLinks applies the rule of freshness to the entries on which r depends. It returns the first
// sync that they need, or nil.
func (v *view) checkLinks(r resolved, f freshness) *syncRequest {
	f.children, f.rangeID = false, 0
	v.sync = nil
	for _, path := range r.paths {
		for _, p := range path.Via {
			if v.sync == nil {
				n, err := v.state.Status(v.reader, v.req, p)
				v.checkFreshness(p, n, err, f)
			}
		}
		if v.sync == nil && path.Failure != nil {
			v.checkFreshness(path.FailedAt, nil, path.Failure, f)
		}
	}
	return v.sync
}

// mayHaveMetSymlink reports whether a link can be the reason for the outcome of the read op.
func (s *spec) mayHaveMetSymlink(op *proto.Operation, res *proto.Result, err error) bool {
	if err != nil {
		return errors.Is(err, namespace.ErrSymlink) && s.followsSymlinks(op)
	}
	unknown := res.Status == nil && res.Error == nil && res.SnapshotGrant == nil
	return (unknown || res.Status.GetType() == proto.FileType_FILE_TYPE_SYMLINK) && s.followsLast(op)
}

// readResolved runs the handler of a read that has met a link.
func (v *view) readResolved(s *spec, r resolved) *proto.Result {
	if r.summary == nil {
		r.op = protobuf.CloneOf(r.op) // It is the caller's.
	}

	var f freshness
	if get := r.op.GetGetStatus(); get != nil {
		get.MaxAgeNs = cmp.Or(get.LinkedMaxAgeNs, get.MaxAgeNs)
		f = statusFreshness(get, nil, v.leader == nil)
		if r.summary != nil {
			get.StreamId = 0
		}
	} else if list := r.op.GetListStatus(); list != nil {
		list.MaxAgeNs = cmp.Or(list.LinkedMaxAgeNs, list.MaxAgeNs)
		f = listFreshness(list)
		if r.summary != nil {
			list.StreamId = 0
		}
	}

	v.linked = true
	first := v.checkLinks(r, f)

	var res *proto.Result
	err := r.err
	if err == nil {
		res, err = v.serve(s, r.op)
	}
	if err != nil {
		res = errorResult(err)
	}

	if first != nil {
		v.sync = first
	}
	v.reveals.Symlinks = true
	res.Resolved = r.summary
	return res
}

// assumeNoSymlink returns the resolutions with which the mutation op is tried inline. A link in an
// ancestor makes it fail anyway.
func (s *spec) assumeNoSymlink(op *proto.Operation) []namespace.Resolution {
	if !s.followsLast(op) {
		return nil
	}

	p, err := dfs.ParsePath(s.path(op))
	if err != nil {
		return nil
	}
	return []namespace.Resolution{{Query: s.queryOf(op, p), Path: p}}
}

// resolveApplied resolves the paths of the mutation op in the applied state, without any sync.
func (x *Executor) resolveApplied(r namespace.Request, s *spec, op *proto.Operation) resolved {
	out := resolved{op: op}
	if s.followsSymlinks(op) {
		_ = x.State.View(func(reader inodestore.Reader) error {
			out = x.newView(reader, &r).resolve(s, op)
			return nil
		})
	}
	return out
}

// failedAtSymlink reports whether the mutation op, which has failed inline with err, needs its
// paths resolved.
func (x *Executor) failedAtSymlink(r namespace.Request, s *spec, op *proto.Operation, err error) bool {
	if !s.followsSymlinks(op) {
		return false
	}
	now := x.resolveApplied(r, s, op)
	return now.linked() || isStaleResolution(err)
}

func isStaleResolution(err error) bool {
	return errors.Is(err, namespace.ErrSymlink) || errors.Is(err, namespace.ErrResolveAgain)
}

// resolveSynced resolves the paths of the mutation op, and syncs the links if necessary.
func (x *Executor) resolveSynced(
	ctx context.Context, r namespace.Request, s *spec, op *proto.Operation,
) (out resolved, err error) {
	for synced := []metasync.Target(nil); len(synced) < maxSyncs; {
		var want *syncRequest
		_ = x.State.View(func(reader inodestore.Reader) error {
			v := x.newView(reader, &r)
			v.linked = true
			v.synced = synced
			out = v.resolve(s, op)
			want = v.checkLinks(out, freshness{})
			return nil
		})

		if want == nil {
			return out, out.err
		}

		if _, err := x.sync(ctx, want); err != nil {
			return out, err
		}
		synced = append(synced, want.Target())
	}
	return out, errTooManySyncs(s.path(op))
}

func errTooManySyncs(path string) error {
	return dfs.Errorf(dfs.InvalidArgument, "follow the links in", path,
		"they need more than %d lookups in under stores: name their target instead", maxSyncs)
}

// runFollowing is like replayOrRun, but follows symbolic links. It also returns where they led.
func (x *Executor) runFollowing(
	ctx context.Context, r namespace.Request, s *spec, op *proto.Operation,
) (*proto.Result, *proto.Resolved, error) {
	if !s.followsSymlinks(op) || r.Lock != nil { // A redo record has resolved paths.
		res, err := x.replayOrRun(ctx, r, s, op)
		return res, nil, err
	}

	for range maxResolutions {
		// The links of a mutation that has taken effect may be gone.
		if res, err := x.replay(ctx, r, s, op); res != nil || err != nil {
			return res, nil, err
		}

		used, err := x.resolveSynced(ctx, r, s, op)
		if err == nil && used.linked() {
			probeFollowed.Reached(x.Host)
			err = x.checkSameIntent(r, s, used.op)
		}
		if err != nil {
			return nil, nil, err
		}

		r.Resolutions = nil
		if used.linked() || s.followsLast(op) { // Otherwise a new link makes the handler fail.
			r.Resolutions = used.paths
		}

		res, err := x.replayOrRun(ctx, r, s, used.op)
		if !isStaleResolution(err) && (!isRefusal(err) || used.equal(x.resolveApplied(r, s, op))) {
			return res, used.summary, err
		}

		if err := x.Barrier(ctx); err != nil {
			return nil, nil, err
		}
	}
	return nil, nil, dfs.Errorf(dfs.Unavailable, "follow the links in", s.path(op), "they keep changing: retry")
}

// isRefusal reports whether a mutation has failed without any effect, for a reason that may not
// apply at another path.
func isRefusal(err error) bool {
	return err != nil && slices.Contains([]dfs.Kind{
		dfs.NotFound, dfs.NotDirectory, dfs.IsDirectory, dfs.AlreadyExists, dfs.CrossMount, dfs.ReadOnly,
	}, dfs.KindOf(err))
}

// checkSameIntent refuses the retry of a mutation whose earlier attempt may have changed an under
// store at other paths than those of op.
func (x *Executor) checkSameIntent(r namespace.Request, s *spec, op *proto.Operation) error {
	r.Operation = op
	err := x.Evaluator.FindIntent(&r)
	if err != nil && r.HasIntent {
		return dfs.Errorf(dfs.Unknown, "retry the operation on", s.path(op), "a symbolic link has changed since "+
			"an attempt whose outcome is unknown: check whether it took effect at the link's previous target")
	}
	return err
}

// isMultiStep reports whether the mutation op is not atomic. Once begun, it stays in its tree even
// if a link changes.
func (s *spec) isMultiStep(op *proto.Operation) bool {
	return s.blocks || op.GetSetAttribute().GetRecursive() || op.GetRemove().GetCacheOnly()
}
