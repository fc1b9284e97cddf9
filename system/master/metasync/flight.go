package metasync

import (
	"context"
	"maps"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// target is one thing to look at: a path by itself, or a directory's children.
// The two are apart, since listing a directory tells nothing of its own attributes and looking at it nothing of its
// entries.
type target struct {
	path     dfs.Path
	children bool
}

// once lets one of many callers for the same target do the work, and the others share its outcome. A caller whose
// leader gave up (its deadline was shorter) tries for itself. A fresh caller does not share what was under way when it
// came, which may have looked before the change that it must see; the next one serves all that waited.
func (s *Syncer) once(ctx context.Context, t target, fresh bool, work func(context.Context, dfs.Path) error) error {
	for first := true; ; first = false {
		_, shared, err := s.flights.Do(ctx, t, func() (struct{}, error) { return struct{}{}, s.lead(ctx, t, work) })
		abandoned := dfs.IsKind(err, dfs.Canceled) || dfs.IsKind(err, dfs.DeadlineExceeded)
		if !shared || !abandoned && !(fresh && first) {
			return err
		}
	}
}

// lead does the work. What counts as the time of the look is its start: a change that came while it ran may be unseen.
// A failure is not remembered as a look: the next caller asks the store again. The memory of looks is bounded by
// forgetting all of them at once, which costs a look more for each path.
func (s *Syncer) lead(ctx context.Context, t target, work func(context.Context, dfs.Path) error) error {
	at, slots := s.h.Now(), s.slotsFor(t.path)
	err := slots.Acquire(ctx, 1)
	if err == nil {
		at = s.h.Now()
		err = work(ctx, t.path)
		slots.Release(1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.remember(t, at)
	}
	return err
}

// remember records the time of a comparison. The caller holds s.mu.
func (s *Syncer) remember(t target, at time.Time) {
	if len(s.synced) >= maxRememberedN {
		clear(s.synced)
	}
	s.synced[t] = at
}

// slotsFor returns the semaphore that limits concurrent syncs in the mount that contains p.
func (s *Syncer) slotsFor(p dfs.Path) *host.Semaphore {
	mounts, id := s.m.Mounts(), dfs.MountID(0)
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
