package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// free drops the cached copies of a file, unless they are its only copies or a dataset snapshot
// pins them. It needs write permission, and op.Force for a pinned file.
//
// It logs nothing, so it can be repeated. It waits for the workers, except that one that does not
// answer drops its copies later, and one that is lost keeps them.
func free(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Free) (*proto.Result, error) {
	n, err := c.Authorize(&r, namespace.PermWrite, "free", p)
	if err != nil {
		return nil, err
	}
	if n.IsDir() {
		return nil, dfs.Errorf(dfs.IsDirectory, "free", string(p), "it is a directory: submit a free job")
	}
	if n.Pinned && !op.Force {
		return nil, dfs.Errorf(dfs.InvalidArgument, "free", string(p), "it is pinned: unpin it, or use force")
	}

	overridesAll := op.Force && r.Identity.Superuser(c.Superuser) // A snapshot may be another user's.
	key := namespace.CacheKey(n)
	if n.Pinned && key.Inode != n.ID && !overridesAll {
		return nil, dfs.Errorf(dfs.InvalidArgument, "free", string(p),
			"it is pinned, and other files may share its cached data: unpin it first")
	}

	kept := c.Blocks.HasSharedPin(key) && !overridesAll
	if kept || n.Persist != dfs.Persisted {
		return &proto.Result{}, nil
	}

	if err := c.Blocks.AwaitBacklog(ctx); err != nil {
		return nil, dfs.Wrap(err, "wait for workers to apply earlier changes to", string(p))
	}
	if n.Length > 0 || n.Pinned {
		c.Blocks.FreeNow(ctx, []*blockmanager.Lookup{blockmanager.WholeFile(n, blockmanager.MisplacedRanks)})
	}
	return &proto.Result{FilesAffected: 1}, nil
}

// requestPersist queues a cache-only file for persistence. The count is 0 if the file is persisted
// or was queued already. It returns Incomplete if the file's first write has not completed.
func requestPersist(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, _ *proto.Persist,
) (*proto.Result, error) {
	c.Stores.RefreshAncestors(ctx, &r, p)
	n, err := c.Authorize(&r, namespace.PermWrite, "persist", p)
	if err != nil {
		return nil, err
	}
	if n.IsDir() {
		return nil, dfs.Errorf(dfs.IsDirectory, "persist", string(p), "it is a directory: submit a persist job")
	}

	queued := n.Persist == dfs.ToBePersisted
	if n.Persist == dfs.Persisted || (queued && !takesOver(c, &r, n, p)) {
		return &proto.Result{}, nil
	}

	res := &proto.Result{}
	if !queued {
		res.FilesAffected = 1
	}

	r.Session, r.Sequence = 0, 0 // The request is idempotent, so its reply need not be recorded.
	_, err = c.reply(ctx, string(p))(c.Evaluator.RequestPersist(ctx, r, p))
	return res, err
}

// takesOver reports whether the queued file n should be persisted with r's rights from now on,
// because those of its writer may no longer suffice.
func takesOver(c *call, r *namespace.Request, n *inodestore.Inode, p dfs.Path) bool {
	return n.Writer != "" && c.Evaluator.CheckPersist(*r, p, nil) == nil
}
