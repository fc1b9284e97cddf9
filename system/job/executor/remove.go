package executor

import (
	"context"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// removeFile removes a file from the namespace and the under store.
func removeFile(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if err := t.limiter.take(ctx, 0, 1); err != nil {
		return outcome{}, err
	}
	return outcome{}, t.c.Remove(ctx, string(s.Path), client.RemoveOptions{FileOnly: true})
}

// removalBatch collects the files of a task, so that an object store can remove them together.
type removalBatch struct {
	t     *attempt
	files []*dfs.FileStatus
	retry func(*dfs.FileStatus) error // processes a file alone
}

func (b *removalBatch) add(ctx context.Context, s *dfs.FileStatus) error {
	limit := ufs.RemoveBatchFiles
	if s.ObjectStore == "" { // Each file is a request of its own.
		limit = b.t.concurrency()
	}

	b.files = append(b.files, s)
	if len(b.files) < limit {
		return nil
	}
	return b.flush(ctx)
}

// flush removes the collected files, and passes those that fail to retry.
func (b *removalBatch) flush(ctx context.Context) error {
	files := b.files
	b.files = nil
	for i, err := range b.t.c.RemoveFiles(ctx, files) {
		if err == nil {
			b.t.record(files[i], outcome{}, nil)
		} else if err := b.retry(files[i]); err != nil {
			return err
		}
	}
	return nil
}

// removeDirectories removes a tree whose files the job has removed. The leader does that with the
// fewest requests. If anything is in the way, removeEmpty removes what it can, and names the obstacle.
func (t *attempt) removeDirectories(ctx context.Context, root dfs.Path) error {
	u, err := admin.For(t.c).KnownUsage(ctx, root)
	if err == nil && u.Files == 0 && u.Unloaded == 0 && u.Directories > 0 && t.limiter == nil {
		if t.c.Remove(ctx, string(root), client.RemoveOptions{Recursive: true, DirectoryOnly: true}) == nil {
			return nil
		}
	}
	return t.removeEmpty(ctx, root)
}
