package master

import (
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// removeThrough removes p from the under store, unless op.CacheOnly is set, and then from the
// namespace. The opposite order would let a sync restore the entry after a crash. All checks
// precede the first deletion.
func (l *leadership) remove(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.Remove) (*proto.Result, error) {
	onlyVersion(&r, op.Inode, op.Version)
	if !op.CacheOnly {
		if err := l.refreshBeforeUnlink(ctx, &r, p); err != nil {
			return nil, err
		}
	}
	for {
		res, err := l.withoutFirstNames(ctx, r.Removing, func() (*proto.Result, error) {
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

// errLinkedOutside postpones a recursive removal until primary links have been moved out of the
// tree.
var errNamedOutside = errors.New("files in the tree have hard links outside it")

// onlyVersion makes r conditional on an inode and version, unless inode is 0.
func onlyVersion(r *namespace.Request, inode uint64, version uint32) {
	if inode != 0 {
		r.OnlyIf = func(n *inodestore.Inode) bool {
			return uint64(n.ID) == inode && n.Version == version && !n.Writing
		}
	}
}

// removeLocked is removeThrough under the path lock, which covers the whole tree. Workers that are
// persisting files hold no lock; TreeRemoval and the persister clean up what they write
// concurrently.
func (l *leadership) removeClaimed(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.Remove) (*proto.Result, error) {
	if err := l.e.FindIntent(&r); err != nil {
		return nil, err
	}
	n, err := l.e.CheckRemove(r, p, op)
	if r.HasIntent && dfs.IsKind(err, dfs.NotFound) { // A sync has seen the first attempt's deletion.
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
				"%q has hard links outside the tree, which the under store does not have: remove those first", files[0])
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
		if absentInStore(err) || err == nil && !entry.Dir {
			// A file or link there belongs to another program.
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
			"the removal is incomplete: run the same command again to continue")
	}
	return dfs.Wrap(err, "remove from the under store", string(p))
}

// checkRemoveBelow checks that r may remove entries from every non-empty directory in the tree at
// p. It sees only what the namespace has loaded.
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
		return namespace.CheckAccess(r, n, namespace.PermWrite|namespace.PermSearch, "remove", at)
	})
}
