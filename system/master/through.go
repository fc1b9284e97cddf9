package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/mounttable"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// This file holds mutations that change an under store first and the namespace after, under a claim on the paths. If the
// leader dies in between, the next one finds the store changed already and goes on from there (resume.go).

// place is a path in a mount's store. store and mount are both nil outside of mounts.
type place struct {
	mount *mounttable.Mount
	store ufs.Store
	rel   string
}

// placeOf opens the store that p lies in; store is nil outside of mounts.
// Opening may wait for the store's server, as long as ctx lasts; an error means that the store could not be opened,
// not that p is missing there. rel is "" for the mount's root.
func (l *leadership) placeOf(ctx context.Context, p dfs.Path) (place, error) {
	mount, rel := l.m.machine.Mounts().Resolve(p)
	if mount == nil {
		return place{}, nil
	}
	store, err := l.m.stores.get(ctx, mount)
	return place{mount, store, rel}, err
}

// know loads p from the under store if the namespace does not know whether it exists. A path that the store does not
// have either is no error: the evaluation says NotFound, or makes it.
func (l *leadership) know(ctx context.Context, p dfs.Path) error {
	if l.inMemory(string(p)) {
		return nil
	}
	return l.sync.Path(ctx, p)
}

// refreshBeforeUnlink compares the entry at p with the under store before r removes, moves or replaces
// it, so that conditions and permission checks apply to what the store has now. In an object store,
// where this costs a request, it does so only for conditional requests and unpersisted overwrites.
func (l *leadership) refreshBeforeUnlink(ctx context.Context, r *namespace.Request, p dfs.Path) error {
	n, _, _, _ := l.m.machine.Peek(p)
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if r.Claim != nil || r.Intended || mount == nil || mount.ReadOnly {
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

// refreshAncestors updates the owners and modes of the directories above p from a POSIX store, unless
// r's user is exempt from them. During an outage it gives up, and the known ones apply.
func (l *leadership) refreshAncestors(ctx context.Context, r *namespace.Request, p dfs.Path) {
	mount, _ := l.m.machine.Mounts().Resolve(p)
	if mount != nil && mount.POSIX && mount.SyncInterval >= 0 && !r.Identity.Superuser(l.m.cfg.Superuser) {
		_ = l.outages.bound(ctx, mount, staleReadLimit, func(ctx context.Context) error { return l.sync.Ancestors(ctx, p, false, 0) })
	}
}

// disownSuperseded marks the unpersisted overwrite at p as unpublished if another program has written
// the object since. Removing or renaming the file then leaves that object alone.
func (l *leadership) disownSuperseded(ctx context.Context, p dfs.Path) error {
	claim, err := l.e.Claim(ctx, p)
	if err != nil {
		return err
	}
	defer claim.Release()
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

// underClaim runs f, which checks, changes the store and then the namespace, while nobody else syncs or changes paths,
// nor what lies above or below them (INV-2 of the package). f's request carries the claim: evaluating with another one
// would wait for it for ever. The claim is given back however f ends, so f must not leave work behind that needs it.
func (l *leadership) underClaim(ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path) (*proto.Result, error) {
	claim, err := l.e.Claim(ctx, paths...)
	if err != nil {
		return nil, err
	}
	r.Claim = claim
	defer l.release(r)
	return f(r)
}

// knownUnderClaim is underClaim for paths that the namespace must know first. They are loaded before the claim is taken,
// since loading takes claims of its own.
func (l *leadership) knownUnderClaim(ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path) (*proto.Result, error) {
	if r.Claim != nil { // resumed: the first try has loaded them
		return f(r)
	}
	for _, p := range paths {
		if err := l.know(ctx, p); err != nil {
			return nil, err
		}
	}
	return l.underClaim(ctx, r, f, paths...)
}

// changeStore logs that this mutation is about to change the store, and changes it. When the store refuses, the intent goes
// again; when nobody knows what it did, the intent stays for the retry.
func (l *leadership) changeStore(ctx context.Context, r *namespace.Request, change func() error) error {
	plan, err := l.planOf(r)
	if err != nil {
		return err
	}
	if err := l.e.Intend(ctx, r, plan); err != nil {
		return err
	}
	err = change()
	switch dfs.KindOf(err) {
	case dfs.DeadlineExceeded, dfs.Canceled, dfs.Unavailable, dfs.Unknown:
		return err
	}
	if err != nil {
		l.e.DropIntent(l.ctx, *r)
		r.Intended = false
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
	if r.Claim == nil && !op.MustCache { // with a claim, this resumes a run that has done the following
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
		if r.Intended && (exists || dfs.IsKind(err, dfs.AlreadyExists)) { // it came from the store, where the first try made it
			return l.finish(ctx, string(p))(l.e.AdoptDirectory(ctx, r, p, op))
		}
		if err != nil {
			return nil, err
		}
		persist := at.store != nil && !op.MustCache
		if persist && !exists {
			err := l.changeStore(ctx, &r, func() error {
				if err := l.persistAncestors(ctx, r.Claim, at, p); err != nil {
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
