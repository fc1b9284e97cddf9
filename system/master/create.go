package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// createPlan lists what a create needs from the under store before it is evaluated.
type createPlan struct {
	discover bool // look for an entry that another program has created at the path
	refresh  bool // compare the file that is about to be overwritten
	parents  bool // create the ancestors in the store, with their owners and modes
	symlink  bool // create a symbolic link in the store
}

// planCreate decides from the applied state what op needs. It turns a symbolic link that no under
// store can hold into a MUST_CACHE one.
func (l *leadership) planCreate(op *proto.CreateFile) (plan createPlan) {
	cacheOnly := dfs.WriteType(op.WriteType) == dfs.WriteMustCache
	if cacheOnly && !op.Overwrite {
		return plan
	}
	p, err := dfs.ParsePath(op.Path)
	if err != nil {
		return plan
	}
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if op.Symlink != "" && (mount == nil || !mount.POSIX) {
		op.WriteType = proto.WriteType(dfs.WriteMustCache)
		return plan
	}
	if mount == nil || mount.ReadOnly {
		return plan
	}
	n, deepest, missing, err := l.m.machine.Peek(p)
	if err != nil {
		return plan
	}
	syncs := mount.SyncInterval >= 0
	through := !cacheOnly && !op.Empty && dfs.WriteType(op.WriteType) != dfs.WriteAsyncThrough
	// A delayed overwrite must know which object it is to replace.
	plan.refresh = n != nil && syncs && (mount.POSIX || !through) && op.Overwrite && n.Persist == dfs.Persisted
	if cacheOnly {
		return plan
	}
	// A write through to an object store checks the path itself, so a second request would be wasted.
	plan.discover = n == nil && syncs && (!through || mount.POSIX || missing > 1)
	plan.parents = mount.POSIX && (through || op.Symlink != "") && (missing > 1 || deepest.Persist != dfs.Persisted)
	plan.symlink = op.Symlink != ""
	return plan
}

// createThrough creates a file after consulting the under store. A worker writes the content later.
// That write is exclusive if the file is unpublished, so it cannot replace an entry that another
// program creates after this point.
func (l *leadership) createThrough(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.CreateFile) (*proto.Result, error) {
	if r.Lock != nil { // A new leader is resuming the creation of a symbolic link.
		return l.symlinkClaimed(ctx, r, p, op)
	}
	l.refreshAncestors(ctx, &r, p)
	var err error
	switch plan := l.planCreate(op); {
	case plan.discover:
		err = l.discover(ctx, p)
	case plan.refresh:
		l.syncIfReachable(ctx, p, p)
	default:
		err = l.know(ctx, p)
	}
	if err != nil {
		return nil, err
	}
	plan := l.planCreate(op) // The sync may have loaded the path or its ancestors.
	if plan.parents && op.Recursive {
		if err := l.makeMissingParents(ctx, r, p); err != nil {
			return nil, err
		}
	}
	if plan.symlink {
		return l.underClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) { return l.symlinkClaimed(ctx, r, p, op) }, p)
	}
	if !plan.parents {
		return l.finish(ctx, op.Path)(l.e.Create(ctx, r, p, op))
	}
	return l.underClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		at, err := l.placeOf(ctx, p)
		if err == nil && l.e.CheckCreate(r, p, op) == nil { // Otherwise Create returns the error.
			err = l.persistAncestors(ctx, r.Lock, at, p)
		}
		if err != nil {
			return nil, err
		}
		return l.finish(ctx, op.Path)(l.e.Create(ctx, r, p, op))
	}, p)
}

// symlinkLocked creates a symbolic link in the under store and then in the namespace. The caller
// holds the path lock.
func (l *leadership) symlinkClaimed(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.CreateFile) (*proto.Result, error) {
	const what = "create symbolic link"
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	resumed := r.HasIntent
	if n, _, _, _ := l.m.machine.Peek(p); resumed && n != nil && n.Type == dfs.TypeSymlink && n.Target == op.Symlink {
		// A sync has loaded the first attempt's link.
		return l.finish(ctx, op.Path)(l.e.Acknowledge(ctx, r, p))
	}
	if err := l.e.CheckCreate(r, p, op); err != nil {
		return nil, err
	}
	at, err := l.placeOf(ctx, p)
	if err != nil {
		return nil, err
	}
	if at.store == nil || !at.mount.POSIX {
		return nil, dfs.Errorf(dfs.Conflict, what, string(p), "its under-store mount changed concurrently: try again")
	}
	err = l.changeStore(ctx, &r, func() error {
		if err := l.persistAncestors(ctx, r.Lock, at, p); err != nil {
			return err
		}
		linker, ok := ufs.As[ufs.Symlinker](at.store)
		if !ok {
			return dfs.Errorf(dfs.UnsupportedFeature, what, at.rel, "the under store cannot hold symbolic links")
		}
		err := linker.Symlink(ctx, at.rel, op.Symlink, l.newAttributes(&r, p, op.Mode))
		if err != nil && !dfs.IsKind(err, dfs.Unavailable) && !(resumed && dfs.IsKind(err, dfs.AlreadyExists)) {
			return err
		}
		entry, statErr := at.store.Stat(ctx, at.rel)
		if err != nil && (statErr != nil || entry.Symlink != op.Symlink) {
			return err
		}
		r.Stored = &entry
		return nil
	})
	if err != nil {
		return nil, dfs.Wrap(err, what, string(p))
	}
	return l.finish(ctx, op.Path)(l.e.Create(ctx, r, p, op))
}

// MayHideEntry reports whether the namespace has nothing at the path although another program may
// have created something there. An under-store mount that never syncs is assumed to have no other
// writers.
func (l *leadership) mayHideEntry(text string) bool {
	p, err := dfs.ParsePath(text)
	if err != nil {
		return false
	}
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if mount == nil || mount.SyncInterval < 0 {
		return false
	}
	n, _, _, err := l.m.machine.Peek(p)
	return err == nil && n == nil
}

// Discover is LoadIfUnknown for a path that is about to be created. It does not trust even a recent
// listing of the parent.
func (l *leadership) discover(ctx context.Context, p dfs.Path) error {
	if !l.inMemory(string(p)) {
		return l.sync.Path(ctx, p)
	}
	if l.mayHideEntry(string(p)) {
		_, _, missing, _ := l.m.machine.Peek(p)
		first := p
		for ; missing > 1; missing-- {
			first = first.Parent()
		}
		l.syncIfReachable(ctx, first, p)
	}
	return nil
}

// SyncIfReachable syncs p if the under store's entry at probe, which is p or an ancestor, differs
// from the namespace's. It gives up silently if the store fails or hangs, because asynchronous
// writes must continue during an outage. The conditional write that follows still protects other
// programs' entries.
func (l *leadership) syncIfReachable(ctx context.Context, probe, p dfs.Path) {
	mount, _ := l.m.machine.Mounts().Resolve(probe)
	if mount == nil {
		return
	}
	_ = l.outages.bound(ctx, mount, staleReadLimit, func(ctx context.Context) error {
		at, err := l.placeOf(ctx, probe)
		if err != nil || at.store == nil {
			return err
		}
		entry, err := at.store.Stat(ctx, at.rel)
		if err != nil && !absentInStore(err) {
			return err
		}
		n, _, _, _ := l.m.machine.Peek(probe)
		if n == nil && err != nil ||
			n != nil && err == nil && entry.Fingerprint == n.Fingerprint && !namespace.AttributesChanged(n, entry) {
			return nil
		}
		return l.sync.Fresh(ctx, p, false)
	})
}
