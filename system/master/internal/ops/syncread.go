package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
)

// syncRequest describes the metadata sync with the under store that a read needs. The read is
// repeated after the sync.
type syncRequest struct {
	path     dfs.Path
	children bool
	interval *time.Duration // nil means the mount's sync interval
}

// readSynced syncs a read's path with the under store and then repeats the read.
//
// If the under store fails or hangs, it returns the result from before the sync (the argument
// known), so that a mount stays readable during an outage. A request with a sync interval of 0 gets
// the store's error instead, because its caller is about to act on what the store has now.
func (x *Executor) readSynced(
	ctx context.Context, req namespace.Request, op *proto.Operation, want *syncRequest, known *proto.Result,
) *proto.Result {
	system := x.SystemRequest()
	p, _ := x.State.PrimaryPath(&system, want.path)
	mount, _ := x.State.Mounts().Resolve(p)
	every := metasync.Never
	if want.interval != nil {
		every = *want.interval
	} else if mount != nil {
		every = mount.Interval()
	}

	sync := func(ctx context.Context) error { return x.Stores.SyncNow(ctx, p, want.children, every) }
	if mount != nil && (want.interval == nil || every != 0) && x.mayServeStale(p, known, every) {
		limit := understore.StaleReadLimit
		if every == 0 {
			limit = 0
		}

		if err := x.Stores.Try(ctx, mount, limit, sync); err != nil && ctx.Err() == nil {
			// The sync also fails if this master is no longer the leader. Check that before
			// treating the failure as an under-store outage.
			if err := x.ReadIndex.Wait(ctx); err != nil {
				return errorResult(err)
			}
			x.Stores.LogStale(mount, err)
			return known
		} else if err != nil {
			return errorResult(err)
		}
	} else {
		if err := x.slots.Acquire(ctx, 1); err != nil {
			return errorResult(dfs.Wrap(err, "wait for the under store", string(want.path)))
		}
		err := sync(ctx)
		x.slots.Release(1)
		if err != nil {
			return errorResult(err)
		}
	}

	// Confirm leadership again, because the batch's leadership check came before the changes that
	// the sync has logged.
	if err := x.ReadIndex.Wait(ctx); err != nil {
		return errorResult(err)
	}

	var res *proto.Result
	var pending cachelease.Invalidations
	_ = x.State.View(func(r inodestore.Reader) error {
		v := x.newView(r, &req)
		res = v.read(op)
		pending = x.Coherence.Pending(r, v.reveals)
		return nil
	})

	if err := pending.Wait(ctx); err != nil {
		return errorResult(err)
	}
	return res
}

// mayServeStale reports whether the namespace's result for a read of p, passed in known, may be
// returned if the under store cannot confirm it.
func (x *Executor) mayServeStale(p dfs.Path, known *proto.Result, every time.Duration) bool {
	switch dfs.Kind(known.GetError().GetKind()) {
	case dfs.PermissionDenied:
		return true
	case dfs.NotFound:
		_, deepest, _, err := x.State.Peek(p)
		return every != 0 && err == nil && deepest.Loaded
	}
	return known.Error == nil && known.Status != nil
}

// interval returns the sync interval that a request specifies, or nil if the mount's interval
// applies.
func interval(override bool, ns int64) *time.Duration {
	if !override {
		return nil
	}
	d := time.Duration(ns)
	return &d
}

// mustSync reports whether the result of looking up p, which is n or err, needs a sync first: p is
// unknown and may exist in the under store, or was last synced too long ago.
//
// Unpersisted files, the root of an object store and paths outside mounts are never synced. A
// permission error causes a sync only in a POSIX store, where a directory's mode may have changed.
func (v *view) mustSync(p dfs.Path, n *inodestore.Inode, err error, override *time.Duration, children bool) bool {
	mount, rel := v.state.Mounts().Resolve(p)
	if mount == nil {
		return false
	}

	every := mount.Interval()
	if override != nil {
		every = mount.IntervalFor(*override)
	}
	if err != nil && !understore.IsAbsent(err) {
		return dfs.IsKind(err, dfs.PermissionDenied) && mount.POSIX && v.due(p, false, every)
	}
	if dfs.IsKind(err, dfs.NotDirectory) { // The file in the path may have become a directory.
		return rel != "" && v.due(p, false, every)
	}
	if n == nil {
		return rel != "" && (v.due(p, false, every) || !v.absenceKnown(p))
	}
	if children && n.IsDir() && !n.Loaded {
		return true
	}

	if n.Persist != dfs.Persisted && !(children && n.IsDir()) {
		// The entry is not in the under store, so there is nothing to compare. The exception is the
		// listing of a directory, because another program may have created the same directory in
		// the store.
		return false
	}
	return (rel != "" || children || mount.POSIX) && v.due(p, children, every)
}

// due reports whether p's sync interval has passed. A follower does not know when the leader last
// synced p, so it treats p as due unless syncing is disabled.
func (v *view) due(p dfs.Path, children bool, every time.Duration) bool {
	if v.leader == nil {
		return every >= 0
	}
	return v.leader.Stores.Syncer.Due(p, children, every)
}

// absenceKnown reports whether p's deepest existing ancestor has been listed completely.
func (v *view) absenceKnown(p dfs.Path) bool {
	_, known, _, err := v.state.PeekLocked(p)
	return err == nil && known != nil && known.Loaded
}
