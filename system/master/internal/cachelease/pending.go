package cachelease

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// invalidation tracks what one operation has sent to clients. It is pending until each of them has
// acknowledged that, or has lost its stream's lease.
type invalidation struct {
	streams  int // that have done neither
	dentries []Dentry
	trees    map[Dentry]bool // the dentries that are directories
	all      bool            // it invalidates whole caches
	settled  host.Event
	ended    time.Time // when it was settled
	lost     bool      // the epoch ended before the acknowledgments; written before settled is set
}

// Invalidating reports whether replies may have to wait for invalidations. It takes no lock.
func (t *Table) Invalidating() bool { return t.waits.Load() != 0 }

// InvalidatingTrees reports whether Invalidate needs the ancestors of the changed dentries.
func (t *Table) InvalidatingTrees() bool { return t.trees.Load() != 0 }

// inheritLocked makes the changes of an operation wait for the pending invalidations of the state
// on which they build.
func (t *Table) inheritLocked(changes []Change) {
	if len(t.pending) == 0 {
		return
	}

	var earlier []*invalidation
	add := func(r *invalidation) {
		if !slices.Contains(earlier, r) {
			earlier = append(earlier, r)
		}
	}

	for _, c := range changes {
		if c.Kind == DirectoryTimes {
			continue
		}

		for _, r := range t.blocked[c.Dentry] {
			if c.Kind != Ancestor || r.trees[c.Dentry] {
				add(r)
			}
		}
		for _, r := range t.blocked[anyEntry(c.Parent)] {
			if c.Kind != Ancestor {
				add(r)
			}
		}
	}

	for _, r := range earlier {
		t.blockLocked(r, changes)
	}
}

// blockLocked makes replies that reveal any of the changed dentries wait for the invalidation r.
func (t *Table) blockLocked(r *invalidation, changes []Change) {
	for _, c := range changes {
		if c.Kind != Ancestor && c.Kind != DirectoryTimes && !t.blocksLocked(r, c.Dentry) {
			t.blocked[c.Dentry] = append(t.blocked[c.Dentry], r)
			r.dentries = append(r.dentries, c.Dentry)
		}

		if c.Dir && !r.trees[c.Dentry] {
			if r.trees == nil {
				r.trees = map[Dentry]bool{}
			}
			r.trees[c.Dentry] = true
			t.trees.Add(1)
		}
	}
}

// blocksLocked reports whether replies that reveal a dentry must wait for the invalidation r. Both
// r.dentries and t.blocked record this, so it searches the shorter list.
func (t *Table) blocksLocked(r *invalidation, at Dentry) bool {
	if len(r.dentries) < len(t.blocked[at]) {
		return slices.Contains(r.dentries, at)
	}
	return slices.Contains(t.blocked[at], r)
}

// acknowledgeLocked records that r no longer waits for one of its streams. After the last, it wakes
// the replies that wait for r.
func (t *Table) acknowledgeLocked(r *invalidation) {
	r.streams--
	if r.streams > 0 {
		return
	}

	for _, at := range r.dentries {
		left := slices.DeleteFunc(t.blocked[at], func(o *invalidation) bool { return o == r })
		t.blocked[at] = left
		if len(left) == 0 {
			delete(t.blocked, at)
		}
	}

	t.pending = slices.DeleteFunc(t.pending, func(o *invalidation) bool { return o == r })
	t.waits.Add(-1)
	t.trees.Add(-int64(len(r.trees)))
	r.ended = t.h.Now()
	r.settled.Set()
}

// Invalidations is a set of pending invalidations that a reply must wait for.
type Invalidations struct {
	pending []*invalidation
	ended   bool
}

// Wait blocks until all invalidations are complete, which takes at most one lease, or until ctx
// ends. It returns NotLeader if the epoch has ended.
func (r Invalidations) Wait(ctx context.Context) error {
	for _, one := range r.pending {
		if err := one.settled.Wait(ctx); err != nil {
			return err
		}
		r.ended = r.ended || one.lost
	}
	if r.ended {
		return errEnded
	}
	return nil
}

var errEnded = dfs.Errorf(dfs.NotLeader, "callback", "", "this master is no longer the leader: retry at the leader")

// At returns the pending invalidations of the given dentries. If the argument below is not 0, it is
// the ID of a directory, and At also returns the pending invalidations of all entries in that
// directory.
func (t *Table) At(dentries []Dentry, below dfs.InodeID) Invalidations {
	return t.find(func(r *invalidation) bool {
		return r.all || slices.ContainsFunc(dentries, func(at Dentry) bool { return t.blocksLocked(r, at) }) ||
			(below != 0 && slices.ContainsFunc(r.dentries, func(at Dentry) bool { return at.Parent == below }))
	})
}

// All returns all pending invalidations.
func (t *Table) All() Invalidations { return t.find(func(*invalidation) bool { return true }) }

// find returns the pending invalidations that wanted selects.
func (t *Table) find(wanted func(*invalidation) bool) (found Invalidations) {
	t.mu.Lock()
	defer t.mu.Unlock()

	found.ended = t.ended
	for _, r := range t.pending {
		if wanted(r) {
			found.pending = append(found.pending, r)
		}
	}

	if len(found.pending) > 0 {
		t.count.Waits.Add(1)
	}
	return found
}
