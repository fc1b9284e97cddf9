package metasync

import (
	"context"
	"maps"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// syncKey identifies the calls that can share a sync.
type syncKey struct {
	Target
	confirmOnly bool // see Confirm, which checks less than Path
	part        Part // for SyncPart
	partial     bool
}

// syncShared is like share, for a sync of all of its target. On success it records the start time
// as the time of the sync, since changes during the sync may have been missed.
func (s *Syncer) syncShared(
	ctx context.Context, t syncKey, mustBeginNow bool, work func(context.Context, dfs.Path) error,
) error {
	_, err := s.share(ctx, t, mustBeginNow, func() (string, error) {
		began := s.h.Now()
		if err := work(ctx, t.Path); err != nil {
			return "", err
		}

		s.MarkSynced(t.Target, began)
		return "", nil
	})
	return err
}

// share runs work once for all concurrent callers with the same key, within the mount's concurrency
// limit, and gives them the same result. If the caller that runs work is canceled, the others
// retry. If mustBeginNow is true, the caller does not accept a sync that was already in progress,
// because that sync may have missed an earlier change.
func (s *Syncer) share(ctx context.Context, t syncKey, mustBeginNow bool, work func() (string, error)) (string, error) {
	limited := func() (string, error) {
		slots := s.slotsFor(t.Path)
		if err := slots.Acquire(ctx, 1); err != nil {
			return "", err
		}
		defer slots.Release(1)
		return work()
	}

	for first := true; ; first = false {
		result, shared, err := s.inFlight.Do(ctx, t, limited)
		abandoned := dfs.IsKind(err, dfs.Canceled) || dfs.IsKind(err, dfs.DeadlineExceeded)
		if !shared || (!abandoned && !(mustBeginNow && first)) {
			return result, err
		}
	}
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
