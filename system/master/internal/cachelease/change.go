package cachelease

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

var (
	probeRecall       = host.NewProbe("a busy directory's leases are recalled")
	buggifyEarlyBurst = host.NewBuggify("a directory counts as busy after one change")
)

// Dentry identifies a directory entry. The zero value is the root.
type Dentry struct {
	Parent dfs.InodeID
	Name   string
}

// anyEntry returns the pseudo-dentry under which a recall of dir is pending.
func anyEntry(dir dfs.InodeID) Dentry { return Dentry{Parent: dir} }

// Change is a dentry that an operation has changed.
type Change struct {
	Dentry
	Kind ChangeKind
	// Dir means that the dentry is now a directory, so changes below it must wait for this
	// invalidation too.
	Dir bool
}

// ChangeKind says what a Change can affect.
type ChangeKind uint8

// The kinds of change. Updated is always correct, and the others invalidate less.
const (
	Updated ChangeKind = iota // the entry, and everything below it
	Created                   // a name that did not exist
	Loaded                    // like Created, for a persisted entry, which is unlikely to change again soon
	// DirectoryStatus affects neither a directory's descendants nor the access to them.
	DirectoryStatus
	// DirectoryTimes affects only a directory's times. Reads do not wait for its invalidation.
	DirectoryTimes
	// Ancestor marks an unchanged ancestor of a changed dentry. Callers need to pass ancestors only
	// while Table.InvalidatingTrees returns true.
	Ancestor
)

// Recall ends all leases on the entries of a directory. Reads in it wait until the clients know.
func (t *Table) Recall(dir dfs.InodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if d := t.directories[dir]; d != nil && !t.ended {
		s := sender{t: t}
		s.recall(d, coversEntries)
	}
}

// Invalidate starts the invalidations for the changes of one operation. Call it while applying the
// changes, before they can be read.
//
// Reading any one of the changed dentries reveals that the whole operation happened, so a read of
// any of them waits for all of the operation's invalidations. Such a read also waits for the
// pending invalidations of earlier changes to those dentries, as when a file is written and then
// renamed.
func (t *Table) Invalidate(changes []Change) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ended {
		return
	}

	t.inheritLocked(changes)
	s := sender{t: t}
	for _, c := range changes {
		s.send(c)
	}

	if s.pending != nil {
		t.blockLocked(s.pending, changes)
	}
}

// InvalidateAll invalidates every client's whole cache.
func (t *Table) InvalidateAll() {
	t.mu.Lock()
	defer t.mu.Unlock()

	if t.ended {
		return
	}

	s := sender{t: t}
	for _, w := range t.inOrderLocked() {
		w.flushLocked()
		s.await(w)
	}

	if s.pending != nil {
		s.pending.all = true
	}
}

// sender sends the invalidations of one operation. The table's lock is held.
type sender struct {
	t       *Table
	pending *invalidation // nil until there is a client to wait for
}

func (s *sender) send(c Change) {
	parent := s.t.directories[c.Parent]
	if parent == nil || c.Kind == Ancestor {
		return
	}

	switch child := parent.children[c.Name]; {
	case c.Kind == DirectoryStatus:
		s.invalidateStatus(child, coversStatus)
	case c.Kind == DirectoryTimes:
		s.invalidateStatus(child, coversTimes)
	default:
		s.invalidateEntry(parent, c)
		if child != nil {
			s.invalidateTree(child)
		}
	}
}

// invalidateStatus invalidates the status of d, which may be nil, where the lease covers what has
// changed.
func (s *sender) invalidateStatus(d *directory, changed coverage) {
	for i := 0; d != nil && i < len(d.holders); i++ {
		if h := &d.holders[i]; h.covers&changed != 0 {
			// No reply waits for an invalidation of times, so the next change of the status must
			// still reach this holder.
			h.covers &^= changed | coversTimes
			s.add(h.stream, &h.stream.out.Paths, d.path)
		}
	}
}

// invalidateEntry invalidates a changed entry of d, or recalls the leases if d is busy.
func (s *sender) invalidateEntry(d *directory, c Change) {
	if len(d.holders) == 0 {
		return
	}

	a := s.t.activityLocked(d.id)
	s.t.activities.Put(d.id, a)
	path := d.path.Join(c.Name)
	readers, recent := a.recent.remove(c.Name)
	if c.Kind != Loaded {
		a.recent.add(c.Name)
	}

	if recent {
		for _, w := range readers {
			if _, held := w.held[d]; held {
				s.add(w, &w.out.Paths, path)
			}
		}
		return
	}

	b, changed := &a.creates, coversAbsence
	if c.Kind == Updated {
		b, changed = &a.updates, coversEntries
	}

	b.add()
	b.busy = b.busy || buggifyEarlyBurst.Taken(s.t.h)
	if b.busy {
		s.recall(d, changed)
		return
	}

	for _, h := range d.holders {
		if h.covers&changed != 0 {
			s.add(h.stream, &h.stream.out.Paths, path)
		}
	}
	b.awaited = s.pending
}

// recall ends the leases on the entries of d, or only on their absence. Later changes in d then
// send nothing, so they must wait for the recall instead.
func (s *sender) recall(d *directory, recalled coverage) {
	sent := false
	for i := range d.holders {
		h := &d.holders[i]
		if h.covers&recalled == 0 {
			continue
		}

		list := &h.stream.out.RecalledAbsence
		if recalled == coversEntries {
			list = &h.stream.out.Recalled
		}

		h.covers &^= recalled | coversAbsence
		s.add(h.stream, list, d.path)
		sent = true
	}

	if sent {
		s.t.count.Recalls.Add(1)
		probeRecall.Reached(s.t.h)
	}
	if sent && s.pending != nil {
		s.t.blockLocked(s.pending, []Change{{Dentry: anyEntry(d.id)}})
	}
}

// invalidateTree ends all leases at and below top.
func (s *sender) invalidateTree(top *directory) {
	var streams []*Stream
	for left := []*directory{top}; len(left) > 0; {
		d := left[len(left)-1]
		left = slices.AppendSeq(left[:len(left)-1], maps.Values(d.children))
		for len(d.holders) > 0 {
			w := d.holders[len(d.holders)-1].stream
			streams = append(streams, w)
			s.t.dropLocked(d, w)
		}
	}

	slices.SortFunc(streams, byOpening)
	for _, w := range slices.Compact(streams) {
		s.add(w, &w.out.Trees, top.path)
	}
}

// add adds path to list, which is a field of the stream's next response.
func (s *sender) add(w *Stream, list *[]string, path dfs.Path) {
	s.t.count.Invalidations.Add(1)
	if w.hasSpaceLocked() {
		*list = append(*list, string(path))
	}
	s.await(w)
}

// await makes the operation wait until the stream's next response is acknowledged, unless the
// stream has no lease.
func (s *sender) await(w *Stream) {
	if w.leases == 0 {
		return
	}

	if s.pending == nil {
		s.pending = &invalidation{settled: s.t.h.NewEvent()}
		s.t.pending = append(s.t.pending, s.pending)
		s.t.waits.Add(1)
	}

	if n := len(w.pending); n == 0 || w.pending[n-1].invalidation != s.pending {
		w.pending = append(w.pending, awaitedResponse{w.out.Number, s.pending})
		s.pending.streams++
	}
}
