package blockstore

import (
	"context"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// This file has what a store does and says when eviction cannot help: another program has filled
// its disk, or pins have filled its tiers.

// commandDelay is how long a caller waits even for space that only a user can free. That user may
// just have removed or unpinned a file, which the worker learns with its next heartbeat.
const commandDelay = 2 * time.Second

// Yield evicts until the disk of each tier has the given bytes free, for a writer that takes
// precedence over the cache. It returns early if nothing more can be evicted.
func (s *Store) Yield(ctx context.Context, bytes int64) {
	for _, t := range s.tiers {
		if t.Yield(bytes) {
			s.space.awaitEviction(ctx)
		}
	}
}

// Problems describes what keeps the store from caching as configured, each problem with its remedy.
// It does not wait for a disk.
func (s *Store) Problems() (problems []string) {
	for _, t := range s.tiers {
		if problem := t.DiskProblem(); problem != "" && t.Accepting() == nil {
			problems = append(problems, fmt.Sprintf("its %s tier at %s: %s", t.Name(), t.Dir(), problem))
		}
	}

	if pinned, full := s.fullOfPins(); full && pinned > 0 {
		problems = append(problems, fmt.Sprintf("pinned files fill its cache with %d MiB, so further pins do not fit "+
			"and nothing else is cached: unpin some files, or add capacity", pinned>>20))
	}
	return problems
}

// CheckRoom returns NoSpace if pins or full disks leave no room for new data, and still do after
// commandDelay.
func (s *Store) CheckRoom(ctx context.Context) error {
	if _, full := s.fullOfPins(); !full {
		return nil
	}
	if err := s.h.Sleep(ctx, commandDelay); err != nil {
		return err
	}

	problems := s.Problems()
	if _, full := s.fullOfPins(); !full || len(problems) == 0 {
		return nil
	}
	return dfs.Errorf(dfs.NoSpace, "cache", "", "the worker is full: %s", problems[0])
}

// fullOfPins returns the bytes of pinned data, and reports whether the tiers would be full with
// those alone.
func (s *Store) fullOfPins() (pinned int64, full bool) {
	var room int64
	accepting := false
	for _, t := range s.tiers {
		if t.Accepting() == nil {
			accepting = true
			room += max(t.LastingUsable()-pageUsage(dfs.PageSizeBytes), 0)
		}
	}

	s.index.mu.Lock()
	defer s.index.mu.Unlock()

	for _, sh := range s.index.shares.all {
		pinned += sh.bytes[classPinned]
	}

	// Segments take a little more space than their files are charged.
	const overheadShare = 32
	return pinned, accepting && pinned >= room-room/overheadShare
}
