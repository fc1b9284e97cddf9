package promise

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// This file promises that a directory has no names but those of a filter. Programs look for many that are not there: each file before they make it, each header and
// module in all the places where it may lie.
//
// The client and the table each have the filter. A change at a name that the table's has breaks nothing, since the client asks for that one anyway; any other
// one breaks the promise. Names that the client makes itself it adds to its own filter first, and the mutation that makes one adds it to the table's.
//
// INV-5: each name that the table's filter has, the client's has.

// Bounds of filters.
const (
	maxFiltersOfWatch = 64      // beyond, its oldest is broken
	maxFilters        = 1 << 14 // beyond, no more are given: 64 MiB
)

// filter is one directory's, of one watch.
type filter struct {
	id    uint64 // the client has chosen it, by lot
	watch *Watch
	dir   dfs.InodeID
	names dfs.NameFilter
}

// below is the place that a recall of a directory's filter stands for. No inode lies there.
func below(dir dfs.InodeID) Place { return Place{Parent: dir} }

// PromiseNames promises a watch that dir has no other names, and tells whether it did. It is called as Promise is, and after that of the way to dir.
func (t *Table) PromiseNames(watch, id uint64, dir dfs.InodeID, names *dfs.NameFilter) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	w := t.watches[watch]
	if w == nil || w.closed || w.flush != 0 || t.filters[id] != nil { // of a question that came twice: the client takes another id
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

// Foretell notes that a client has added a name to its filter. It is called before the mutation that makes the name is evaluated.
func (t *Table) Foretell(id uint64, name dfs.NameHash) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.filters[id]; f != nil {
		f.names.Add(name)
	}
}

// namedLocked breaks the filters that do not have the name of a place that has changed.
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

// breakLocked ends a filter. Until its client has heard of that, it holds up each change in the directory.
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
