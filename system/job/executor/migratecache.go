package executor

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// The cache knows files by their inodes, so the copies that a migration makes have to be cached
// again. A failure to do so only costs a miss, and never fails the job.

// replaceCached caches the copy of a file of the old store if that file is cached, and then frees
// the file. The cache thus needs little more space than before.
func (t *attempt) replaceCached(ctx context.Context, old *dfs.FileStatus) outcome {
	spec := t.job.Spec
	mayBeCached := old.CachedBytes > 0 || old.CachedUncertain
	kept := old.Pinned || old.ReplicationMin > 0
	if old.IsDir() || hasNoData(old) || (!mayBeCached && !kept) {
		return outcome{}
	}

	copyPath := dfs.MustPath(spec.Paths[0]).Join(dfs.MustPath(spec.Target).Relative(old.Path))
	var fetched int64
	err := t.withRetries(ctx, func() error {
		if kept { // The copy has these settings now.
			released := client.Attributes{Pinned: new(false), ReplicationMin: new(int32(0)), Only: old.ID}
			if err := t.c.SetAttr(ctx, string(old.Path), released); err != nil {
				return err
			}
		}

		done, err := t.cacheCopy(ctx, old, copyPath)
		fetched += done.bytes
		if err == nil {
			_, err = t.c.Free(ctx, string(old.Path), client.FreeOptions{})
		}
		return err
	})
	if err != nil {
		t.warn(fmt.Sprintf("%s may not be cached until it is read: %v", copyPath, err))
	}
	return outcome{bytes: fetched}
}

// cacheCopy caches the file at copyPath, if at least half of its original old is cached. Fetching
// the whole of a file that was only sampled would evict other data.
func (t *attempt) cacheCopy(ctx context.Context, old *dfs.FileStatus, copyPath dfs.Path) (outcome, error) {
	if 2*old.CachedBytes < old.Length {
		return outcome{}, nil
	}

	copied, err := t.c.Stat(ctx, string(copyPath), noSync())
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return outcome{}, nil
	}
	if err != nil || string(copied.Xattr[dfs.CopiedXattr]) == "" || copied.Length != old.Length {
		return outcome{}, err // If it is nil, an application has replaced the copy.
	}
	return t.cache(ctx, copied, 1) // The leader restores a minimum replication.
}
