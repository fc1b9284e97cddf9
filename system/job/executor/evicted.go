package executor

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
)

// maxEvictedNamed limits how many evicted files a load names.
const maxEvictedNamed = 10

// stopIfThrashing returns err, or NoSpace if a load of s has failed for lack of space although it
// has fetched more than the whole file. The workers then evict the file to make room for its own
// pages, and each retry would fetch it again.
func (t *attempt) stopIfThrashing(s *dfs.FileStatus, fetchedBytes int64, err error) error {
	needed := s.Length * int64(t.replicasToLoad(s))
	if t.job.Spec.Kind != job.Load || !dfs.IsKind(err, dfs.ResourceExhausted) || fetchedBytes <= needed {
		return err
	}
	return dfs.Errorf(dfs.NoSpace, job.Load, string(s.Path),
		"the cache evicts %s as fast as it is loaded: load less, unpin files, or enlarge the cache", s.Path)
}

// checkStillCached is the final step of a load. It counts as failed the files that the workers have
// evicted again, which a full cache does to make room for the job's own later files.
func (t *attempt) checkStillCached(ctx context.Context) error {
	var intact, evicted int64
	var named []string
	visit := func(s *dfs.FileStatus) error {
		switch {
		case s.IsDir():
		case !t.wasEvicted(s):
			intact++
		default:
			evicted++
			if len(named) < maxEvictedNamed {
				named = append(named, fmt.Sprintf("load %s: only %d of its %d bytes are still cached",
					s.Path, s.CachedBytes, s.Length))
			}
		}
		return nil
	}

	for _, root := range t.job.Roots {
		opts := []client.StatOption{noSync(), client.WithLocations()}
		w := &walk{ctx: ctx, c: t.c, root: root, opts: opts, visit: visit}
		if err := w.run(""); err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}

	// Files that were added after the job had passed them are not cached either, but do not count.
	evicted = min(evicted, t.job.Counts.Done-intact)
	if evicted <= 0 {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Failed = evicted
	t.failure = dfs.NoSpace
	t.problems = named
	return nil
}

// wasEvicted reports whether a file that has not changed during the job is known not to be fully
// cached.
func (t *attempt) wasEvicted(s *dfs.FileStatus) bool {
	isKnown := s.Located && !s.CachedUncertain
	isUnchanged := s.ModTime.UnixNano() <= t.job.Started
	return !hasNoData(s) && isKnown && isUnchanged && s.CachedBytes < s.Length
}
