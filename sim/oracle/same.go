package oracle

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// StoreConsistency checks that concurrent mutations are applied in the same order to the namespace
// and to the under store, so that both end up with the same files without a metadata sync.
type Same struct{ Book *Book }

// Check compares the files in the namespace with those in the under store.
func (o Same) Files(known, stored map[dfs.Path]bool) {
	for _, p := range slices.Sorted(maps.Keys(known)) {
		if !stored[p] {
			o.Book.Violation("same", "%s is in the namespace, persisted, and not in the under store", p)
		}
	}
	for _, p := range slices.Sorted(maps.Keys(stored)) {
		if !known[p] {
			o.Book.Violation("same", "%s is in the under store and not in the namespace", p)
		}
	}
}
