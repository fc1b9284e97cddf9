package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/metasync"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/promise"
	"github.com/forebay/forebay/system/proto"
)

// readSynced compares the path of a read with its under store and then answers the read again.
//
// If the store fails or hangs and the namespace has an answer, that answer is returned, so that a
// mount stays readable during an outage. A request that itself asks for interval 0 gets the store's
// error instead, because its caller is about to act on what the store has now.
func (l *leadership) readSynced(ctx context.Context, req namespace.Request, op *proto.Operation, known *proto.Result) *proto.Result {
	var text string
	var override *time.Duration
	switch k := op.Kind.(type) {
	case *proto.Operation_GetStatus:
		text, override = k.GetStatus.Path, interval(k.GetStatus.SyncOverride, k.GetStatus.SyncInterval)
	case *proto.Operation_ListStatus:
		text, override = k.ListStatus.Path, interval(k.ListStatus.SyncOverride, k.ListStatus.SyncInterval)
	}
	p, err := dfs.ParsePath(text)
	if err != nil {
		return errorResult(err)
	}
	own := l.own()
	p, _ = l.m.machine.PrimaryPath(&own, p)
	mount, _ := l.m.machine.Mounts().Resolve(p)
	every := metasync.Never
	if override != nil {
		every = *override
	} else if mount != nil {
		every = mount.SyncInterval
	}
	sync := func(ctx context.Context) error { return l.syncNow(ctx, p, op.GetListStatus() != nil, every) }

	if mount != nil && (override == nil || every != 0) && l.mayServeStale(p, known, every) {
		limit := staleReadLimit
		if every == 0 {
			limit = 0
		}
		if err := l.outages.bound(ctx, mount, limit, sync); err != nil && ctx.Err() == nil {
			// The sync also fails if this master is no longer the leader, which is not an outage of the store.
			if err := l.reads.Wait(ctx); err != nil {
				return errorResult(err)
			}
			l.outages.logStale(mount, err)
			return known
		} else if err != nil {
			return errorResult(err)
		}
	} else {
		if err := l.slow.Acquire(ctx, 1); err != nil {
			return errorResult(dfs.Wrap(err, "wait for the under store", text))
		}
		err := sync(ctx)
		if l.slow.Release(1); err != nil {
			return errorResult(err)
		}
	}
	// The first proof of leadership is older than what the sync has logged.
	if err := l.reads.Wait(ctx); err != nil {
		return errorResult(err)
	}
	var res *proto.Result
	var recalls promise.Invalidations
	_ = l.m.machine.View(func(r inodestore.Reader) error { // errors travel in the result
		res, _ = l.read(r, &req, op)
		recalls = l.recalls(r, op)
		return nil
	})
	if err := recalls.Wait(ctx); err != nil {
		return errorResult(err)
	}
	return res
}

// mayServeStale reports whether known, the namespace's result for a read of p, may be returned
// without the under store's confirmation.
func (l *leadership) mayServeStale(p dfs.Path, known *proto.Result, every time.Duration) bool {
	switch dfs.Kind(known.GetError().GetKind()) {
	case dfs.PermissionDenied:
		return true
	case dfs.NotFound:
		_, deepest, _, err := l.m.machine.Peek(p)
		return every != 0 && err == nil && deepest.Loaded
	}
	return known.Error == nil && known.Status != nil
}

// SyncNow compares p, or its children, with the under store. With interval 0 it does not share a
// comparison that is already running, which may have missed a change that the reader knows about.
func (l *leadership) syncNow(ctx context.Context, p dfs.Path, children bool, every time.Duration) error {
	// Ancestors follow the mount's interval, or a job's walk would compare them once per entry. If
	// that fails, the known owners and modes apply, as in an outage.
	if mount, _ := l.m.machine.Mounts().Resolve(p); mount != nil {
		_ = l.sync.Ancestors(ctx, p, children, mount.SyncInterval)
	}
	if n, _, _, _ := l.m.machine.Peek(p); every == 0 && (n != nil || !children) {
		return l.sync.Fresh(ctx, p, children && n.IsDir())
	}
	return l.syncFor(ctx, string(p), children)
}

// Sync compares a path with the under store. If children is set and the path is a directory, it
// compares the directory's entries instead. A path that exists nowhere is not an error.
func (l *leadership) syncFor(ctx context.Context, text string, children bool) error {
	p, err := dfs.ParsePath(text)
	if err != nil {
		return err
	}
	if !children {
		return l.sync.Path(ctx, p)
	}
	n, _, _, err := l.m.machine.Peek(p)
	if err != nil {
		return err
	}
	if n == nil {
		if err := l.sync.Path(ctx, p); err != nil {
			return err
		}
		if n, _, _, err = l.m.machine.Peek(p); err != nil || n == nil {
			return err
		}
	}
	if !n.IsDir() {
		return l.sync.Path(ctx, p)
	}
	return l.sync.Children(ctx, p)
}

// interval returns a request's sync interval, or nil if the mount's applies.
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
func (rd *reader) mustSync(p dfs.Path, n *inodestore.Inode, err error, override *time.Duration, children bool) bool {
	mount, rel := rd.m.machine.Mounts().Resolve(p)
	if mount == nil {
		return false
	}
	every := mount.SyncInterval
	if override != nil {
		every = *override
	}
	if err != nil && !absentInStore(err) {
		return dfs.IsKind(err, dfs.PermissionDenied) && mount.POSIX && rd.due(p, false, every)
	}
	if dfs.IsKind(err, dfs.NotDirectory) { // The file in the path may have become a directory.
		return rel != "" && rd.due(p, false, every)
	}
	if n == nil {
		return rel != "" && (rd.due(p, false, every) || !rd.absenceKnown(p))
	}
	if children && n.IsDir() && !n.Loaded {
		return true
	}
	if n.Persist != dfs.Persisted && !(children && n.IsDir()) {
		// Another program may have created the same directory.
		return false
	}
	return (rel != "" || children || mount.POSIX) && rd.due(p, children, every)
}

// due reports whether p's sync interval has passed. A follower does not know when the leader last
// synced, and assumes that it has.
func (rd *reader) due(p dfs.Path, children bool, every time.Duration) bool {
	if rd.leading == nil {
		return every >= 0
	}
	return rd.leading.sync.Due(p, children, every)
}

// absenceKnown reports whether p's deepest existing ancestor has been listed completely.
func (rd *reader) absenceKnown(p dfs.Path) bool {
	_, known, _, err := rd.m.machine.PeekLocked(p)
	return err == nil && known != nil && known.Loaded
}
