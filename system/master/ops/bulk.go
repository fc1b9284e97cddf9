package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// free drops the cached copies of persisted files and returns the number of such files. It skips
// pinned files unless op.Force is set. It needs write permission on p and on every file.
//
// It logs nothing, so it can be interrupted and repeated. Workers drop the data asynchronously, and
// a worker that is offline keeps its copies.
func free(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Free) (*proto.Result, error) {
	if err := c.Stores.LoadIfUnknown(ctx, p); err != nil {
		return nil, err
	}
	n, err := c.Evaluator.CheckSetAttribute(r, p, &proto.SetAttribute{})
	if err != nil {
		return nil, dfs.Wrap(err, "free", string(p))
	}
	if n.IsDir() && !op.Recursive {
		return nil, dfs.Errorf(dfs.IsDirectory, "free", string(p), "it is a directory: free it recursively")
	}
	if n.Pinned && !op.Force {
		return nil, dfs.Errorf(dfs.InvalidArgument, "free", string(p), "it is pinned: unpin it, or use force")
	}
	count := int64(0)
	err = c.WalkAs(ctx, &r, p, namespace.PermWrite, "free", func(_ dfs.Path, n *inodestore.Inode) error {
		if n.IsDir() || n.Persist != dfs.Persisted || n.Pinned && !op.Force {
			return nil
		}
		if err := c.Blocks.AwaitHolders(ctx, n); err != nil {
			return dfs.Errorf(dfs.KindOf(err), "free", string(p),
				"workers are still dropping the first %d files: repeat the command, or submit a free job", count)
		}
		count++
		c.Blocks.FreeVersion(n)
		return nil
	})
	return &proto.Result{Count: count}, err
}

// requestPersist queues cache-only files for persistence and returns how many it queued. Each file
// is a separate mutation without the client's sequence number, so a retry continues where the first
// attempt stopped. Files whose first write has not completed are skipped; if p itself is such a
// file, the request fails with Incomplete.
func requestPersist(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Persist,
) (*proto.Result, error) {
	below := r
	below.Session, below.Sequence = 0, 0
	count := int64(0)
	err := c.WalkAs(ctx, &r, p, namespace.PermWrite, "persist", func(at dfs.Path, n *inodestore.Inode) error {
		if n.IsDir() {
			if !op.Recursive && at == p {
				return dfs.Errorf(dfs.IsDirectory, "persist", string(p), "it is a directory: persist it recursively")
			}
			return nil
		}
		if n.Persist != dfs.NotPersisted || n.Version == 0 && at != p {
			return nil
		}
		count++
		_, err := c.reply(ctx, string(at))(c.Evaluator.RequestPersist(ctx, below, at))
		return err
	})
	return &proto.Result{Count: count}, err
}

// load loads metadata from the under store, one directory at a time, and returns the number of
// entries visited. The walk lists a directory after visiting it, and so sees what the visit loaded.
// After an error, the directories loaded so far stay loaded.
func load(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Load) (*proto.Result, error) {
	if err := c.Stores.LoadIfUnknown(ctx, p); err != nil {
		return nil, err
	}
	if _, err := c.Evaluator.CheckSetAttribute(r, p, &proto.SetAttribute{}); err != nil {
		return nil, dfs.Wrap(err, "load", string(p))
	}
	if err := c.Stores.Sync(ctx, p, true); err != nil {
		return nil, err
	}
	count := int64(0)
	err := c.WalkAs(ctx, &r, p, 0, "load", func(at dfs.Path, n *inodestore.Inode) error {
		count++
		if !n.IsDir() || !op.Recursive || at == p {
			return nil
		}
		return c.Stores.Syncer.Children(ctx, at)
	})
	return &proto.Result{Count: count}, err
}
