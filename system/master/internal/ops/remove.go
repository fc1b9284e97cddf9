package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

const (
	// After a step, Purge sleeps for purgePauseFactor times the step's duration, and at most for
	// maxPurgePause. No client waits for a purge, and at full speed its deletions and the
	// compactions that follow them delay other requests.
	purgePauseFactor = 3
	maxPurgePause    = 100 * time.Millisecond
)

// purgeStep is the number of entries that one step of Purge deletes.
var purgeStep = host.NewLimit("ops.purgeStep", 400, 1)

// remove removes a file or directory.
func remove(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Remove) (*proto.Result, error) {
	onlyVersion(&r, op.Inode, op.Version)
	if r.Lock == nil && !op.Recursive && !op.CacheOnly && c.Stores.Known(p) {
		try := r
		try.MetadataOnly = !c.Stores.OutsideMounts(p)
		if out, err := c.Evaluator.Remove(ctx, try, p, op, c.Blocks.FreeFile); !needsStore(err) {
			return c.reply(ctx, op.Path)(out, err)
		}
	}

	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	return removeThrough(ctx, c, r, p, op)
}

// removeThrough removes p from the under store, unless op.CacheOnly is set, and then from the
// namespace. The opposite order would let a sync restore the entry after a crash. All checks
// precede the first deletion.
func removeThrough(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Remove,
) (*proto.Result, error) {
	if !op.CacheOnly {
		if err := c.Stores.RefreshBeforeUnlink(ctx, &r, p); err != nil {
			return nil, err
		}
	}

	return c.loadAndLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		return removeLocked(ctx, c, r, p, op)
	}, p)
}

// onlyVersion makes r conditional on the cache key of a file, unless inode is 0.
func onlyVersion(r *namespace.Request, inode uint64, version uint64) {
	if inode != 0 {
		r.OnlyIf = func(n *inodestore.Inode) bool {
			return namespace.CacheKey(n) == dfs.FileVersion{Inode: dfs.InodeID(inode), Version: version} && !n.Writing
		}
	}
}

// removeLocked is removeThrough under the path lock, which covers the whole tree. Workers that are
// persisting files hold no lock; TreeRemoval and the persister clean up what they write
// concurrently.
func removeLocked(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Remove,
) (*proto.Result, error) {
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	n, err := c.Evaluator.CheckRemove(r, p, op)
	if r.HasIntent && dfs.IsKind(err, dfs.NotFound) {
		// An earlier attempt deleted the entry from the store, and a sync has already removed it
		// from the namespace.
		return c.reply(ctx, string(p))(c.Evaluator.Acknowledge(ctx, r, p))
	}

	if err != nil {
		return nil, err
	}

	if r.Subject.Superseded(n) {
		return nil, ufs.ErrUnconfirmed("remove", string(p))
	}
	if r.Subject == (namespace.Subject{}) {
		r.Subject = namespace.Subject{File: dfs.FileVersion{Inode: n.ID, Version: n.Version}, Began: c.Host.Now()}
	}

	if op.Recursive && n.IsDir() && !r.Identity.Superuser(c.Superuser) {
		if err := checkRemoveBelow(ctx, c, &r, p); err != nil {
			return nil, err
		}
	}

	if op.CacheOnly && !op.Force {
		if err := checkPersisted(ctx, c, "remove", p, "--force"); err != nil {
			return nil, err
		}
	}

	if op.CacheOnly {
		return forget(ctx, c, r, p, op)
	}

	if namespace.MayBeInStore(n) {
		err := removeInStore(ctx, c, &r, p, n, op)
		if dfs.IsKind(err, dfs.NotFound) && !n.IsDir() {
			// If this fails, the next sync removes the entry.
			gone := []namespace.SyncEntry{{Entry: ufs.Entry{Name: p.Name()}, Gone: true}}
			_, _ = c.Evaluator.SyncChildren(ctx, r.Lock, p.Parent(), gone, false, c.Blocks.FreeFile)
		}
		if err != nil {
			return nil, err
		}
	}
	return c.reply(ctx, string(p))(c.Evaluator.Remove(ctx, r, p, op, c.Blocks.FreeFile))
}

// checkPersisted returns Conflict if a file at or below p has a version that its under store lacks,
// even an empty one. Pipes and sockets hold nothing, and do not count. The error names the flag
// that skips the check.
func checkPersisted(ctx context.Context, c *call, op string, p dfs.Path, flag string) error {
	w := leadership.Walk{Descend: func(u namespace.Usage) bool { return u.Unpersisted > 0 }}
	return c.WalkPart(ctx, p, w, func(at dfs.Path, n *inodestore.Inode) error {
		switch {
		case n.IsDir() || n.Type == dfs.TypeSpecial || n.Version == 0 || n.Persist == dfs.Persisted:
			return nil
		case n.Type == dfs.TypeSymlink: // A link cannot be persisted later.
			return dfs.Errorf(dfs.Conflict, op, string(p),
				"the link %q is not in the under store: remove it, or discard all such files with %s", at, flag)
		}
		return dfs.Errorf(dfs.Conflict, op, string(p),
			"%q is not in the under store: run 'forebay fs persist', or discard such files with %s", at, flag)
	})
}

// removeInStore removes the under store's counterpart of n, which is at p. It succeeds if the store
// has nothing there, unless a POSIX store shows that another program has just removed the file.
// After an error the namespace keeps the entry, so the client can try again.
func removeInStore(
	ctx context.Context, c *call, r *namespace.Request, p dfs.Path, n *inodestore.Inode, op *proto.Remove,
) error {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return err
	}

	var attempted time.Time
	if r.HasIntent {
		attempted = r.Subject.Began
	}

	remove := func() error { return removeFile(ctx, at, p, n, attempted) }
	if n.IsDir() {
		remove = func() error { return understore.RemoveDirectory(ctx, at, p) }
		entry, err := ufs.StatAs(ctx, at.Store, at.Rel, true)
		if understore.IsAbsent(err) || (err == nil && !entry.Dir) {
			// The directory is gone from the store. If a file or link has taken its path, that
			// belongs to another program.
			return nil
		} else if err != nil {
			return dfs.Wrap(err, "remove from the under store", string(p))
		}

		if op.Prune && !at.Mount.POSIX && !(n.Prunable && n.OwnMarker) { // The marker is another program's.
			return namespace.ErrNotPrunable(p)
		}

		if op.Recursive {
			t := &understore.TreeRemoval{
				Host: c.Host, State: c.State, Request: r, Mount: at.Mount, Store: at.Store, Top: p, Force: op.Force,
			}
			if err := t.Check(ctx, at.Rel, n, entry); err != nil {
				return err
			}
			remove = func() error { return t.Remove(ctx, at.Rel, n, entry) }
		}
	}

	// The file was synced just before, so another program has won a race to remove it.
	mustExist := !r.HasIntent && at.Mount.POSIX && at.Mount.Interval() >= 0 && !n.IsDir() && n.Persist == dfs.Persisted
	err = c.changeStore(ctx, r, func() error {
		if err := remove(); mustExist || !understore.IsAbsent(err) {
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

// removeFile removes the under store's object for the file n, which is at p. If an earlier attempt
// may have done so, attempted is its time, and only the object that the namespace knows is removed.
func removeFile(
	ctx context.Context, at understore.Location, p dfs.Path, n *inodestore.Inode, attempted time.Time,
) error {
	f := removalOf(at.Mount, p, n, attempted)
	if ufs.Supports[ufs.BatchRemover](at.Store) {
		return ufs.RemoveFiles(ctx, at.Store, []ufs.Removal{f})
	}

	if err := f.Confirm(ctx, at.Store); err != nil {
		return err
	}
	return at.Store.Remove(ctx, at.Rel) // Unlike RemoveFiles, it reports a missing file.
}

// removalOf describes the removal of the file n, which is at p. For attempted, see removeFile.
func removalOf(mount *mounttable.Mount, p dfs.Path, n *inodestore.Inode, attempted time.Time) ufs.Removal {
	f := ufs.Removal{Path: mount.Path.Relative(p), Fingerprint: namespace.StoredFingerprint(n, p)}
	if f.Fingerprint != "" {
		f.Tried = attempted
	}
	return f
}

// checkRemoveBelow checks that r may remove every entry below p that the namespace has.
// TreeRemoval checks those of the under store.
func checkRemoveBelow(ctx context.Context, c *call, r *namespace.Request, p dfs.Path) error {
	if err := c.Evaluator.AwaitApplied(ctx); err != nil {
		return err
	}

	return c.WalkWithParents(ctx, p, func(at dfs.Path, parent, n *inodestore.Inode) error {
		if at == p {
			return nil
		}
		return namespace.CheckRemoval(r, parent, n, at.Parent())
	})
}

// Purge deletes the contents of removed directories in steps, so that mutations can interleave. It
// returns when none are left or after an error.
func (x *Executor) Purge() {
	for x.Blocks.AwaitBacklog(x.Ctx) == nil {
		began := x.Host.Now()
		n, err := x.Evaluator.Purge(x.Ctx, purgeStep.On(x.Host), x.Blocks.FreeFile)
		if err != nil || n == 0 {
			return
		}
		pause := min(purgePauseFactor*x.Host.Now().Sub(began), maxPurgePause)
		_ = x.Host.Sleep(x.Ctx, pause) // The loop's condition notices the epoch's end.
	}
}
