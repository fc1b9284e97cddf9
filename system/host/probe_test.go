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
	if path.Taken(real) {
		t.Error("the real host took a buggify point")
	}

	s := &probingHost{Host: real}
	state.Reached(s)
	if len(s.reached) != 1 || path.Taken(s) {
		t.Errorf("%+v", s)
	}

	s.take = true
	if !path.Taken(s) {
		t.Error("the buggify point was not taken")
	}
}

// shrinkingHost shrinks one limit.
type shrinkingHost struct{ host.Host }

func (shrinkingHost) ShrunkLimit(name string) int { return map[string]int{"test.shrunk": 3}[name] }

// TestLimits checks that a limit has its default unless a simulated host shrinks it.
func TestLimits(t *testing.T) {
	shrunk := host.NewLimit("test.shrunk", 100, 1)
	other := host.NewLimit("test.other", 100, 1)
	if got := host.Limits(); !slices.Contains(got, shrunk) || !slices.Contains(got, other) {
		t.Errorf("the limits are %v", got)
	}

	got := []int{shrunk.On(nil), shrunk.On(shrinkingHost{}), other.On(shrinkingHost{})}
	if want := []int{100, 3, 100}; !slices.Equal(got, want) {
		t.Errorf("the values are %v, want %v", got, want)
	}
}
