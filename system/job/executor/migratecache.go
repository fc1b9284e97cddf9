package executor

import (
	"cmp"
	"context"
	"fmt"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// The cache knows files by their inodes, so the copies that a migration makes have to be cached
// again. A failure to do so only costs a miss, and never fails the job.

// cacheInAdvance caches the copy of a cached file before the switch, so that readers never miss it.
// The cached original is still in use, so it does nothing if that could cause evictions.
func (t *attempt) cacheInAdvance(ctx context.Context, s *dfs.FileStatus) {
	if s.CachedBytes > 0 && t.takeCacheRoom(ctx, s.CachedBytes) {
		_, _ = t.cacheLike(ctx, s, job.TargetOf(t.job.Spec, s.Path)) // The last pass tries again.
	}
}

// takeCacheRoom reports whether the attempt may fill the given bytes of free cache space. It gets a
// part of what was free when it first asked, because each worker runs several tasks at once.
func (t *attempt) takeCacheRoom(ctx context.Context, bytes int64) bool {
	t.mu.Lock()
	known := t.cacheRoom != nil
	t.mu.Unlock()

	var free, tasks int64
	if !known {
		workers, _ := admin.For(t.c).Workers(ctx) // After an error, there is no room.
		for _, w := range workers {
			if w.Live && !w.Decommissioning {
				free += w.CapacityBytes() - w.UsedBytes()
				tasks += defaultTasks
			}
		}
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	t.cacheRoom = cmp.Or(t.cacheRoom, new(free/max(tasks, 1)))
	if bytes > *t.cacheRoom {
		return false
	}
	*t.cacheRoom -= bytes
	return true
}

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

		n, err := t.cacheLike(ctx, old, copyPath)
		fetched += n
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

// cacheLike caches those blocks of the file at copyPath that are cached of its original s, each
// with as many replicas. It returns the bytes fetched.
func (t *attempt) cacheLike(ctx context.Context, s *dfs.FileStatus, copyPath dfs.Path) (fetched int64, _ error) {
	copied, err := t.c.Stat(ctx, string(copyPath), noSync())
	if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
		return 0, nil
	}
	if err != nil || string(copied.Xattr[dfs.CopiedXattr]) == "" || copied.Length != s.Length {
		return 0, err // If it is nil, an application has replaced the copy.
	}

	blocks, err := t.c.Locate(ctx, string(s.Path))
	if err != nil || isSparselyCached(s, blocks) {
		return 0, err
	}

	inService, err := t.inServiceWorkers(ctx)
	for err == nil && len(blocks) > 0 {
		first, replicas := blocks[0].Index, len(blocks[0].Workers)
		run := 1
		for run < len(blocks) && len(blocks[run].Workers) == replicas {
			run++
		}
		blocks = blocks[run:]

		if replicas > 0 {
			var n int64
			replicas := job.CapReplicas(min(int32(replicas), inService), copied.ReplicationMax)
			n, err = jobclient.For(t.c).CacheBlocks(ctx, copied, first, uint32(run), int(replicas), t.limiter.fetches())
			fetched += n
		}
	}
	return fetched, err
}

// isSparselyCached reports whether less than half of the cached blocks' bytes are cached, as after
// random reads. Caching those blocks in full would evict other data.
func isSparselyCached(s *dfs.FileStatus, blocks []dfs.BlockLocation) bool {
	whole := int64(0)
	for _, b := range blocks {
		if len(b.Workers) > 0 {
			whole += min(s.BlockSize, s.Length-int64(b.Index)*s.BlockSize)
		}
	}
	return !s.CachedUncertain && 2*s.CachedBytes < whole
}
