//go:build e2e

package synthetic

import (
	"testing"
)

// TestNamesAscend checks that no number in a name outgrows its width, even in the largest
// directories.
func TestNamesAscend(t *testing.T) {
	var check func(d *directory)
	check = func(d *directory) {
		if d.level == levelLeaf {
			if first, last := d.file(0).Name, d.file(d.files-1).Name; len(first) != len(last) {
				t.Fatalf("the first file is %s, and the last %s", first, last)
			}
			return
		}

		children := d.split()
		for i, c := range children {
			if i > 0 && c.key <= children[i-1].key {
				t.Fatalf("%s follows %s", c.key, children[i-1].key)
			}
			check(c)
		}
	}

	for _, spec := range []string{"20000000", "50000000", "100000000", "1000000000", "10000000000/flat"} {
		s, _ := Open(spec)
		check(s.root)
	}
}
