package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/mounttable"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Location is a path in an under store. It is the zero value outside all mounts.
type place struct {
	mount *mounttable.Mount
	store ufs.Store
	rel   string
}

// Locate returns the location of p, opening its under store if necessary. It does not check that p
// exists. Rel is "" for a mount point.
func (l *leadership) placeOf(ctx context.Context, p dfs.Path) (place, error) {
	mount, rel := l.m.machine.Mounts().Resolve(p)
	if mount == nil {
		return place{}, nil
	}
	store, err := l.m.stores.get(ctx, mount)
	return place{mount, store, rel}, err
}

// LoadIfUnknown syncs p unless Known(p). A path that does not exist is not an error.
func (l *leadership) know(ctx context.Context, p dfs.Path) error {
	if l.inMemory(string(p)) {
		return nil
	}
	return l.sync.Path(ctx, p)
}

// RefreshBeforeUnlink compares the entry at p with the under store before r removes, moves or
// replaces it, so that conditions and permission checks apply to what the store has now. In an
// object store, where this costs a request, it does so only for conditional requests and
// unpersisted overwrites.
func (l *leadership) refreshBeforeUnlink(ctx context.Context, r *namespace.Request, p dfs.Path) error {
	n, _, _, _ := l.m.machine.Peek(p)
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if r.Lock != nil || r.HasIntent || mount == nil || mount.ReadOnly {
		return nil
	}
	l.refreshAncestors(ctx, r, p)
	switch {
	case n != nil && n.Replaces != "":
		return l.disownSuperseded(ctx, p)
	case n == nil || n.Persist != dfs.Persisted:
		return nil
	case r.OnlyIf != nil || mount.POSIX && (mount.SyncInterval >= 0 || !r.Identity.Superuser(l.m.cfg.Superuser)):
		return l.sync.Fresh(ctx, p, false)
	}
	return nil
}

// RefreshAncestors updates the owners and modes of the directories above p from a POSIX store,
// unless r's user is exempt from them. During an outage it gives up, and the known ones apply.
func (l *leadership) refreshAncestors(ctx context.Context, r *namespace.Request, p dfs.Path) {
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if mount != nil && mount.POSIX && mount.SyncInterval >= 0 && !r.Identity.Superuser(l.m.cfg.Superuser) {
		_ = l.outages.bound(ctx, mount, staleReadLimit, func(ctx context.Context) error { return l.sync.Ancestors(ctx, p, false, 0) })
	}
}

// disownSuperseded marks the unpersisted overwrite at p as unpublished if another program has written
// the object since. Removing or renaming the file then leaves that object alone.
func (l *leadership) disownSuperseded(ctx context.Context, p dfs.Path) error {
	claim, err := l.e.LockPaths(ctx, p)
	if err != nil {
		return err
	}
	defer claim.Unlock()
	at, err := l.placeOf(ctx, p)
	if err != nil || at.store == nil {
		return err
	}
	entry, err := at.store.Stat(ctx, at.rel)
	if absentInStore(err) {
		return nil
	} else if err != nil {
		return dfs.Wrap(err, "look up in the under store", string(p))
	}
	if n, _, _, _ := l.m.machine.Peek(p); n != nil && namespace.Superseded(n, p, entry) {
		return l.e.SetUnpublished(ctx, claim, p, n.ID, true)
	}
	return nil
}

// withLock calls f while holding a lock on paths, which excludes mutations and syncs at, above and
// below them. f must evaluate with the request that it is given, or it deadlocks on its own lock.
func (l *leadership) underClaim(ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path) (*proto.Result, error) {
	claim, err := l.e.LockPaths(ctx, paths...)
	if err != nil {
		return nil, err
	}
	r.Lock = claim
	defer l.release(r)
	return f(r)
}

// loadAndLock is withLock for paths that may be unknown. It loads them first, because loading takes
// path locks of its own.
func (l *leadership) knownUnderClaim(ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path) (*proto.Result, error) {
	if r.Lock != nil { // A resumed intent already has its lock.
		return f(r)
	}
	for _, p := range paths {
		if err := l.know(ctx, p); err != nil {
			return nil, err
		}
	}
	return l.underClaim(ctx, r, f, paths...)
}

// changeStore logs an intent and then calls change. If the store definitely rejects the change, the
// intent is dropped. If the outcome is unknown, it stays for the retry.
func (l *leadership) changeStore(ctx context.Context, r *namespace.Request, change func() error) error {
	plan, err := l.planOf(r)
	if err != nil {
		return err
	}
	if err := l.e.LogIntent(ctx, r, plan); err != nil {
		return err
	}
	err = change()
	switch dfs.KindOf(err) {
	case dfs.DeadlineExceeded, dfs.Canceled, dfs.Unavailable, dfs.Unknown:
		return err
	}
	if err != nil {
		l.e.DropIntent(l.ctx, *r)
		r.HasIntent = false
	}
	return err
}

// makeDirectoryThrough creates a directory in the under store and then in the namespace. With
// MustCache it creates it only in the namespace.
func (l *leadership) makeDirectoryThrough(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.MakeDirectory) (*proto.Result, error) {
	at, err := l.placeOf(ctx, p)
	if err != nil {
		return nil, err
	}
	if r.Lock == nil && !op.MustCache { // A resumed intent, which has a lock, has already done this.
		l.refreshAncestors(ctx, &r, p)
		if err := l.discover(ctx, p); err != nil {
			return nil, err
		}
		if op.Recursive && at.mount != nil && at.mount.POSIX {
			if err := l.makeMissingParents(ctx, r, p); err != nil {
				return nil, err
			}
		}
	}
	return l.knownUnderClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		if err := l.e.FindIntent(&r); err != nil {
			return nil, err
		}
		exists, err := l.e.CheckMakeDirectory(r, p, op)
		if r.HasIntent && (exists || dfs.IsKind(err, dfs.AlreadyExists)) {
			// A sync has loaded the first attempt's directory.
			return l.finish(ctx, string(p))(l.e.AdoptDirectory(ctx, r, p, op))
		}
		if err != nil {
			return nil, err
		}
		persist := at.store != nil && !op.MustCache
		if persist && !exists {
			err := l.changeStore(ctx, &r, func() error {
				if err := l.persistAncestors(ctx, r.Lock, at, p); err != nil {
					return err
				}
				return at.store.Mkdir(ctx, at.rel, l.newAttributes(&r, p, op.Mode))
			})
			if err != nil {
				return nil, dfs.Wrap(err, "mkdir in the under store", string(p))
			}
			r.Stored = at.storedEntry(ctx)
			l.sync.Seen(p, true, l.m.h.Now())
		}
		return l.finish(ctx, string(p))(l.e.MakeDirectory(ctx, r, p, op, persist))
	}, p)
}
