package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// free drops the cached copies of persisted files and returns the number of such files. It skips
// pinned files unless op.Force is set. It needs write permission on p and on every file.
//
// It logs nothing, so it can be interrupted and repeated. It waits for the workers, except that
// one that does not answer drops its copies later, and one that is lost keeps them.
func free(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Free) (*proto.Result, error) {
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
	overridesAll := op.Force && r.Identity.Superuser(c.Superuser) // A snapshot may be another user's.
	var files []*blockmanager.Lookup
	err = c.WalkAs(ctx, &r, p, namespace.PermWrite, "free", func(_ dfs.Path, n *inodestore.Inode) error {
		if n.IsDir() || n.Persist != dfs.Persisted || (n.Pinned && !op.Force) {
			return nil
		}
		if c.Blocks.PinnedBySnapshot(blockmanager.FileVersion(n, n.Version)) && !overridesAll {
			return nil
		}
		if err := c.Blocks.AwaitBacklog(ctx); err != nil {
			return dfs.Errorf(dfs.KindOf(err), "free", string(p),
				"workers are still dropping the first %d files: repeat the command, or submit a free job", count)
		}

		count++
		if n.Length > 0 || n.Pinned {
			files = append(files, blockmanager.WholeFile(n, blockmanager.MisplacedRanks))
		}
		if len(files) == rpc.MaxFreeFiles {
			c.Blocks.FreeNow(ctx, files)
			files = nil
		}
		return nil
	})

	c.Blocks.FreeNow(ctx, files)
	return &proto.Result{FilesAffected: count}, err
}

// requestPersist queues cache-only files for persistence and returns how many it queued. Each file
// is a separate mutation without the client's sequence number, so a retry continues where the first
// attempt stopped. Files whose first write has not completed are skipped; if p itself is such a
// file, the request fails with Incomplete.
func requestPersist(
	ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Persist,
) (*proto.Result, error) {
	c.Stores.RefreshAncestors(ctx, &r, p)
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

		queued := n.Persist == dfs.ToBePersisted
		if n.Persist == dfs.Persisted || (n.Version == 0 && at != p) || (queued && !takesOver(c, &r, n, at)) {
			return nil
		}

		if !queued {
			count++
		}
		_, err := c.reply(ctx, string(at))(c.Evaluator.RequestPersist(ctx, below, at))
		return err
	})
	return &proto.Result{FilesAffected: count}, err
}

// takesOver reports whether the queued file n should be persisted with r's rights from now on,
// because those of its writer may no longer suffice.
func takesOver(c *call, r *namespace.Request, n *inodestore.Inode, p dfs.Path) bool {
	return n.Writer != "" && c.Evaluator.CheckPersist(*r, p, nil) == nil
}

// maxStepTime is how long an operation on a whole tree works before it returns a cursor.
const maxStepTime = 5 * time.Second

var buggifyShortStep = host.NewBuggify("an operation on a tree returns its cursor at once")

// stepEnd returns when an operation on a whole tree should return its cursor, which leaves time to
// finish before ctx ends.
func (c *call) stepEnd(ctx context.Context) time.Time {
	now := c.Host.Now()
	step := time.Duration(buggifyShortStep.Bound(c.Host, int(maxStepTime), -1))
	if deadline, ok := ctx.Deadline(); ok {
		step = min(step, deadline.Sub(now)/3)
	}
	return now.Add(step)
}

// load does one step of syncing a tree with the under stores. After an error, what was loaded so
// far stays loaded.
func load(ctx context.Context, c *call, r namespace.Request, p dfs.Path, op *proto.Load) (*proto.Result, error) {
	progress, err := c.Stores.Syncer.Load(ctx, &r, p, op, c.stepEnd(ctx))
	if err == nil {
		err = c.ReadIndex.Wait(ctx) // A step that found no difference has not confirmed leadership.
	}
	if err != nil {
		return nil, err
	}

	res := &proto.Result{
		FilesListed: progress.Files, Cursor: []byte(progress.Cursor), SkippedCount: progress.SkippedCount,
	}
	if u := progress.Unmappable.Message(); u.Count > 0 {
		res.Unmappable = u
	}

	for _, err := range progress.Skipped {
		res.Skipped = append(res.Skipped, rpc.ErrorToProto(err))
	}
	return res, nil
}
