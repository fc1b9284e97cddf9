// Package random derives the random streams of a simulation from its seed.
//
// Each thing that makes random choices, such as a node, a kind of operation or a kind of fault, has
// a name and draws only from the stream of that name. Adding or removing one therefore leaves the
// draws of the others unchanged. Renaming one changes its own draws.
package random

import "math/rand/v2"

// New returns the stream with the given name, from its start.
func New(seed uint64, name string) *rand.Rand {
	h := uint64(14695981039346656037) // FNV-1a
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * 1099511628211
	}
	return rand.New(rand.NewPCG(seed, h))
}

// Streams holds the streams of one seed, and creates each when it is first used. It is not safe for
// concurrent use.
type Streams struct {
	Seed   uint64
	byName map[string]*rand.Rand
}

// Of returns the stream with the given name. It continues after the draws of earlier callers.
func (s *Streams) Of(name string) *rand.Rand {
	if s.byName == nil {
		s.byName = map[string]*rand.Rand{}
	}
	if s.byName[name] == nil {
		s.byName[name] = New(s.Seed, name)
	}
	return s.byName[name]
}

// OneIn reports true for one call in n on average, drawing from the stream with the given name.
func (s *Streams) OneIn(name string, n int) bool { return s.Of(name).IntN(n) == 0 }

// Pick returns a random element of choices, for the choice with the given name. An element that is
// listed twice is twice as likely. Each element draws from its own stream and the highest draw
// wins, so a new element changes the result only by becoming the result.
func (s *Streams) Pick(name string, choices []string) (picked string) {
	var highest uint64
	for _, choice := range choices {
		if draw := s.Of(name + ": " + choice).Uint64(); draw >= highest {
			picked, highest = choice, draw
		}
	}
	return picked
}
