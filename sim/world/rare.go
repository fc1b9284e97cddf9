package world

import "maps"

// An enabled buggify point fires once in buggifyOdds calls, on average.
const pathOdds = 4

// hookState holds a run's probe and buggify state.
type rareRun struct {
	reached map[string]int
	paths   map[string]bool // the enabled buggify points
	taken   map[string]int
}

// EnableBuggify enables exactly the named buggify points (see host.NewBuggify).
func (w *World) TakePaths(paths []string) {
	w.rare.paths = map[string]bool{}
	for _, p := range paths {
		w.rare.paths[p] = true
	}
	w.pathRand = w.stream("rare paths")
}

// HookCounts returns how often each probe was reached and each buggify point fired.
func (w *World) Reached() (states, paths map[string]int) {
	return maps.Clone(w.rare.reached), maps.Clone(w.rare.taken)
}

// Reached counts a hit of a probe. It is called by host.Probe.
func (n *Node) Reached(state string) {
	if n.w.rare.reached == nil {
		n.w.rare.reached = map[string]int{}
	}
	n.w.rare.reached[state]++
}

// Take reports whether a buggify point fires. It is called by package host, and draws a random
// number only if the point is enabled.
func (n *Node) Take(path string) bool {
	if !n.w.rare.paths[path] || n.w.pathRand.IntN(pathOdds) != 0 {
		return false
	}
	if n.w.rare.taken == nil {
		n.w.rare.taken = map[string]int{}
	}
	n.w.rare.taken[path]++
	return true
}
