package metadata

import (
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/proto"
)

// TestParallel checks the number of calls and their sum, and that each caller stops at its first
// error, which is returned.
func TestParallel(t *testing.T) {
	for _, tt := range []struct{ callers, n int }{{1, 0}, {1, 5}, {3, 2}, {8, 1000}} {
		calls := atomic.Int64{}
		done, err := parallel(tt.callers, tt.n, func() (int, error) { calls.Add(1); return 64, nil })
		if err != nil || calls.Load() != int64(tt.n) || done != int64(64*tt.n) {
			t.Errorf("%+v: %d calls did %d, %v", tt, calls.Load(), done, err)
		}
	}
	broken := errors.New("broken")
	calls := atomic.Int64{}
	if _, err := parallel(4, 1000, func() (int, error) {
		calls.Add(1)
		return 0, broken
	}); !errors.Is(err, broken) || calls.Load() > 4 {
		t.Errorf("%d calls by 4 callers that all fail: %v", calls.Load(), err)
	}
	calls.Store(0)
	if _, err := parallel(2, 100, func() (int, error) {
		if calls.Add(1) == 1 {
			return 0, broken
		}
		return 1, nil
	}); !errors.Is(err, broken) {
		t.Errorf("one error among successes was dropped: %v", err)
	}
}

// TestShapeWithoutEntries checks that the average entry size is computed without dividing by zero
// when no entries were proposed.
func TestShapeWithoutEntries(t *testing.T) {
	for _, p := range []proposed{{}, {entries: 7, bytes: 900}} {
		if s := p.since(p, 10); s.operations != 10 || s.bytes != 0 || s.single().bytes != 0 {
			t.Errorf("%+v: %+v", p, s)
		}
	}
}

// TestMembers checks that members are voters with distinct names and ports.
func TestMembers(t *testing.T) {
	for _, n := range quorumSizes {
		members, err := loopback(n)
		if err != nil || len(members) != n {
			t.Fatalf("%d members: %v, %v", n, members, err)
		}
		var seen []string
		for _, m := range members {
			if !m.Voter || !strings.HasPrefix(m.Address, "127.0.0.1:") || slices.Contains(seen, m.ID) ||
				slices.Contains(seen, m.Address) {
				t.Errorf("%+v among %v", m, members)
			}
			seen = append(seen, m.ID, m.Address)
		}
	}
}

// TestPathsOfCallers checks that callers start at different paths and each covers most of them.
func TestPathsOfCallers(t *testing.T) {
	n := &network{}
	for i := range 1000 {
		n.paths = append(n.paths, strings.Repeat("x", i+1))
	}
	for caller := range callers {
		seen := map[string]bool{}
		for i := range 1000 {
			seen[n.path(caller, i)] = true
		}
		if len(seen) < 900 {
			t.Errorf("caller %d covers %d of 1000 paths", caller, len(seen))
		}
		if caller > 0 && n.path(caller, 0) == n.path(caller-1, 0) {
			t.Errorf("callers %d and %d start at the same path", caller-1, caller)
		}
	}
}

// TestCheck checks that only a status for the requested path is accepted.
func TestCheck(t *testing.T) {
	for _, tt := range []struct {
		res  *proto.Result
		good bool
	}{
		{&proto.Result{Status: &proto.FileStatus{Path: "/a"}}, true},
		{&proto.Result{Status: &proto.FileStatus{Path: "/b"}}, false},
		{&proto.Result{Status: &proto.FileStatus{}}, false}, {&proto.Result{}, false},
		{&proto.Result{Error: &proto.Error{Path: "/a"}}, false},
	} {
		if err := check(tt.res, "/a"); (err == nil) != tt.good {
			t.Errorf("%v: %v", tt.res, err)
		}
	}
}
