package host_test

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// probingHost records probes and controls buggify points.
type probingHost struct {
	host.Host
	reached []string
	take    bool
}

func (s *probingHost) Reached(state string)  { s.reached = append(s.reached, state) }
func (s *probingHost) Take(path string) bool { return s.take && path == "test path" }

// TestProbesAndBuggify checks that probes and buggify points are listed, and have an effect only on
// a simulated host.
func TestProbesAndBuggify(t *testing.T) { testenv.Virtual(t, testProbesAndBuggify) }

func testProbesAndBuggify(t *testing.T) {
	state := host.NewProbe("test state")
	path := host.NewBuggify("test path")
	if !slices.Contains(host.Probes(), "test state") || !slices.Contains(host.BuggifyPoints(), "test path") ||
		!slices.IsSorted(host.BuggifyPoints()) {
		t.Errorf("declared %v, %v", host.Probes(), host.BuggifyPoints())
	}

	real := host.NewReal()
	state.Reached(real)
	if path.Taken(real) || path.Bound(real, 100, 1) != 100 {
		t.Error("the real host took a buggify point")
	}

	s := &probingHost{Host: real}
	state.Reached(s)
	if len(s.reached) != 1 || path.Taken(s) || path.Bound(s, 100, 1) != 100 {
		t.Errorf("%+v", s)
	}

	s.take = true
	if !path.Taken(s) || path.Bound(s, 100, 1) != 1 {
		t.Error("the buggify point was not taken")
	}
}
