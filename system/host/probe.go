package host

import "slices"

// Rare states and rare paths, for hosts that look for faults. On a machine both are inert: a State tells nobody, and a Path is
// never taken.
//
// A State is a place in the code that must be come by in some of many simulated runs: where none does, the runs show nothing
// about what follows it (the "sometimes" of FoundationDB and Antithesis). A Path is a choice that is right and seldom made,
// such as a batch that is cut short; a simulated host makes it often, so that a small cluster meets what a large one
// meets. Both are declared once, as variables of a package, and have a name that says what happens.

// Probe is a rare state.
type Probe struct{ name string }

// Buggify is a rare path.
type Buggify struct{ name string }

// tester is a host that looks for faults.
type tester interface {
	Reached(state string)
	Take(path string) bool
}

var probes, buggifyPoints []string

// NewProbe declares a state.
func NewProbe(name string) Probe { probes = append(probes, name); return Probe{name} }

// NewBuggify declares a path.
func NewBuggify(name string) Buggify {
	buggifyPoints = append(buggifyPoints, name)
	return Buggify{name}
}

// Probes lists what was declared, sorted.
func Probes() []string { return slices.Sorted(slices.Values(probes)) }

// BuggifyPoints lists what was declared, sorted.
func BuggifyPoints() []string { return slices.Sorted(slices.Values(buggifyPoints)) }

// Reached says that the state is there.
func (s Probe) Reached(h Host) {
	if r, ok := h.(tester); ok {
		r.Reached(s.name)
	}
}

// Taken tells whether to go this way now.
func (p Buggify) Taken(h Host) bool {
	r, ok := h.(tester)
	return ok && r.Take(p.name)
}

// Bound is usual, or small when the path is taken.
func (p Buggify) Bound(h Host, usual, small int) int {
	if p.Taken(h) {
		return small
	}
	return usual
}
