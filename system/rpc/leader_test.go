package rpc

import (
	"strings"
	"testing"
)

// TestLeaderFinder checks that the finder follows hints, otherwise visits every master in turn, and
// learns a bounded number of addresses.
func TestLeaderFinder(t *testing.T) {
	f := NewLeaderFinder([]string{"a", "b", "c"})
	for i, s := range []struct{ failed, hint, want string }{
		{"a", "", "b"},
		{"a", "", "b"}, // A second caller saw the same failure.
		{"b", "a", "a"},
		{"a", "a", "c"}, // A master that names itself is ignored, and the search continues after b.
		{"c", "new", "new"},
		{"new", "", "a"},
		{"a", "b", "b"},
		{"b", "", "c"}, // b is not tried twice in a row.
	} {
		f.Failed(s.failed, s.hint)
		if f.Leader() != s.want {
			t.Fatalf("step %d: the leader is %s, want %s", i, f.Leader(), s.want)
		}
	}

	for i := range 100 {
		f.Failed(f.Leader(), strings.Repeat("x", i+1))
	}

	if addresses, _ := f.Masters(); len(addresses) != 3+maxHintedMasters {
		t.Errorf("%d masters are known, want %d", len(addresses), 3+maxHintedMasters)
	}
}
