package understore

import (
	"iter"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// Overlap returns a path in the tree at a and one in the tree at b that share files in an under
// store, or two empty paths. Trees can overlap because a store, or a directory in it, can be
// mounted more than once. The last argument maps a mount to its store's location, and is Address or
// AddressWithoutEndpoint.
func Overlap(mounts *mounttable.Table, a, b dfs.Path, where func(*mounttable.Mount) string) (inA, inB dfs.Path) {
	for at, from := range treeAddresses(mounts, a, where) {
		for other, to := range treeAddresses(mounts, b, where) {
			if from == to || strings.HasPrefix(from, to+"/") || strings.HasPrefix(to, from+"/") {
				return at, other
			}
		}
	}
	return "", ""
}

// Address returns the canonical location of a mount's under store.
func Address(m *mounttable.Mount) string { return ufs.Location(m.URI, m.Options) }

// AddressWithoutEndpoint is like Address, but omits the endpoint. Different endpoints can lead to
// the same server, so mounts that are equal by this function may be the same store.
func AddressWithoutEndpoint(m *mounttable.Mount) string { return ufs.Location(m.URI, nil) }

// treeAddresses yields the under-store address of p and of each mount point below it.
func treeAddresses(
	mounts *mounttable.Table, p dfs.Path, where func(*mounttable.Mount) string,
) iter.Seq2[dfs.Path, string] {
	return func(yield func(dfs.Path, string) bool) {
		if m, rel := mounts.Resolve(p); m != nil && !yield(p, strings.TrimSuffix(where(m)+"/"+rel, "/")) {
			return
		}
		for _, m := range mounts.Below(p) {
			if !yield(m.Path, where(m)) {
				return
			}
		}
	}
}
