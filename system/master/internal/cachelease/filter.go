package cachelease

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// A name filter is a Bloom filter of a directory's names. It lets a client conclude locally that a
// name does not exist, which compilers and interpreters test constantly.
//
// The lease table keeps a copy of each client's filter. Creating or changing a name that matches
// that copy needs no invalidation, because the client looks up matching names at the leader anyway.
// A change to any other name invalidates the filter. To avoid invalidating its own filter, a client
// that creates a name first adds the name to its own copy, and then has the leader add it to the
// table's copy (see AddName). Every name in the table's copy is therefore also in the client's.

// Limits on name filters.
const (
	maxFiltersPerStream = 64      // beyond this, a stream's oldest filter is invalidated
	maxFilters          = 1 << 14 // in total, which is 64 MiB; beyond this, none are granted
)

// filter is the name filter of one directory for one stream.
type filter struct {
	id     uint64 // chosen at random by the client
	stream *Stream
	dir    dfs.InodeID
	names  dfs.NameFilter
}

// filterDentry returns the pseudo-dentry under which the invalidation of a directory's filter is
// tracked.
func filterDentry(dir dfs.InodeID) Dentry { return Dentry{Parent: dir} }

// GrantNames grants a lease on the name filter of dir, and reports whether it did. The caller must
// hold the state machine's lock, and must have granted a lease on dir itself.
func (t *Table) GrantNames(streamID, id uint64, dir dfs.InodeID, names *dfs.NameFilter) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	w := t.streams[streamID]
	if w == nil || w.closed || w.flush != 0 || t.filters[id] != nil { // A known ID means a duplicate request.
		return false
	}
	if len(w.filters) >= maxFiltersPerStream {
		t.invalidateFilterLocked(w.filters[0])
	}
	if !w.mayAddLocked(1, t.filtersByUser, len(t.filters), maxFilters) || w.flush != 0 {
		return false
	}

	f := &filter{id: id, stream: w, dir: dir, names: *names}
	t.filters[id], t.filtered[dir], w.filters = f, append(t.filtered[dir], f), append(w.filters, f)
	t.filtersByUser.Add(f.stream.user, 1)
	t.busy.Add(1)
	return true
}

// AddName adds a name that a client is about to create to the table's copy of that client's name
// filter, so that the creation does not invalidate the filter. Call it before evaluating the
// mutation that creates the name.
func (t *Table) AddName(id uint64, name dfs.NameHash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.filters[id]; f != nil {
		f.names.Add(name)
	}
}

// invalidateFiltersLocked invalidates the filters that lack the name of a changed dentry.
func (t *Table) invalidateFiltersLocked(at Dentry) {
	all := t.filtered[at.Parent]
	if len(all) == 0 {
		return
	}
	name := dfs.HashName(at.Name)
	for _, f := range slices.Clone(all) {
		if !f.names.MayHave(name) {
			t.invalidateFilterLocked(f)
		}
	}
}

// invalidateFilterLocked invalidates a name filter. Replies to changes in the filter's directory
// wait until the client acknowledges the invalidation.
func (t *Table) invalidateFilterLocked(f *filter) {
	t.dropFilterLocked(f)
	t.count.Invalidations.Add(1)
	w := f.stream
	if w.hasSpaceLocked() {
		w.out.Filters = append(w.out.Filters, f.id)
	}
	if w.leases > 0 {
		t.blockLocked(w.invalidationLocked(), []Change{{Dentry: filterDentry(f.dir)}})
	}
}

func (t *Table) dropFilterLocked(f *filter) {
	it := func(o *filter) bool { return o == f }
	delete(t.filters, f.id)
	f.stream.filters = slices.DeleteFunc(f.stream.filters, it)
	t.filtered[f.dir] = slices.DeleteFunc(t.filtered[f.dir], it)
	if len(t.filtered[f.dir]) == 0 {
		delete(t.filtered, f.dir)
	}
	t.filtersByUser.Add(f.stream.user, -1)
	t.busy.Add(-1)
}
