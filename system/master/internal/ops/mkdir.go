package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// makeDirectory creates a directory.
func makeDirectory(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.MakeDirectory,
) (*proto.Result, error) {
	if !op.ExactMode {
		op.Mode = c.applyUmask(p, op.Mode, op.Umask)
	}

	if (op.MustCache && c.Stores.Known(p)) || c.Stores.OutsideMounts(p) {
		return c.reply(ctx, op.Path)(c.Evaluator.MakeDirectory(ctx, r, p, op, false))
	}
	if err := c.mayBlock(); err != nil {
		return nil, err
	}
	return makeDirectoryThrough(ctx, c, r, p, op)
}

// applyUmask returns the mode of a new entry at p. It applies umask unless the entry is known to
// inherit a default ACL.
func (c *call) applyUmask(p dfs.Path, mode, umask uint32) uint32 {
	masked := mode &^ (umask & 0o777)
	if masked == mode {
		return mode
	}

	_, deepest, missing, err := c.State.Peek(p)
	if err != nil || deepest == nil || dfs.ACLIn(deepest.Xattr, dfs.DefaultACLXattr) == nil {
		return masked
	}

	// A file system may have a directory in between that is not loaded, and has no default ACL.
	if mount, _ := c.State.Mounts().Resolve(p); missing > 1 && !deepest.Loaded && mount != nil && mount.POSIX {
		return masked
	}
	return mode
}

// newAttributes returns the under-store attributes of an entry that r creates at p.
func (c *call) newAttributes(r *namespace.Request, p dfs.Path, mode uint32) ufs.Attributes {
	_, parent, _, err := c.State.Peek(p)
	if err != nil {
		return ufs.Attributes{Mode: mode}
	}

	mount, _ := c.State.Mounts().Resolve(p)
	return namespace.NewAttributes(r, mount, parent, mode)
}

// makeMissingParents creates the ancestors of p that do not exist, one mutation each, as r's user.
func makeMissingParents(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, o namespace.ParentOptions,
) error {
	_, deepest, missing, err := c.State.Peek(p)
	if err != nil || missing <= 1 {
		return nil // The caller's evaluation reports the error.
	}

	op := &proto.MakeDirectory{
		Path: string(p.Parent()), Mode: namespace.ParentMode(deepest, o), Recursive: true,
		ImplicitParents: o.GetImplicitParents(), Umask: o.GetUmask(), ExactMode: true,
	}

	r.Session = 0
	r.Sequence = 0
	r.Operation = nil
	r.HasIntent = false
	_, err = makeDirectoryThrough(ctx, c, r, p.Parent(), op)
	return err
}

// makeDirectoryThrough creates a directory in the under store and then in the namespace. With
// MustCache it creates it only in the namespace.
func makeDirectoryThrough(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.MakeDirectory,
) (*proto.Result, error) {
	at, err := c.Stores.Locate(ctx, p)
	if err != nil {
		return nil, err
	}

	checked := false
	if r.Lock == nil && !op.MustCache {
		// A mutation that a new leader resumes already has its lock, and its first attempt did
		// these steps.
		c.Stores.RefreshAncestors(ctx, &r, p)
		checked, err = c.Stores.DiscoverNew(ctx, &r, p)
		if err != nil {
			return nil, err
		}
		if op.Recursive && at.Mount != nil && at.Mount.POSIX {
			if err := makeMissingParents(ctx, c, r, p, op); err != nil {
				return nil, err
			}
		}
	}

	return c.loadAndLock(ctx, r, func(r namespace.Request) (*proto.Result, error) {
		if err := c.Evaluator.FindIntent(&r); err != nil {
			return nil, err
		}

		exists, err := c.Evaluator.CheckMakeDirectory(r, p, op)
		if r.HasIntent && (exists || dfs.IsKind(err, dfs.AlreadyExists)) {
			// An earlier attempt created the directory in the store, and a sync has already loaded
			// it.
			return c.reply(ctx, string(p))(c.Evaluator.AdoptDirectory(ctx, r, p, op))
		}

		if err != nil {
			return nil, err
		}

		persist := at.Store != nil && !op.MustCache
		if persist && !exists {
			exclusive := at.Mount.POSIX && !r.Identity.Superuser(c.Superuser) &&
				(!r.HasIntent || mayHaveEntries(ctx, at))
			err := c.changeStore(ctx, &r, func() error {
				if err := c.Stores.PersistAncestors(ctx, &r, at, p); err != nil {
					return err
				}
				a := c.newAttributes(&r, p, op.Mode)
				a.Checked = checked
				a.Exclusive = exclusive
				return at.Store.Mkdir(ctx, at.Rel, a)
			})
			if exclusive && dfs.IsKind(err, dfs.AlreadyExists) { // Another program was faster.
				c.Stores.Resync(ctx, r.Lock, p)
				if c.exists(p) {
					return c.reply(ctx, string(p))(c.Evaluator.MakeDirectory(ctx, r, p, op, true))
				}
			}

			if err != nil {
				return nil, dfs.Wrap(err, "mkdir in the under store", string(p))
			}

			r.Stored = at.StoredEntry(ctx)
			c.Stores.Bulk.Created(p)
			c.Stores.Syncer.MarkSynced(metasync.Target{Path: p, Scope: metasync.Children}, c.Host.Now())
			defer c.Stores.Bulk.Continue(bulk.NewNames, p)
		}
		return c.reply(ctx, string(p))(c.Evaluator.MakeDirectory(ctx, r, p, op, persist))
	}, p)
}

// mayHaveEntries reports whether the under store may have a directory with entries at a location.
// An earlier attempt to create it would have left it empty, so a retry must not take it over.
func mayHaveEntries(ctx context.Context, at understore.Location) bool {
	for _, err := range at.Store.List(ctx, at.Rel, "") {
		return !understore.IsAbsent(err)
	}
	return false
}
