package master

import (
	"context"
	"maps"
	"strconv"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/mounttable"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// mount checks that the under store is reachable and logs the mount. Its contents are loaded on
// demand.
func (l *leadership) mount(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.MountUfs) (*proto.Result, error) {
	if !r.Identity.Superuser(l.m.cfg.Superuser) {
		// Check first, because the store's errors may be confidential.
		return nil, dfs.Errorf(dfs.PermissionDenied, "mount", string(p), "only the superuser may mount")
	}
	m := mounttable.Mount{Path: p, URI: op.Uri, ReadOnly: op.ReadOnly, Shared: op.Shared, Options: op.Options, SyncInterval: duration(op.SyncInterval)}
	root, err := l.inspectStore(ctx, &m)
	if err != nil {
		return nil, dfs.Wrap(err, "mount", op.Uri)
	}
	r.Stored = &root
	return l.underClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		return l.finish(ctx, string(p))(l.e.Mount(ctx, r, m))
	}, p)
}

// inspectStore verifies that m's store can be opened with m's options and returns its root. It sets
// m.POSIX, and adds the store's identity to m.Options unless they already have one.
func (l *leadership) inspectStore(ctx context.Context, m *mounttable.Mount) (ufs.Entry, error) {
	const op = "inspect under store"
	if follows, _ := strconv.ParseBool(m.Options[ufs.OptionFollowSymlinks]); follows && !m.ReadOnly {
		return ufs.Entry{}, dfs.Errorf(dfs.InvalidArgument, op, m.URI, "%s needs a read-only mount: add --read-only", ufs.OptionFollowSymlinks)
	}
	store, err := l.m.cfg.OpenStore(ctx, m.URI, m.Options)
	if err != nil {
		return ufs.Entry{}, dfs.Wrap(err, op, m.URI)
	}
	defer func() { _ = store.Close() }() // The mount opens its own handle on first use.
	root, err := store.Stat(ctx, "")
	if err != nil {
		return root, dfs.Wrap(err, op, m.URI)
	}
	if !root.Dir {
		return root, dfs.Errorf(dfs.NotDirectory, op, m.URI, "the under store's root is a file: mount its directory")
	}
	_, m.POSIX = ufs.As[ufs.Symlinker](store)
	if identifier, ok := ufs.As[ufs.Identifier](store); ok && m.Options[ufs.OptionStoreID] == "" {
		id, err := identifier.ID(ctx)
		if err != nil {
			return root, dfs.Wrap(ufs.FinalError(err), op, m.URI)
		}
		options := map[string]string{}
		maps.Copy(options, m.Options)
		options[ufs.OptionStoreID] = id
		m.Options = options
	}
	return root, nil
}

// updateMount changes the settings of the mount at p in place, keeping its metadata and cached data.
// If the update changes how the store is opened, the store must work with the new settings.
func (l *leadership) updateMount(ctx context.Context, r namespace.Request, p dfs.Path, u *proto.MountUpdate) (*proto.Result, error) {
	const op = "update mount"
	if !r.Identity.Superuser(l.m.cfg.Superuser) {
		return nil, dfs.Errorf(dfs.PermissionDenied, op, string(p), "only the superuser may change a mount")
	}
	old := l.m.machine.Mounts().At(p)
	if old == nil {
		return nil, dfs.Errorf(dfs.NotFound, op, string(p), "it is not a mount point: see 'forebay fs mounts'")
	}
	m := *old
	m.Options = map[string]string{}
	maps.Copy(m.Options, old.Options)
	for _, name := range u.UnsetOptions {
		if _, set := m.Options[name]; !set || name == ufs.OptionStoreID {
			return nil, dfs.Errorf(dfs.InvalidArgument, op, string(p), "option %q cannot be unset: see 'forebay fs mounts --json'", name)
		}
		delete(m.Options, name)
	}
	if u.AcceptStore {
		delete(m.Options, ufs.OptionStoreID)
	}
	maps.Copy(m.Options, u.SetOptions)
	if exactly(&m) != exactly(old) && !u.AcceptStore {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, string(p), "another endpoint may be another store, and files that it "+
			"lacks would leave the namespace: add --accept-store if you are sure")
	}
	if u.SyncInterval != nil {
		m.SyncInterval = duration(*u.SyncInterval)
	}
	if u.ReadOnly != nil {
		m.ReadOnly = *u.ReadOnly
	}
	if u.Shared != nil {
		m.Shared = *u.Shared
	}
	if !maps.Equal(m.Options, old.Options) || old.ReadOnly && !m.ReadOnly {
		if _, err := l.inspectStore(ctx, &m); err != nil {
			return nil, dfs.Errorf(dfs.KindOf(err), op, string(p), "the mount is unchanged: %v", err)
		}
	}
	out, err := l.e.UpdateMount(ctx, r, old, &m)
	if err == nil {
		err = out.Proposal.Wait(ctx)
	}
	if err != nil {
		return nil, err
	}
	l.sync.Reset()
	for _, w := range l.m.workers.List() {
		if w.Live {
			l.m.workers.Tell(dfs.WorkerID(w.Id), &proto.WorkerCommand{Action: proto.WorkerCommand_REFRESH_MOUNTS})
		}
	}
	return plainAnswer(out.Proposal)
}

// unmount removes an under-store mount. It fails while files below p wait to be persisted and,
// unless forced, while any exist only in the cache, because their only copy would be lost.
func (l *leadership) unmount(ctx context.Context, r namespace.Request, p dfs.Path, force bool) (*proto.Result, error) {
	return l.underClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) { return l.unmountClaimed(ctx, r, p, force) }, p)
}

// unmountLocked is unmount under the path lock, which keeps new files from joining the persist
// queue.
func (l *leadership) unmountClaimed(ctx context.Context, r namespace.Request, p dfs.Path, force bool) (*proto.Result, error) {
	if err := l.nothingWaits(p, "unmount"); err != nil {
		return nil, err
	}
	mounts := l.m.machine.Mounts()
	// The evaluation reports a request that is invalid for other reasons.
	if !force && r.Identity.Superuser(l.m.cfg.Superuser) && mounts.At(p) != nil && len(mounts.Below(p)) == 0 {
		err := l.walk(ctx, p, func(at dfs.Path, n walked) error {
			if n.IsDir() || n.Persist == dfs.Persisted || n.Length == 0 {
				return nil
			}
			return dfs.Errorf(dfs.Conflict, "unmount", string(p), "%q is not in the under store: run 'forebay fs persist', "+
				"or discard such files with --force", at)
		})
		if err != nil {
			return nil, err
		}
	}
	out, err := l.e.Unmount(ctx, r, p)
	if err != nil {
		return nil, err
	}
	if err := out.Proposal.Wait(ctx); err != nil {
		return nil, err
	}
	return plainAnswer(out.Proposal)
}

// changeMount updates an under-store mount, makes it read-only or writable, or swaps it with
// another. A swap fails while files in either mount wait to be persisted, because workers already
// have their destinations.
func (l *leadership) changeMount(ctx context.Context, r namespace.Request, p dfs.Path, op *proto.ChangeMount) (*proto.Result, error) {
	if op.Update != nil {
		return l.updateMount(ctx, r, p, op.Update)
	}
	change := func(swap dfs.Path, paths ...dfs.Path) (*proto.Result, error) {
		return l.underClaim(ctx, r, func(r namespace.Request) (*proto.Result, error) {
			if swap != "" {
				for _, p := range paths {
					if err := l.nothingWaits(p, "change mount"); err != nil {
						return nil, err
					}
				}
			}
			return l.finish(ctx, string(p))(l.e.ChangeMount(ctx, r, p, op.ReadOnly, swap))
		}, paths...)
	}
	if op.Swap == "" {
		return change("", p)
	}
	return l.onParsed(op.Swap, func(swap dfs.Path) (*proto.Result, error) {
		if p == swap || p.Contains(swap) || swap.Contains(p) {
			return nil, dfs.Errorf(dfs.InvalidArgument, "change mount", string(p), "cannot swap with %q, because one path contains the other", swap)
		}
		return change(swap, p, swap)
	})
}

// checkNoPendingPersists returns Conflict if a file below p waits to be persisted. It scans the
// whole queue.
func (l *leadership) nothingWaits(p dfs.Path, what string) error {
	for from, more := dfs.InodeID(0), true; more; {
		waiting, err := l.m.machine.PersistQueue(from, persistPage)
		if err != nil {
			return err
		}
		for _, w := range waiting {
			if p.Contains(w.Path) {
				return dfs.Errorf(dfs.Conflict, what, string(p), "%q is still waiting to be persisted: wait for it, or remove it", w.Path)
			}
			from = w.Inode.ID + 1
		}
		more = len(waiting) == persistPage
	}
	return nil
}
