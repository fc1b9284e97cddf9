package ops

import (
	"context"
	"errors"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// createFile creates a file or opens a new version of one.
func createFile(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.CreateFile,
) (*proto.Result, error) {
	if op.BlockSize == 0 {
		// Masters may have different defaults, so put the actual size in the journal entry.
		op.BlockSize = c.BlockSizeBytes
	}

	if !op.ExactMode && op.Symlink == "" {
		op.Mode = c.applyUmask(p, op.Mode, op.Umask)
	}

	if op.IfInode != 0 && !writesThrough(op) {
		if err := c.awaitIfOverdue(ctx, dfs.InodeID(op.IfInode), p); err != nil {
			return nil, err
		}
	}

	if r.Lock == nil && needsNoStore(c, &r, p, op) {
		return evaluateCreate(ctx, c, r, p, op)
	}
	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	return createThrough(ctx, c, r, p, op)
}

// needsNoStore reports whether a create can be evaluated without asking the under store.
func needsNoStore(c *call, r *namespace.Request, p dfs.Path, op *proto.CreateFile) bool {
	// The general test would find the same, but its search for a missing name is slow.
	if op.Symlink == "" && c.Evaluator.IsNewName(p) && c.Stores.NeedsNoLookup(r, p) {
		return true
	}
	return (c.Stores.Known(p) || c.Stores.NeedsNoLookup(r, p)) && planCreate(c, r, p, op) == (createPlan{})
}

// evaluateCreate evaluates a create that needs nothing more from the under store.
func evaluateCreate(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.CreateFile,
) (*proto.Result, error) {
	out, err := c.Evaluator.Create(ctx, r, p, op)
	if err != nil {
		return nil, err
	}

	build := c.statusReply(out, op.Path)
	signer := r.Signer()
	claim := op.Readable && mustClaimName(c, p, op)
	return c.await(ctx, out.Proposal, func(t *namespace.Proposal) *proto.Result {
		res := build(t)
		res.ClaimName = claim
		// A replayed result gets no token, because its write may have ended long ago.
		if !t.Replayed && out.Inode != nil && out.Inode.Writing {
			res.Status.Token = writeToken(signer, res.Status)
		}
		if op.IfInode != 0 && !op.Atomic {
			res.Properties = editHeader(c, r, out.Inode, res.Status)
		}
		return res
	})
}

// mustClaimName returns proto.Result.claim_name for the creation of p.
func mustClaimName(c *call, p dfs.Path, op *proto.CreateFile) bool {
	mount, _ := c.State.Mounts().Resolve(p)
	if mount == nil || mount.Interval() < 0 || !writesThrough(op) {
		return false
	}

	// Programs rely on the open of a lock file, which they may take in the middle of bulk work.
	isLock := strings.HasSuffix(strings.ToLower(p.Name()), "lock")
	return mount.Interval() == 0 || isLock || c.Stores.CreatesInBulk(p).ID == 0
}

// writesThrough reports whether the content of op reaches the under store when the file is
// completed.
func writesThrough(op *proto.CreateFile) bool {
	t := dfs.WriteType(op.WriteType)
	return !op.Empty && t != dfs.WriteMustCache && t != dfs.WriteAsyncThrough
}

// createPlan lists what a create needs from the under store before it is evaluated.
type createPlan struct {
	discover bool // look for an entry that another program has created at the path
	refresh  bool // sync the existing file that is about to be overwritten
	parents  bool // create the ancestors in the store, with their owners and modes
	symlink  bool // create a symbolic link in the store
}

// planCreate decides from the applied state which under-store steps the create needs. If op is a
// symbolic link that the under store cannot hold, planCreate changes its write type to MUST_CACHE.
func planCreate(c *call, r *namespace.Request, p dfs.Path, op *proto.CreateFile) (plan createPlan) {
	cacheOnly := dfs.WriteType(op.WriteType) == dfs.WriteMustCache
	if cacheOnly && !op.Overwrite {
		return plan
	}

	mount, _ := c.State.Mounts().Resolve(p)
	if op.Symlink != "" && (mount == nil || !mount.Symlinks) {
		op.WriteType = proto.WriteType(dfs.WriteMustCache)
		return plan
	}
	if mount == nil || mount.ReadOnly {
		return plan
	}

	n, deepest, missing, err := c.State.Peek(p)
	if err != nil {
		return plan
	}

	syncs := mount.Interval() >= 0
	through := writesThrough(op)

	// An atomic write-through to an object store finds out what it replaces when it commits. Any
	// other write must know that now, or a sync would take the store's object for a competing
	// write.
	looksFirst := syncs && (mount.POSIX || !through || !op.Atomic || !op.Overwrite)
	conditional := through && op.IfInode != 0 && !mount.POSIX
	plan.refresh = n != nil && looksFirst && !conditional && op.Overwrite && n.Persist == dfs.Persisted
	plan.discover = n == nil && (looksFirst || (syncs && missing > 1)) && !c.Stores.NeedsNoLookup(r, p)
	if cacheOnly {
		return plan
	}

	plan.parents = mount.POSIX && ((through && !op.Atomic) || op.Symlink != "") &&
		(missing > 1 || deepest.Persist != dfs.Persisted)
	plan.symlink = op.Symlink != ""
	return plan
}

// createThrough creates a file after consulting the under store. The content is committed later,
// on a condition, so it cannot replace by accident what another program creates after this point.
func createThrough(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.CreateFile,
) (*proto.Result, error) {
	if r.Lock != nil { // A new leader is resuming the creation of a symbolic link.
		return symlinkLocked(ctx, c, r, p, op)
	}

	c.Stores.RefreshAncestors(ctx, &r, p)
	var err error
	switch plan := planCreate(c, &r, p, op); {
	case plan.discover:
		_, err = c.Stores.DiscoverNew(ctx, &r, p)
	case plan.refresh:
		c.Stores.SyncIfReachable(ctx, p, p)
	default:
		err = c.Stores.LoadIfUnknown(ctx, p)
	}

	if err != nil {
		return nil, err
	}

	plan := planCreate(c, &r, p, op) // The sync may have loaded the path or its ancestors.
	if plan.parents && op.Recursive {
		if err := makeMissingParents(ctx, c, r, p, op); err != nil {
			return nil, err
		}
	}

	if plan.symlink {
		return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
			return symlinkLocked(ctx, c, r, p, op)
		}, p)
	}

	if !plan.parents {
		return evaluateCreate(ctx, c, r, p, op)
	}

	return c.withLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		at, err := c.Stores.Locate(ctx, p)
		if err == nil && c.Evaluator.CheckCreate(r, p, op) == nil { // Otherwise Create returns the error.
			err = c.Stores.PersistAncestors(ctx, &r, at, p)
		}
		if err != nil {
			return nil, err
		}
		return evaluateCreate(ctx, c, r, p, op)
	}, p)
}

// symlinkLocked creates a symbolic link in the under store and then in the namespace. The caller
// holds the path lock.
func symlinkLocked(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.CreateFile,
) (*proto.Result, error) {
	const what = "create symbolic link"
	if err := c.Evaluator.FindIntent(&r); err != nil {
		return nil, err
	}

	resumed := r.HasIntent
	if n, _, _, _ := c.State.Peek(p); resumed && n != nil && n.Type == dfs.TypeSymlink && n.Target == op.Symlink {
		// An earlier attempt created the link in the store, and a sync has already loaded it.
		return c.reply(ctx, op.Path)(c.Evaluator.Acknowledge(ctx, r, p))
	}
	if err := c.Evaluator.CheckCreate(r, p, op); err != nil {
		return nil, err
	}

	at, err := c.Stores.Locate(ctx, p)
	if err != nil {
		return nil, err
	}
	if at.Store == nil || !at.Mount.Symlinks {
		return nil, dfs.Errorf(dfs.Conflict, what, string(p), "its under-store mount changed concurrently: try again")
	}

	err = c.changeStore(ctx, &r, func() error {
		if err := c.Stores.PersistAncestors(ctx, &r, at, p); err != nil {
			return err
		}

		err := ufs.Symlink(ctx, at.Store, at.Rel, op.Symlink, c.newAttributes(&r, p, op.Mode))
		uncertain := dfs.IsKind(err, dfs.Unavailable) || errors.Is(err, ufs.ErrOutcomeUnknown)
		if err != nil && !uncertain && !(resumed && dfs.IsKind(err, dfs.AlreadyExists)) {
			return err
		}

		entry, statErr := ufs.StatAs(ctx, at.Store, at.Rel, false)
		switch {
		case statErr == nil && entry.Symlink == op.Symlink:
		case dfs.IsKind(err, dfs.StoreUnavailable): // Keep the intent, so that a retry knows its link.
			return dfs.Errorf(dfs.Unavailable, what, at.Rel, "%s", dfs.DetailOf(err))
		case err != nil:
			return err
		default:
			entry.Fingerprint = "" // It belongs to whatever has replaced the link.
		}

		r.Stored = &entry
		return nil
	})
	if dfs.IsKind(err, dfs.AlreadyExists) { // As `ln -f` does, the caller may look at the rival next.
		c.Stores.Resync(ctx, r.Lock, p)
	}
	if err != nil {
		return nil, dfs.Wrap(err, what, string(p))
	}
	return evaluateCreate(ctx, c, r, p, op)
}
