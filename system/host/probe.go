package host

import "slices"

// A Probe marks a rare state that some simulation runs must reach, like a "sometimes" assertion in
// FoundationDB or Antithesis. It has no effect on a real host.
type Probe struct{ name string }

// A Buggify point marks a legal but unusual choice, such as failing a fetch. The simulator
// takes it often, so that small clusters exercise the same paths as large ones. A real host never
// takes it.
type Buggify struct{ name string }

// simulated is implemented by hosts that support probes and buggify points.
type simulated interface {
	Reached(state string)
	Take(path string) bool
}

var probes, buggifyPoints []string

// NewProbe registers a probe. Call it only to initialize a package-level variable.
func NewProbe(name string) Probe { probes = append(probes, name); return Probe{name} }

// NewBuggify registers a buggify point. Call it only to initialize a package-level variable.
func NewBuggify(name string) Buggify {
	buggifyPoints = append(buggifyPoints, name)
	return Buggify{name}
}

// Probes returns the sorted names of all probes.
func Probes() []string { return slices.Sorted(slices.Values(probes)) }

// BuggifyPoints returns the sorted names of all buggify points.
func BuggifyPoints() []string { return slices.Sorted(slices.Values(buggifyPoints)) }

// Reached records that the state was reached on h.
func (s Probe) Reached(h Host) {
	if r, ok := h.(simulated); ok {
		r.Reached(s.name)
	}
}

// Taken reports whether the caller should make the unusual choice this time.
func (p Buggify) Taken(h Host) bool {
	r, ok := h.(simulated)
	return ok && r.Take(p.name)
}
