package ops

import (
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// linkFile creates a hard link. The link exists only in the namespace; the under store keeps the
// file at a single path and is not changed.
func linkFile(ctx context.Context, c *call, r namespace.Request, op *proto.LinkFile) (*proto.Result, error) {
	from, to, err := parsePaths(op.Source, op.Target)
	if err != nil {
		return nil, err
	}

	if !c.Stores.Known(to) || c.Stores.MayHideEntry(to) {
		if err := c.mayBlock(); err != nil {
			return nil, err
		}
		if err := c.Stores.Discover(ctx, to); err != nil {
			return nil, err
		}
	}
	return c.reply(ctx, op.Target)(c.Evaluator.Link(ctx, r, from, to))
}

// resolvePrimary handles an operation whose path is an additional hard link. It returns a copy of
// op with the path that holds the file's inode (its primary link), and the file's ID. It returns op
// and 0 if the path is not such a link, or if op acts on the link itself, as a removal does.
func (x *Executor) resolvePrimary(r *namespace.Request, s *spec, op *proto.Operation) (*proto.Operation, dfs.InodeID) {
	if !x.State.HasHardLinks() || s.usesInode == nil || !s.usesInode(op) {
		return op, 0
	}

	p, err := dfs.ParsePath(s.path(op))
	if err != nil {
		return op, 0 // The handler reports the error.
	}

	primary, id := x.State.PrimaryPath(r, p)
	if id == 0 {
		return op, 0
	}
	return s.withPath(op, primary), id
}

// relinkPause is the delay before an operation is retried after ErrPrimaryMoved. The hard link may
// refer to a removed file, and the delay gives the background purge time to delete the link.
const relinkPause = 5 * time.Millisecond

// retryOnRelink calls f until it returns something other than ErrPrimaryMoved.
func (c *call) retryOnRelink(ctx context.Context, f func() (*proto.Result, error)) (*proto.Result, error) {
	for {
		res, err := f()
		if !errors.Is(err, namespace.ErrPrimaryMoved) {
			return res, err
		}
		if err := c.Barrier(ctx); err != nil {
			return nil, err
		}
		if err := c.Host.Sleep(ctx, relinkPause); err != nil {
			return nil, err
		}
	}
}

// withoutPrimaryLinks calls f, which removes or replaces the given paths. f returns ErrPrimaryLink
// if one of the paths holds the inode of a file that has other hard links. withoutPrimaryLinks then
// moves the inode to another link and calls f again. If the argument removing is not empty, links
// below that directory are not chosen.
func withoutPrimaryLinks(
	ctx context.Context, c *call, removing dfs.Path, f func() (*proto.Result, error), names ...dfs.Path,
) (*proto.Result, error) {
	for {
		res, err := f()
		if !errors.Is(err, namespace.ErrPrimaryLink) {
			return res, err
		}
		for _, p := range names {
			if err := demotePrimary(ctx, c, p, removing); err != nil {
				return nil, err
			}
		}
	}
}

// demotePrimary moves the inode of the file at p, and its under-store object, to another of the
// file's hard links, so that p can be removed. It does nothing if the file has no other link. If
// ctx ends, the move continues in the background.
func demotePrimary(ctx context.Context, c *call, p, removing dfs.Path) error {
	for {
		swap, needed, err := c.Evaluator.PlanSwap(p, removing)
		if err != nil || !needed {
			return err
		}

		lock, err := c.Evaluator.LockPaths(ctx, swap.From, swap.To)
		if err != nil {
			return err
		}

		if now, _, err := c.Evaluator.PlanSwap(p, removing); err != nil || now != swap {
			// The links changed between planning and locking, so plan again.
			lock.Unlock()
			if err != nil {
				return err
			}
			continue
		}

		done := c.Host.NewEvent()
		c.Go("swap-names", func() {
			defer done.Set()
			defer lock.Unlock()
			if err = c.Evaluator.BeginSwap(c.Ctx, lock, swap); err == nil {
				err = finishSwap(c, lock, swap, false)
			}
		})

		if waited := done.Wait(ctx); waited != nil {
			return dfs.Wrap(waited, "move a file to another hard link", string(p))
		}
		if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
		if err := c.Stores.Syncer.SyncNow(ctx, p, false); err != nil {
			// The under store has lost the file; a sync removes it.
			return err
		}
	}
}

// swapPause is the delay before retrying an under-store rename whose outcome is unknown.
const swapPause = time.Second

// finishSwap completes a journaled swap of two hard links. The under store holds a file under only
// one of its names. Before that name can be removed, the object must be renamed to another of the
// file's names.
//
// finishSwap renames first in the under store and then in the namespace. It retries, holding the
// lock, for as long as the store does not respond. Giving up could leave the file at different
// paths in the store and the namespace, and the next sync would then treat the file as deleted.
// resumed is set if an earlier leader began the swap.
func finishSwap(c *call, lock *namespace.PathLock, s namespace.Swap, resumed bool) error {
	// Use NoReplace. This file has no object at s.To, so any object there belongs to another
	// program.
	o := ufs.RenameOptions{NoReplace: true, Resume: resumed, Began: c.Host.Now()}
	for ; ; o.Resume = true {
		err := swapInStore(c, s, o)
		switch dfs.KindOf(err) {
		case dfs.DeadlineExceeded, dfs.Canceled, dfs.Unavailable:
			c.Log.Warn("cannot move a file to another hard link; retrying", "from", s.From, "to", s.To, "error", err)
			if err := c.Host.Sleep(c.Ctx, swapPause); err != nil {
				return err
			}
			continue
		}

		if err != nil {
			return errors.Join(err, c.Evaluator.CancelSwap(c.Ctx, lock, s))
		}
		return c.Evaluator.EndSwap(c.Ctx, lock, s)
	}
}

// swapInStore renames the file in the under store.
func swapInStore(c *call, s namespace.Swap, o ufs.RenameOptions) error {
	n, _, _, err := c.State.Peek(s.From)
	if err != nil || n == nil {
		return err
	}

	ctx, cancel := c.Host.WithTimeout(c.Ctx, understore.OperationTimeout)
	defer cancel()

	persisted := n.Persist == dfs.Persisted
	if persisted && !o.Resume { // A store that is down already must not hold the lock.
		if _, err := seemsMoved(ctx, c, n, s.From, s.To, ""); err != nil {
			return err
		}
	}

	err = moveInStore(ctx, c, n, s.From, s.To, o)
	if persisted && (dfs.IsKind(err, dfs.Unknown) || ufs.IsOutage(err)) {
		// Whatever is at s.To was written to one of the file's names, so it may be the next
		// version.
		if moved, err := seemsMoved(ctx, c, n, s.From, s.To, ""); err != nil {
			return dfs.Errorf(dfs.Unavailable, "look up in the under store", string(s.From), "%s", dfs.DetailOf(err))
		} else if moved {
			return nil
		}
	}

	if dfs.IsKind(err, dfs.AlreadyExists) {
		return dfs.Errorf(dfs.AlreadyExists, "move a file to another hard link", string(s.From),
			"another program created "+
				"%s in the under store: rename or remove the hard link of that name first", s.To)
	}
	return err
}

// resumeSwaps continues the moves of files to other hard links that an earlier leader left
// unfinished. It locks the paths of each move and finishes it in a goroutine.
func (x *Executor) resumeSwaps(ctx context.Context) error {
	begun, err := x.State.Swaps()
	for _, s := range begun {
		if s.From == "" || s.To == "" { // One of the links no longer exists.
			if err := x.Evaluator.CancelSwap(ctx, nil, s); err != nil {
				return err
			}
			continue
		}

		lock, err := x.Evaluator.LockPaths(ctx, s.From, s.To)
		if err != nil {
			return err
		}

		if s.Stopped {
			x.reconcileInBackground(namespace.Request{Lock: lock}, s.From, func(c *call) error {
				return reconcileSwap(c, lock, s)
			})
			continue
		}

		x.Go("resume-swap", func() {
			defer lock.Unlock()
			if err := finishSwap(x.background(), lock, s, true); err != nil && x.Ctx.Err() == nil {
				x.Log.Warn("cannot move a file to another hard link", "from", s.From, "to", s.To, "error", err)
			}
		})
	}
	return err
}

// linkedOutside returns up to limit files whose inode is below dir and that have a hard link
// outside dir.
func linkedOutside(ctx context.Context, c *call, dir dfs.Path, limit int) (files []dfs.Path, err error) {
	if !c.State.HasHardLinks() {
		return nil, nil
	}
	if err := c.Evaluator.AwaitApplied(ctx); err != nil { // Include links that are not applied yet.
		return nil, err
	}

	w := leadership.Walk{Descend: func(u namespace.Usage) bool { return u.Linked > 0 }}
	err = c.WalkPart(ctx, dir, w, func(at dfs.Path, n *inodestore.Inode) error {
		if n.IsDir() || namespace.SecondaryLinks(n) == 0 {
			return nil
		}

		_, outside, err := c.Evaluator.PlanSwap(at, dir)
		if outside {
			files = append(files, at)
		}
		if err == nil && len(files) == limit {
			err = errEnough
		}
		return err
	})
	if errors.Is(err, errEnough) || dfs.IsKind(err, dfs.NotFound) {
		err = nil
	}
	return files, err
}

// errEnough stops a walk early.
var errEnough = errors.New("enough")

// swapsPerWalk limits the number of hard-linked files that one call of moveLinksOut moves.
const swapsPerWalk = 10_000

// moveLinksOut prepares the removal of the tree at p. It moves each file that has a hard link
// outside the tree to that link.
func moveLinksOut(ctx context.Context, c *call, p dfs.Path) error {
	files, err := linkedOutside(ctx, c, p, swapsPerWalk)
	for i := 0; i < len(files) && err == nil; i++ {
		err = demotePrimary(ctx, c, files[i], p)
	}
	return err
}
