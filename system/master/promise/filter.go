package promise

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// A name filter is a Bloom filter of a directory's names. It lets a client conclude locally that a
// name does not exist, which compilers and interpreters test constantly.
//
// The table keeps a copy of each filter. A change to a name in that copy needs no invalidation,
// because the client asks the leader about such names anyway. A change to any other name
// invalidates the filter. Before a client creates a name, it adds the name to its own copy and
// sends a hint for the table's. Every name in the table's copy is therefore in the client's.

// Limits on name filters.
const (
	maxFiltersOfWatch = 64      // beyond this, a stream's oldest filter is invalidated
	maxFilters        = 1 << 14 // in total, which is 64 MiB; beyond this, none are granted
)

// filter is the name filter of one directory for one stream.
type filter struct {
	id    uint64 // chosen at random by the client
	watch *Watch
	dir   dfs.InodeID
	names dfs.NameFilter
}

// filterDentry returns the pseudo-dentry under which the invalidation of a directory's filter is
// tracked.
func below(dir dfs.InodeID) Place { return Place{Parent: dir} }

// GrantNames grants a lease on the name filter of dir, and reports whether it did. Call it like
// Grant, after granting a lease on dir itself.
func (t *Table) PromiseNames(watch, id uint64, dir dfs.InodeID, names *dfs.NameFilter) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.watches[watch]
	if w == nil || w.closed || w.flush != 0 || t.filters[id] != nil { // A known ID means a duplicate request.
		return false
	}
	if len(w.filters) >= maxFiltersOfWatch {
		t.breakLocked(w.filters[0])
	}
	if len(t.filters) >= maxFilters || w.flush != 0 {
		return false
	}
	f := &filter{id: id, watch: w, dir: dir, names: *names}
	t.filters[id], t.filtered[dir], w.filters = f, append(t.filtered[dir], f), append(w.filters, f)
	t.busy.Add(1)
	return true
}

// AddName adds a client's hint to the table's copy of a filter. Call it before evaluating the
// mutation that creates the name.
func (t *Table) Foretell(id uint64, name dfs.NameHash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.filters[id]; f != nil {
		f.names.Add(name)
	}
}

// invalidateFiltersLocked invalidates the filters that lack the name of a changed dentry.
func (t *Table) namedLocked(at Place) {
	all := t.filtered[at.Parent]
	if len(all) == 0 {
		return
	}
	name := dfs.HashName(at.Name)
	for _, f := range slices.Clone(all) {
		if !f.names.MayHave(name) {
			t.breakLocked(f)
		}
	}
}

// invalidateFilterLocked invalidates a filter. Changes in its directory wait until the client
// acknowledges that.
func (t *Table) breakLocked(f *filter) {
	t.dropFilterLocked(f)
	t.count.Broken.Add(1)
	w := f.watch
	if w.hasRoomLocked() {
		w.out.Filters = append(w.out.Filters, f.id)
	}
	if w.leases > 0 {
		t.standLocked(w.recallLocked(), []Change{{Place: below(f.dir)}})
	}
}

func (t *Table) dropFilterLocked(f *filter) {
	it := func(o *filter) bool { return o == f }
	delete(t.filters, f.id)
	f.watch.filters = slices.DeleteFunc(f.watch.filters, it)
	if t.filtered[f.dir] = slices.DeleteFunc(t.filtered[f.dir], it); len(t.filtered[f.dir]) == 0 {
		delete(t.filtered, f.dir)
	}
	t.busy.Add(-1)
}
