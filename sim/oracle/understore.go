package oracle

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Foreign checks that Forebay never changes, replaces or removes an entry that another program put
// into the under store, unless a client explicitly requests it.
type Foreign struct {
	Log     *Log
	entries []*ForeignEntry
}

// ForeignEntry is a file or symbolic link that another program created.
type ForeignEntry struct {
	Paths   []dfs.Path // the entry must exist at one of these paths
	Content Content
	Symlink string // the target, if it is a link
	Request string // the conflicting client request, for violation messages

	protected bool
}

// Protect records that an entry is in the under store and that no client will request a change to
// it.
func (o *Foreign) Protect(e *ForeignEntry) {
	e.protected = true
	o.entries = append(o.entries, e)
}

// Check reports a violation if a protected entry is no longer intact at any of its paths. Each
// entry is reported at most once.
func (o *Foreign) Check(e *ForeignEntry, intact func(dfs.Path, *ForeignEntry) bool) {
	if !e.protected {
		return
	}

	for _, p := range e.Paths {
		if intact(p, e) {
			return
		}
	}

	e.protected = false
	o.Log.Report("foreign", "another program's entry %s was changed, replaced or removed after %s",
		e.Paths[0], e.Request)
}

// CheckAll calls Check for every protected entry.
func (o *Foreign) CheckAll(intact func(dfs.Path, *ForeignEntry) bool) {
	for _, e := range o.entries {
		o.Check(e, intact)
	}
}

// StoreConsistency checks that concurrent mutations are applied in the same order to the namespace
// and to the under store, so that both end up with the same files without a metadata sync.
type StoreConsistency struct{ Log *Log }

// Check compares the files in the namespace with those in the under store.
func (o StoreConsistency) Check(known, stored map[dfs.Path]bool) {
	for _, p := range slices.Sorted(maps.Keys(known)) {
		if !stored[p] {
			o.Log.Report("store-consistency", "%s is in the namespace, persisted, and not in the under store", p)
		}
	}
	for _, p := range slices.Sorted(maps.Keys(stored)) {
		if !known[p] {
			o.Log.Report("store-consistency", "%s is in the under store and not in the namespace", p)
		}
	}
}
