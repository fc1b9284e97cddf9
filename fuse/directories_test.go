package fuse

import (
	"os"
	"path/filepath"
	"testing"
)

// TestLongListing: a listing makes no nodes beyond its bound, and the files behind it are all there, also beside those that are pushed.
func TestLongListing(t *testing.T) {
	const files, told = 40, 10
	c := cluster(t)
	want := manyFiles(t, c, files)
	for _, profile := range []Profile{General, Dataset} {
		m := mounted(t, c, Options{Root: "/set", Profile: profile, told: told})
		entries, err := os.ReadDir(m.point)
		ok(t, err)
		nodes := 0
		m.f.tree.after(rootNode, 2*files, func(*node) bool { nodes++; return true })
		if len(entries) != files || nodes != told {
			t.Fatalf("%s: %d entries have made %d nodes, want %d and %d", profile, len(entries), nodes, files, told)
		}
		for i, e := range entries {
			holds(t, filepath.Join(m.point, e.Name()), string(want[i]))
		}
	}
}
