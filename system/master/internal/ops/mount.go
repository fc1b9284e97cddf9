package ops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/system/ufs"
)

// mountStore checks that the under store is reachable and logs the mount. Its contents are loaded
// on demand.
func mountStore(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.MountUfs,
) (*proto.Result, error) {
	if !r.Identity.Superuser(c.Superuser) {
		// Check the permission before opening the store, because the store's errors may be
		// confidential.
		return nil, dfs.Errorf(dfs.PermissionDenied, "mount", string(p), "only the superuser may mount")
	}

	m := mounttable.Mount{
		Path: p, URI: op.Uri, ReadOnly: op.ReadOnly, Shared: op.Shared, Options: c.seal(op.Options),
		SyncInterval: time.Duration(op.SyncInterval),
	}
	if err := checkServerOptions(&r, m.Options); err != nil {
		return nil, err
	}

	root, err := inspectStore(ctx, c, &m)
	if err != nil {
		return nil, dfs.Wrap(err, "mount", config.MaskURI(op.Uri))
	}

	r.Stored = &root
	return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		return c.reply(ctx, string(p))(c.Evaluator.Mount(ctx, r, m))
	}, p)
}

// serverOptions are the options that give a mount access to the servers' own files or credentials,
// besides those that refer to a file or variable.
var serverOptions = []string{ufs.OptionServerAuth, ufs.OptionFollowSymlinks, "conf_dir", "krb5_conf"}

// checkServerOptions returns PermissionDenied if a caller other than an admin uses one of
// serverOptions, or an option that refers to a file or variable. A gateway could otherwise read a
// master's key.
func checkServerOptions(r *namespace.Request, options map[string]string) error {
	for _, name := range slices.Sorted(maps.Keys(options)) {
		if slices.Contains(serverOptions, name) || strings.HasSuffix(name, ufs.FileSuffix) ||
			strings.HasSuffix(name, ufs.EnvSuffix) {
			return r.Principal().Require(security.Admin, "use the option "+name)
		}
	}
	return nil
}

// seal returns a copy of a mount's options in which the secrets are encrypted.
func (c *call) seal(options map[string]string) map[string]string {
	sealed := maps.Clone(options)
	for name, value := range options {
		if config.IsSecret(name) {
			sealed[name] = c.Secrets.Seal(value)
		}
	}
	return sealed
}

// inspectStore verifies that m's store can be opened with m's options, and returns the store's
// root. It sets m.POSIX, m.Symlinks and m.InheritsGroup. If the store has an ID and m.Options has
// no ufs.OptionStoreID yet, it adds that option. It also records the commit of a ufs.Immutable
// store.
func inspectStore(ctx context.Context, c *call, m *mounttable.Mount) (_ ufs.Entry, err error) {
	const op = "inspect under store"
	defer func() { err = ufs.FinalError(err) }() // A mistyped endpoint is no outage to wait for.

	store, err := c.Stores.Open(ctx, m.URI, m.Options)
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

	m.Symlinks = ufs.HasSymlinks(store)
	m.POSIX = ufs.IsPOSIX(store)
	m.InheritsGroup = ufs.Supports[ufs.Hierarchical](store)
	if err := ufs.CheckMetadataOptions(m.URI, m.Options, m.POSIX, m.ReadOnly); err != nil {
		return root, err
	}

	if identifier, ok := ufs.As[ufs.Identifier](store); ok && m.Options[ufs.OptionStoreID] == "" {
		id, err := identifier.ID(ctx)
		if err != nil {
			return root, dfs.Wrap(err, op, m.URI)
		}
		addOption(m, ufs.OptionStoreID, id)
	}

	if immutable, ok := ufs.As[ufs.Immutable](store); ok {
		addOption(m, ufs.OptionCommit, immutable.Commit())
		m.HashScope = uint64(snapshot.DeriveKey(0, 0, immutable.Repository()).Inode)
		m.ReadOnly = true
		setSyncInterval(m, m.SyncInterval)
	}
	return root, nil
}

// addOption sets an option in a copy of m.Options, which may be shared or nil.
func addOption(m *mounttable.Mount, name, value string) {
	options := map[string]string{}
	maps.Copy(options, m.Options)
	options[name] = value
	m.Options = options
}

// setSyncInterval sets m.SyncInterval. A commit never changes, so by default it is not revalidated.
func setSyncInterval(m *mounttable.Mount, interval time.Duration) {
	if interval == dfs.SyncAuto && m.Options[ufs.OptionCommit] != "" {
		interval = dfs.SyncNever
	}
	m.SyncInterval = interval
}

// checkImmutableUpdate refuses to make the mount of a commit writable, or to change its commit.
// Readers would see files of both commits.
func checkImmutableUpdate(op string, old, updated *mounttable.Mount) error {
	switch commit := old.Options[ufs.OptionCommit]; {
	case commit == "":
		return nil
	case updated.Options[ufs.OptionCommit] != commit:
		return dfs.Errorf(dfs.InvalidArgument, op, string(old.Path),
			"a mount keeps its commit: mount the other revision at another path, or unmount this one first")
	case !updated.ReadOnly:
		return ufs.ErrImmutable(op, string(old.Path))
	}
	return nil
}

// checkCredentialsGiven returns PermissionDenied if the update u could send a stored credential
// somewhere else than it was given for. Whatever its role, the caller must know the credential.
func checkCredentialsGiven(old, updated *mounttable.Mount, u *proto.MountUpdate) error {
	changed := ufs.Redirecting(old.Options, updated.Options)
	stored := slices.DeleteFunc(ufs.Credentials(updated.Options), func(name string) bool {
		_, given := u.SetOptions[name]
		return given
	})

	if changed == "" || len(stored) == 0 {
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, "", "", "the option %s may change where the stored credentials are "+
		"sent: give or unset %s in the same update", changed, strings.Join(stored, ", "))
}

// updateMount changes the settings of the mount at p in place, keeping its metadata and cached
// data. If the update changes how the store is opened, the store must work with the new settings.
func updateMount(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, u *proto.MountUpdate,
) (*proto.Result, error) {
	const op = "update mount"
	if !r.Identity.Superuser(c.Superuser) {
		return nil, dfs.Errorf(dfs.PermissionDenied, op, string(p), "only the superuser may change a mount")
	}

	old := c.State.Mounts().At(p)
	if old == nil {
		return nil, dfs.Errorf(dfs.NotFound, op, string(p), "it is not a mount point: see 'forebay fs mounts'")
	}

	m := *old
	m.Options = map[string]string{}
	maps.Copy(m.Options, old.Options)

	for _, name := range u.UnsetOptions {
		if _, set := m.Options[name]; !set || name == ufs.OptionStoreID {
			return nil, dfs.Errorf(dfs.InvalidArgument, op, string(p),
				"option %q cannot be unset: see 'forebay fs mounts --json'", name)
		}
		delete(m.Options, name)
	}

	if u.AcceptStore {
		delete(m.Options, ufs.OptionStoreID)
	}

	maps.Copy(m.Options, c.seal(u.SetOptions))
	if err := dfs.CheckSize("the mount", len(m.Encode()), max(dfs.MaxMountBytes, len(old.Encode()))); err != nil {
		return nil, dfs.Wrap(err, op, string(p))
	}

	if !maps.Equal(m.Options, old.Options) {
		if err := checkServerOptions(&r, m.Options); err != nil {
			return nil, err
		}
	}

	if understore.Address(&m) != understore.Address(old) && !u.AcceptStore {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, string(p),
			"another endpoint may be another store, and files that it "+
				"lacks would leave the namespace: add --accept-store if you are sure")
	}

	if err := checkCredentialsGiven(old, &m, u); err != nil {
		return nil, dfs.Wrap(err, op, string(p))
	}

	for _, name := range []string{ufs.OptionOwner, ufs.OptionGroup} {
		if m.Options[name] != old.Options[name] {
			return nil, dfs.Errorf(dfs.InvalidArgument, op, string(p),
				"the option %s applies only when mounting: use 'forebay fs chown -R'", name)
		}
	}

	if u.SyncInterval != nil {
		setSyncInterval(&m, time.Duration(*u.SyncInterval))
	}
	if u.ReadOnly != nil {
		m.ReadOnly = *u.ReadOnly
		m.Frozen = mounttable.Freeze{} // A migration that has frozen the mount then fails.
	}
	if u.Shared != nil {
		m.Shared = *u.Shared
	}

	if err := checkImmutableUpdate(op, old, &m); err != nil {
		return nil, err
	}

	if !maps.Equal(m.Options, old.Options) || (old.ReadOnly && !m.ReadOnly) {
		if _, err := inspectStore(ctx, c, &m); err != nil {
			return nil, dfs.Errorf(dfs.KindOf(err), op, string(p), "the mount is unchanged: %v", err)
		}
	}

	// The new server could fill the cache of the old one's files. Mounts from format 0 share none.
	if m.HashScope != old.HashScope && old.HashScope != 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, op, string(p),
			"the mount of a commit keeps its server: unmount it, and mount it with the other endpoint")
	}

	out, err := c.Evaluator.UpdateMount(ctx, r, old, &m)
	if err == nil {
		err = out.Proposal.Wait(ctx)
	}
	if err != nil {
		return nil, err
	}

	c.Stores.Syncer.Reset()
	for _, w := range c.Blocks.Workers.List() {
		if w.Live {
			c.Blocks.Workers.Enqueue(dfs.WorkerID(w.Id),
				&proto.WorkerCommand{Action: proto.WorkerCommand_REFRESH_MOUNTS})
		}
	}
	return &proto.Result{}, nil
}

// unmount removes an under-store mount under the path lock, which keeps new files from joining the
// persist queue. With op.Force it breaks the locks below p and suspends their intents. Unless
// op.Discard is set, it returns Conflict if a file exists only in the cache. Unless
// op.DiscardSettings is set, it does so too if the next mount would open an entry to more users.
func unmount(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.UnmountUfs,
) (*proto.Result, error) {
	if !op.Force || !mayUnmount(c, r, p) {
		return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
			return unmountLocked(ctx, c, r, p, op)
		}, p)
	}

	// Check first, so that a refused unmount makes no other operation fail.
	err := cmp.Or(c.State.DatasetSnapshots().CheckUnmountable(p), checkNothingLost(ctx, c, p, op))
	if err != nil {
		return nil, err
	}

	r.Lock, err = c.Evaluator.BreakLocks(ctx, p)
	if err != nil {
		return nil, err
	}
	defer c.unlock(r)

	// A later leader would resume the interrupted mutations in whatever store it finds at p.
	if err := dropRenames(ctx, c, r.Lock, p); err != nil {
		return nil, err
	}

	intents, err := c.State.ResumableIntents()
	if err != nil {
		return nil, err
	}
	for _, intent := range intents {
		if p.Contains(DescribeIntent(intent.RedoRecord).Path) {
			c.Evaluator.SuspendIntent(ctx, namespace.Request{Session: intent.Session, Sequence: intent.Sequence})
		}
	}
	return unmountLocked(ctx, c, r, p, op)
}

// mayUnmount reports whether r is a valid request to unmount p. Evaluator.Unmount returns the
// reason if it is not.
func mayUnmount(c *call, r namespace.Request, p dfs.Path) bool {
	mounts := c.State.Mounts()
	return r.Identity.Superuser(c.Superuser) && mounts.At(p) != nil && len(mounts.Below(p)) == 0
}

// checkNothingLost returns Conflict if the only copy of a file below p, or of its restrictions, is
// in the cluster, unless op discards that.
func checkNothingLost(ctx context.Context, c *call, p dfs.Path, op *proto.UnmountUfs) error {
	if !op.Discard {
		if err := checkNoPendingPersists(c, p, "unmount"); err != nil {
			return err
		}
		if err := checkPersisted(ctx, c, "unmount", p, "--discard"); err != nil {
			return err
		}
	}

	if op.DiscardSettings || p.IsRoot() { // The root directory keeps its permissions.
		return nil
	}
	return checkNothingOpened(ctx, c, p)
}

// dropRenames deletes the records of the renames below p, whose locks lock has broken.
func dropRenames(ctx context.Context, c *call, lock *namespace.PathLock, p dfs.Path) error {
	if err := c.Evaluator.AwaitApplied(ctx); err != nil {
		return err
	}

	unfinished, err := c.State.Renames()
	for _, rename := range unfinished {
		if err == nil && p.Contains(rename.From) {
			c.Log.Warn("a forced unmount has interrupted a rename; check both paths in the under store",
				"from", rename.From, "to", rename.To)
			err = c.Evaluator.AbortRename(ctx, lock, rename)
		}
	}
	return err
}

func unmountLocked(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.UnmountUfs,
) (*proto.Result, error) {
	if mayUnmount(c, r, p) {
		if err := c.State.DatasetSnapshots().CheckUnmountable(p); err != nil { // No flag overrides this.
			return nil, err
		}
		if err := checkNothingLost(ctx, c, p, op); err != nil {
			return nil, err
		}
	}

	out, err := c.Evaluator.Unmount(ctx, r, p)
	if err != nil {
		return nil, err
	}

	if err := out.Proposal.Wait(ctx); err != nil {
		return nil, err
	}
	return &proto.Result{}, nil
}

// changeMount updates an under-store mount, makes it read-only or writable, or exchanges its path
// with another mount's. An exchange fails while files in either mount wait to be persisted, because
// workers may already have been given the under-store paths to write to.
func changeMount(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.ChangeMount,
) (*proto.Result, error) {
	if op.Update != nil || op.Migration == 0 { // Workers only take the steps of a migration.
		if err := r.Principal().Require(security.Admin|security.Gateway, "change mount"); err != nil {
			return nil, err
		}
	}
	if op.Update != nil {
		return updateMount(ctx, c, r, p, op.Update)
	}

	change := func(swap dfs.Path, paths ...dfs.Path) (*proto.Result, error) {
		return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
			if op.Migration != 0 {
				if err := c.CheckMigrationStep(ctx, op); err != nil {
					return nil, err
				}
			}

			if swap != "" {
				for _, p := range paths {
					if err := checkNoPendingPersists(c, p, "change mount"); err != nil {
						return nil, err
					}
					c.Stores.Syncer.MarkMoved(p)
				}
			}

			clean := &proto.ChangeMount{ReadOnly: op.ReadOnly, Swap: string(swap), Migration: op.Migration}
			return c.reply(ctx, string(p))(c.Evaluator.ChangeMount(ctx, r, p, clean))
		}, paths...)
	}

	if op.Swap == "" {
		return change("", p)
	}

	swap, err := dfs.ParsePath(op.Swap)
	if err != nil {
		return nil, err
	}
	if p == swap || p.Contains(swap) || swap.Contains(p) {
		return nil, dfs.Errorf(dfs.InvalidArgument, "change mount", string(p),
			"cannot swap with %q, because one path contains the other", swap)
	}
	return change(swap, p, swap)
}

// checkNoPendingPersists returns Conflict if a file below p waits to be persisted. It scans the
// whole queue.
func checkNoPendingPersists(c *call, p dfs.Path, what string) error {
	const page = 512
	for from, more := dfs.InodeID(0), true; more; {
		waiting, err := c.State.PersistQueue(from, page)
		if err != nil {
			return err
		}

		for _, w := range waiting {
			if p.Contains(w.Path) {
				return dfs.Errorf(dfs.Conflict, what, string(p),
					"%q is still waiting to be persisted: wait for it, or remove it", w.Path)
			}
			from = w.Inode.ID + 1
		}
		more = len(waiting) == page
	}
	return nil
}

// Timing of MountRoot.
const (
	mountRootRetry = 5 * time.Second
	mountRootWait  = 2 * time.Second
)

// MountRoot mounts an under store at / if the cluster has no mounts. It waits up to mountRootWait
// for the first attempt, so that the first write to a new cluster finds the mount, and retries in
// the background until the leadership epoch ends. It leaves a non-empty root alone, because the
// mount would hide its files.
func (x *Executor) MountRoot(uri string, options map[string]string, syncInterval time.Duration) {
	if len(x.State.Mounts().All()) > 0 {
		return
	}

	op := &proto.MountUfs{Path: "/", Uri: uri, Options: options, SyncInterval: int64(syncInterval)}
	attempted := x.Host.NewEvent()
	x.Go("mount-root", func() {
		defer attempted.Set()
		for x.Ctx.Err() == nil && len(x.State.Mounts().All()) == 0 {
			_, err := mountStore(x.Ctx, x.background(), x.SystemRequest(), dfs.Root, op)
			if err == nil || dfs.IsKind(err, dfs.NotEmpty) {
				return
			}
			attempted.Set()
			x.Log.Warn("cannot mount the root's under store; will retry", "uri", uri, "error", err)
			if x.Host.Sleep(x.Ctx, mountRootRetry) != nil {
				return
			}
		}
	})

	ctx, cancel := x.Host.WithTimeout(x.Ctx, mountRootWait)
	defer cancel()
	_ = attempted.Wait(ctx) // After a timeout the master serves without the mount.
}
