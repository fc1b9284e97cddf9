package world

import (
	"maps"

	"github.com/forebay/forebay/sim/random"
)

// An enabled buggify point fires once in buggifyOdds calls, on average.
const buggifyOdds = 4

// hookState holds a run's probes, buggify points and limits.
type hookState struct {
	limits  map[string]int
	probes  map[string]int
	enabled map[string]bool // the enabled buggify points
	fired   map[string]int
	streams random.Streams // one for each buggify point
}

// EnableBuggify enables exactly the named buggify points (see host.NewBuggify).
func (w *World) EnableBuggify(paths []string) {
	w.hooks.enabled = map[string]bool{}
	for _, p := range paths {
		w.hooks.enabled[p] = true
	}
}

// HookCounts returns how often each probe was reached and each buggify point fired.
func (w *World) HookCounts() (states, paths map[string]int) {
	return maps.Clone(w.hooks.probes), maps.Clone(w.hooks.fired)
}

// Reached counts a hit of a probe. It is called by host.Probe.
func (n *Node) Reached(state string) {
	if n.w.hooks.probes == nil {
		n.w.hooks.probes = map[string]int{}
	}
	n.w.hooks.probes[state]++
}

// Take reports whether a buggify point fires. It is called by package host, and draws a random
// number only if the point is enabled.
func (n *Node) Take(path string) bool {
	if !n.w.hooks.enabled[path] || !n.w.hooks.streams.OneIn(path, buggifyOdds) {
		return false
	}
	if n.w.hooks.fired == nil {
		n.w.hooks.fired = map[string]int{}
	}
	n.w.hooks.fired[path]++
	return true
}

// ShrinkLimits sets the values of the named limits (see host.NewLimit). Call it before any node
// starts.
func (w *World) ShrinkLimits(values map[string]int) { w.hooks.limits = values }

// ShrunkLimit returns the value of a limit, or 0 for its default. It is called by host.Limit.
func (n *Node) ShrunkLimit(name string) int { return n.w.hooks.limits[name] }
