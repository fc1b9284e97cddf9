package rpc

import (
	"slices"
	"strings"
	"testing"

	pb "github.com/forebay/forebay/system/proto"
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

	if addresses, _ := f.Masters(); len(addresses) != 4 {
		t.Errorf("%d masters are known, want 4", len(addresses))
	}
}

// TestLearn checks that a list of masters replaces the previous one but not the configured
// addresses, and that the leader keeps the address at which it was reached.
func TestLearn(t *testing.T) {
	f := NewLeaderFinder([]string{"alias"})
	for i, s := range []struct {
		via        string
		list, want []string
	}{
		{"alias", []string{"a"}, []string{"alias"}},
		{"alias", []string{"a", "b", "c"}, []string{"alias", "b", "c"}},
		{"b", []string{"b", "d"}, []string{"alias", "b", "d"}},
	} {
		f.Learn(s.via, &pb.MasterList{Version: uint64(i + 1), Addresses: s.list})
		f.Learn(s.via, nil)
		if got, _ := f.Masters(); !slices.Equal(got, s.want) || f.Version() != uint64(i+1) {
			t.Errorf("step %d: the masters are %q in version %d, want %q", i, got, f.Version(), s.want)
		}
	}
}
