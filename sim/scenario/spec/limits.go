package spec

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/sim/random"
	"github.com/forebay/forebay/system/host"
)

// swarmLimits shrinks none, a quarter or three quarters of the limits to a few entries each. Few
// shrunk limits let the others build large batches, and many cross every boundary at once.
func (s *Scenario) swarmLimits(streams *random.Streams) {
	share := []float64{0, 0.25, 0.75}[streams.Of("limits").IntN(3)]
	for _, l := range host.Limits() {
		rng := streams.Of("limit " + l.Name)
		if rng.Float64() >= share {
			continue
		}

		if s.Limits == nil {
			s.Limits = map[string]int{}
		}
		s.Limits[l.Name] = min(l.Min*(1+rng.IntN(4)), l.Default)
	}
}

// checkLimits checks that all named limits are compiled in, and that their values are in range.
func (s *Scenario) checkLimits() (err error) {
	if len(s.Limits) == 0 {
		return nil
	}

	known := map[string]*host.Limit{}
	for _, l := range host.Limits() {
		known[l.Name] = l
	}

	for _, name := range slices.Sorted(maps.Keys(s.Limits)) {
		if l := known[name]; l != nil {
			err = errors.Join(err, checkRange("limits."+name, s.Limits[name], l.Min, l.Default))
		} else {
			names := strings.Join(slices.Sorted(maps.Keys(known)), ", ")
			err = errors.Join(err, fmt.Errorf("limits has %q: want %s", name, names))
		}
	}
	return err
}
