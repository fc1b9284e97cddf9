package metasync

import (
	"context"
	"maps"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// target identifies a sync: either a path itself or a directory's children. They are separate
// because a listing does not return the directory's own attributes.
type target struct {
	path     dfs.Path
	children bool
}

// syncShared runs work once for all concurrent callers that sync the same path or listing, and
// gives them the same result. If the caller that runs work is canceled, the others retry. If fresh
// is true, the caller does not accept a sync that was already in progress, because that sync may
// have missed an earlier change.
func (s *Syncer) syncShared(
	ctx context.Context, t target, fresh bool, work func(context.Context, dfs.Path) error,
) error {
	for first := true; ; first = false {
		_, shared, err := s.inFlight.Do(ctx, t, func() (struct{}, error) { return struct{}{}, s.runSync(ctx, t, work) })
		abandoned := dfs.IsKind(err, dfs.Canceled) || dfs.IsKind(err, dfs.DeadlineExceeded)
		if !shared || (!abandoned && !(fresh && first)) {
			return err
		}
	}
}

// runSync runs work within the mount's concurrency limit. On success it records the start time as
// the time of the sync, since changes during the sync may have been missed.
func (s *Syncer) runSync(ctx context.Context, t target, work func(context.Context, dfs.Path) error) error {
	at := s.h.Now()
	slots := s.slotsFor(t.path)
	err := slots.Acquire(ctx, 1)
	if err == nil {
		at = s.h.Now()
		err = work(ctx, t.path)
		slots.Release(1)
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if err == nil {
		s.recordLocked(t, at)
	}
	return err
}

// recordLocked records the time of a sync. At maxSyncTimes entries it forgets all of them, which
// costs one extra sync per path. The caller must hold s.mu.
func (s *Syncer) recordLocked(t target, at time.Time) {
	if len(s.synced) >= maxSyncTimes {
		clear(s.synced)
	}
	s.synced[t] = at
}

// slotsFor returns the semaphore that limits concurrent syncs in the mount that contains p.
func (s *Syncer) slotsFor(p dfs.Path) *host.Semaphore {
	mounts := s.m.Mounts()
	id := dfs.MountID(0)
	if mount, _ := mounts.Resolve(p); mount != nil {
		id = mount.ID
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	if s.slots[id] == nil {
		maps.DeleteFunc(s.slots, func(id dfs.MountID, _ *host.Semaphore) bool { return mounts.ByID(id) == nil })
		s.slots[id] = host.NewSemaphore(s.h, maxConcurrent)
	}
	return s.slots[id]
}
