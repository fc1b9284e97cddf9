package ops

import (
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
)

// forget is a checked cache-only removal under r's lock. It keeps the entries that have local
// settings, and their ancestors, unless op discards those.
func forget(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Remove) (*proto.Result, error) {
	var keep bool
	if !op.DiscardSettings {
		err := c.Evaluator.AwaitApplied(ctx)
		if err == nil {
			keep, err = holdsLocalSettings(ctx, c, p)
		}
		if err != nil {
			return nil, err
		}
	}

	if !keep {
		return c.reply(ctx, string(p))(c.Evaluator.Remove(ctx, r, p, op, c.Blocks.FreeFile))
	}

	err := c.Walk(ctx, p, func(at dfs.Path, n *inodestore.Inode) error { return forgetEntry(ctx, c, r.Lock, at, n) })
	if err != nil {
		return nil, err
	}

	c.Stores.Syncer.MarkMoved(p) // What remains is due for a sync.
	c.Stores.Resync(ctx, r.Lock, p)
	return c.reply(ctx, string(p))(c.Evaluator.Acknowledge(ctx, r, p))
}

// forgetEntry is one step of forget's walk. An entry that stays loses its cached content.
func forgetEntry(ctx context.Context, c *call, lock *namespace.PathLock, p dfs.Path, n *inodestore.Inode) error {
	keep, err := holdsLocalSettings(ctx, c, p)
	switch {
	case err != nil:
		return err
	case !keep:
	case n.IsDir():
		return c.Evaluator.UnloadDirectory(ctx, lock, p)
	case n.Persist == dfs.Persisted && n.Pinned:
		return nil
	case n.Persist == dfs.Persisted:
		c.Blocks.FreeVersion(n)
		return c.Blocks.AwaitBacklog(ctx)
	case n.Version > 0:
		at, err := c.Stores.Locate(ctx, p)
		if err == nil {
			err = c.Stores.LoadStoredContent(ctx, lock, at, n)
		}
		if err == nil {
			c.Blocks.FreeVersion(n)
		}
		if !understore.IsAbsent(err) {
			return err
		}
	}

	r := c.SystemRequest()
	r.Lock = lock
	op := &proto.Remove{Recursive: true, CacheOnly: true}
	if _, err := c.Evaluator.Remove(ctx, r, p, op, c.Blocks.FreeFile); err != nil {
		return err
	}
	if err := c.Blocks.AwaitBacklog(ctx); err != nil {
		return err
	}
	return leadership.ErrSkip
}

// holdsLocalSettings reports whether an entry at or below p has local settings.
func holdsLocalSettings(ctx context.Context, c *call, p dfs.Path) (bool, error) {
	mount, _ := c.State.Mounts().Resolve(p)
	if mount == nil {
		return false, nil
	}

	return anyEntry(ctx, c, p, func(parent, n *inodestore.Inode) (bool, error) {
		u, err := namespace.UsageOf(c.State.Store(), n)
		return namespace.HasLocalSettings(mount, parent, n, &u), err
	})
}

// anyEntry reports whether an entry at or below p matches.
func anyEntry(
	ctx context.Context, c *call, p dfs.Path, matches func(parent, n *inodestore.Inode) (bool, error),
) (bool, error) {
	err := c.WalkWithParents(ctx, p, func(_ dfs.Path, parent, n *inodestore.Inode) error {
		match, err := matches(parent, n)
		if err == nil && match {
			return errEnough
		}
		return err
	})
	if errors.Is(err, errEnough) {
		return true, nil
	}
	return false, err
}
