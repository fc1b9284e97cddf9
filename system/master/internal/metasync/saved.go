package metasync

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// maxUnsaved limits the directories whose times wait for SaveTimes. Further ones are not saved.
var maxUnsaved = host.NewLimit("metasync.maxUnsaved", 16_384, 1)

// savedAtOnce is small, so that mutations can interleave.
var savedAtOnce = host.NewLimit("metasync.savedAtOnce", 64, 1)

var (
	probeRecalled         = host.NewProbe("a leader uses a sync time from the journal")
	buggifyShortIntervals = host.NewBuggify("the sync times of short intervals are logged")
)

// keepsTimes reports whether the sync times of a mount, which may be nil, outlast a leader. Shorter
// intervals would hardly survive a restart, and an unverified mount must be listed again.
func (t *Times) keepsTimes(mount *mounttable.Mount) bool {
	return mount != nil && !mount.Unverified &&
		(mount.Interval() >= dfs.MinAutoSync || (mount.Interval() > 0 && buggifyShortIntervals.Taken(t.h)))
}

// SaveTimes logs the times of the directories that have been listed since its last call.
func (s *Syncer) SaveTimes(ctx context.Context) {
	for dirs := range slices.Chunk(s.takeUnsaved(), savedAtOnce.On(s.h)) {
		var times []namespace.SyncTime
		for _, p := range dirs {
			dir, mount := s.loadedDirectory(p) // This comes first, because a move is marked before it is made.
			if l := s.listingOf(p); dir != nil && !l.began.IsZero() {
				if s.isOutdated(p, l.began) { // The next leader must not rely on it either.
					l.began = time.Unix(0, 0)
					l.unchangedSince = l.began
				}
				times = append(times,
					namespace.SyncTime{Dir: dir.ID, Mount: mount, Began: l.began, UnchangedSince: l.unchangedSince})
			}
		}

		if len(times) > 0 && s.e.PutSyncTimes(ctx, times) != nil {
			return // The epoch has ended, or the inode store is failing.
		}
	}
}

// RecallTimes makes the logged times of p and its parent count, unless this leader has its own.
// Times after the start of this epoch are from a clock that was ahead.
func (s *Syncer) RecallTimes(p dfs.Path) {
	for _, p := range []dfs.Path{p, p.Parent()} {
		if !s.listingOf(p).began.IsZero() {
			continue
		}

		if dir, mount := s.loadedDirectory(p); dir != nil {
			if saved, ok := s.m.SyncTimeOf(dir.ID, mount); ok && saved.Began.Before(s.created) {
				probeRecalled.Reached(s.h)
				s.recall(p, listingTime{began: saved.Began, unchangedSince: saved.UnchangedSince})
			}
		}
	}
}

// loadedDirectory returns the directory at p, if it is loaded and its mount keeps times.
func (s *Syncer) loadedDirectory(p dfs.Path) (*inodestore.Inode, *mounttable.Mount) {
	mount, _ := s.m.Mounts().Resolve(p)
	if !s.keepsTimes(mount) {
		return nil, nil
	}
	if n, _, _, _ := s.m.Peek(p); n != nil && n.IsDir() && n.Loaded {
		return n, mount
	}
	return nil, nil
}

func (t *Times) takeUnsaved() []dfs.Path {
	t.mu.Lock()
	defer t.mu.Unlock()
	dirs := slices.Sorted(maps.Keys(t.unsaved))
	clear(t.unsaved)
	return dirs
}

// listingOf returns the last listing of the directory at p, or the zero value.
func (t *Times) listingOf(p dfs.Path) listingTime {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.listings.Get(Target{p, Children}); !l.began.Before(t.movedLocked(p)) {
		return l
	}
	return listingTime{}
}

// isOutdated reports whether a change has been found in the directory at p since began.
func (t *Times) isOutdated(p dfs.Path, began time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return began.Before(t.outdatedLocked(p))
}

func (t *Times) recall(p dfs.Path, l listingTime) {
	t.mu.Lock()
	defer t.mu.Unlock()

	target := Target{p, Children}
	if own := t.listings.Get(target); own.began.IsZero() && !l.began.Before(t.reset) {
		t.listings.Put(target, l)
	}
}
