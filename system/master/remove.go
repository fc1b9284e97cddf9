package master

import (
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// remove takes an entry out of the store and then out of the namespace (INV-3 of the package). With CacheOnly the
// store keeps what it has, and the next sync brings it back.
// The store goes first: a file that is gone there and still known here is found by the next look, while one that is
// gone here and not there would come back. NotEmpty, IsDirectory and PermissionDenied are told before anything is
// removed anywhere.
func (l *leadership) remove(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.Remove) (*proto.Result, error) {
	onlyVersion(&r, op.Inode, op.Version)
	if !op.CacheOnly {
		if err := l.refreshBeforeUnlink(ctx, &r, p); err != nil {
			return nil, err
		}
	}
	for {
		res, err := l.withoutFirstNames(ctx, r.Leaving, func() (*proto.Result, error) {
			return l.knownUnderClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) { return l.removeClaimed(ctx, r, p, op) }, p)
		}, p)
		if !errors.Is(err, errNamedOutside) {
			return res, err
		}
		if err := l.moveOut(ctx, p); err != nil {
			return nil, err
		}
	}
}

// errNamedOutside keeps a directory until files below it that have names elsewhere lie there.
var errNamedOutside = errors.New("files below it have names elsewhere")

// onlyVersion holds a request to the content that its caller has seen; inode 0: to none.
func onlyVersion(r *namespace.Request, inode uint64, version uint32) {
	if inode != 0 {
		r.OnlyIf = func(n *inodestore.Inode) bool {
			return uint64(n.ID) == inode && n.Version == version && !n.Writing
		}
	}
}

// removeClaimed is remove once p is claimed. The rights on everything below are looked at before anything goes, so
// that a removal that is refused takes nothing with it.
// The claim covers everything below p, so nobody makes, renames or syncs entries there while the store's tree is taken
// down. Workers that are persisting files below it hold no claim while they write; treeRemoval meets what they leave,
// and publish takes back what comes even later.
func (l *leadership) removeClaimed(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.Remove) (*proto.Result, error) {
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	n, err := l.e.CheckRemove(r, p, op)
	if r.Intended && dfs.IsKind(err, dfs.NotFound) { // a sync saw what the first try did to the store
		return l.finish(ctx, string(p))(l.e.Acknowledge(ctx, r, p))
	}
	if err != nil {
		return nil, err
	}
	if op.Recursive && n.IsDir() && !r.Identity.Superuser(l.m.cfg.Superuser) {
		if err := l.mayRemoveBelow(ctx, &r, p); err != nil {
			return nil, err
		}
	}
	if op.Recursive && n.IsDir() {
		files, err := l.namedOutside(ctx, p, 1)
		switch {
		case err != nil:
			return nil, err
		case len(files) > 0 && op.CacheOnly:
			return nil, dfs.Errorf(dfs.InvalidArgument, "remove", string(p),
				"%q below it has other names elsewhere, which its under store does not know: remove these first", files[0])
		case len(files) > 0:
			return nil, errNamedOutside
		}
	}
	if !op.CacheOnly && mayBeInStore(n) {
		if err := l.removeInStore(ctx, &r, p, n, op); err != nil {
			return nil, err
		}
	}
	return l.finish(ctx, string(p))(l.e.Remove(ctx, r, p, op, l.forget))
}

// removeInStore removes the under store's counterpart of n, which is at p. It succeeds if the store
// has nothing there, because an earlier attempt may have removed it. After any other error the
// namespace keeps the entry, so the client can try again.
func (l *leadership) removeInStore(ctx context.Context, r *namespace.Request, p dfs.Path, n *inodestore.Inode, op *proto.Remove) error {
	at, err := l.placeOf(ctx, p)
	if err != nil || at.store == nil {
		return err
	}
	remove := func() error { return at.store.Remove(ctx, at.rel) }
	if n.IsDir() {
		entry, err := at.store.Stat(ctx, at.rel)
		if absentInStore(err) || err == nil && !entry.Dir { // a file or link there belongs to another program
			return nil
		} else if err != nil {
			return dfs.Wrap(err, "remove from the under store", string(p))
		}
		if op.Recursive {
			t := &treeRemoval{l: l, r: r, store: at.store, top: p, force: op.Force}
			if err := t.check(ctx, at.rel, n, entry); err != nil {
				return err
			}
			remove = func() error { return t.remove(ctx, at.rel, n) }
		}
	}
	err = l.changeStore(ctx, r, func() error {
		if err := remove(); !absentInStore(err) {
			return err
		}
		return nil
	})
	if dfs.IsKind(err, dfs.DeadlineExceeded) {
		return dfs.Errorf(dfs.DeadlineExceeded, "remove from the under store", string(p),
			"part of it is removed: run the same command again to go on")
	}
	return dfs.Wrap(err, "remove from the under store", string(p))
}

// mayRemoveBelow demands the right to take entries out of every directory at p and below that has any, as a removal one
// by one would.
// An empty directory needs no right of its own, as in unlink(2): removing it asks its parent. The walk sees what is
// known here; entries that only the store has go with their directory, whose rights were asked.
func (l *leadership) mayRemoveBelow(ctx context.Context, r *namespace.Request, p dfs.Path) error {
	return l.walk(ctx, p, func(at dfs.Path, n walked) error {
		if !n.IsDir() {
			return nil
		}
		empty := true
		err := l.m.machine.View(func(r inodestore.Reader) error {
			return r.List(n.ID, "", func(walked) bool { empty = false; return false })
		})
		if err != nil || empty {
			return err
		}
		return namespace.Demand(r, n, namespace.RightWrite|namespace.RightSearch, "remove", at)
	})
}
