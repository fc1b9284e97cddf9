package shrink

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// rounds shrinks each part of the scenario in turn, and repeats until nothing changes. It returns
// false if the run limit or the context ended the search first.
func (x *search) rounds() bool {
	for !x.exhausted() {
		before := x.best
		x.faults()
		x.groups()
		x.keys("operations", func(s *spec.Scenario) *map[string]int { return &s.Mix })
		x.keys("write types", func(s *spec.Scenario) *map[string]int { return &s.WriteTypes })
		x.list("buggify points", len(x.best.Scenario.Buggify), func(s *spec.Scenario, from, to int) {
			s.Buggify = slices.Delete(s.Buggify, from, to)
		})
		x.dropKeys("limits", func(s *spec.Scenario) *map[string]int { return &s.Limits })
		x.list("jobs", len(x.best.Scenario.Jobs), func(s *spec.Scenario, from, to int) {
			s.Jobs = slices.Delete(s.Jobs, from, to)
		})
		x.list("policies", len(x.best.Scenario.Policies), func(s *spec.Scenario, from, to int) {
			s.Policies = slices.Delete(s.Policies, from, to)
		})
		x.times()
		x.sizes()
		if x.exhausted() {
			return false
		}
		if x.best.Scenario == before.Scenario {
			return true
		}
	}
	return false
}

// faults removes faults, and makes the remaining ones shorter and nonrepeating.
func (x *search) faults() {
	x.list("faults", len(x.best.Scenario.Faults), func(s *spec.Scenario, from, to int) {
		s.Faults = slices.Delete(s.Faults, from, to)
	})

	for i := range x.best.Scenario.Faults {
		what := fmt.Sprintf("fault %d (%s)", i+1, x.best.Scenario.Faults[i].Kind)
		if x.try(func(s *spec.Scenario) { s.Faults[i].Every = 0 }) {
			x.logf("%s happens once", what)
		}
		x.number(what+" duration in ms", 0, 100, func(s *spec.Scenario) int {
			return int(s.Faults[i].For.Milliseconds())
		}, func(s *spec.Scenario, ms int) {
			s.Faults[i].For = time.Duration(ms) * time.Millisecond
		})
	}
}

// groups removes client groups and simplifies the remaining ones.
func (x *search) groups() {
	x.list("groups", len(x.best.Scenario.Groups), func(s *spec.Scenario, from, to int) {
		s.Groups = slices.Delete(s.Groups, from, to)
	})

	for i := range x.best.Scenario.Groups {
		if x.try(func(s *spec.Scenario) {
			s.Groups[i].Batch = 0
			s.Groups[i].Order = ""
			s.Groups[i].Hot = spec.Hot{}
		}) {
			x.logf("group %s reads single files, at random", x.best.Scenario.Groups[i].Name)
		}
		x.keys("operations of group "+x.best.Scenario.Groups[i].Name, func(s *spec.Scenario) *map[string]int {
			return &s.Groups[i].Mix
		})
	}
}

// dropKeys removes the entries of a map that the failure does not need.
func (x *search) dropKeys(what string, of func(*spec.Scenario) *map[string]int) {
	x.list(what, len(*of(x.best.Scenario)), func(s *spec.Scenario, from, to int) {
		for _, name := range slices.Sorted(maps.Keys(*of(s)))[from:to] {
			delete(*of(s), name)
		}
	})
}

// keys shrinks a map of weights, such as the operation mix. It removes the entries that the failure
// does not need, and tries to set the remaining weights to 1.
func (x *search) keys(what string, of func(*spec.Scenario) *map[string]int) {
	x.dropKeys(what, of)

	alike := func(s *spec.Scenario) {
		for name := range *of(s) {
			(*of(s))[name] = 1
		}
	}
	if x.try(alike) {
		x.logf("%s have equal weights", what)
	}
}

// times shortens the run. It first tries to remove the settle time and with it the final check,
// which makes all later trial runs faster.
func (x *search) times() {
	if x.try(func(s *spec.Scenario) { s.Settle = 0 }) {
		x.logf("without settling")
	}

	seconds := func(d time.Duration) int { return int((d + time.Second - 1) / time.Second) }
	x.number("settle, in s", 0, 1, func(s *spec.Scenario) int {
		return seconds(s.Settle)
	}, func(s *spec.Scenario, n int) {
		s.Settle = time.Duration(n) * time.Second
	})

	x.number("duration, in s", 1, 1, func(s *spec.Scenario) int {
		return seconds(s.Duration)
	}, func(s *spec.Scenario, n int) {
		s.Duration = time.Duration(n) * time.Second
	})
}

// sizes resets optional keys to their defaults, one at a time, and reduces counts. Replicas is
// reset before Workers is reduced, because it must not exceed Workers.
func (x *search) sizes() {
	for _, key := range []struct {
		name  string
		clear func(s *spec.Scenario)
	}{
		{"replicas", func(s *spec.Scenario) { s.Replicas = 0 }},
		{"config", func(s *spec.Scenario) { s.Config = nil }},
		{"racks", func(s *spec.Scenario) { s.Racks = 0 }},
		{"workerCache", func(s *spec.Scenario) { s.WorkerCache = 0 }},
		{"largeSize", func(s *spec.Scenario) { s.LargeSize = 0 }},
		{"blockSize", func(s *spec.Scenario) { s.BlockSize = 0 }},
		{"hot", func(s *spec.Scenario) { s.Hot = spec.Hot{} }},
		{"batch", func(s *spec.Scenario) { s.Batch = 0 }},
		{"order", func(s *spec.Scenario) { s.Order = "" }},
		{"tables", func(s *spec.Scenario) { s.Tables = spec.Tables{} }},
		{"blocks", func(s *spec.Scenario) { s.Blocks = 0 }},
		{"store", func(s *spec.Scenario) { s.Store = spec.UnderStore{} }},
		{"sessionTimeout", func(s *spec.Scenario) { s.SessionTimeout = 0 }},
		{"workerLostAfter", func(s *spec.Scenario) { s.WorkerLostAfter = 0 }},
		{"syncInterval", func(s *spec.Scenario) { s.SyncInterval = 0 }},
		{"inodeStore", func(s *spec.Scenario) { s.InodeStore = "" }},
		{"costScale", func(s *spec.Scenario) { s.CostScale = 0 }},
		{"recoverWithin", func(s *spec.Scenario) { s.RecoverWithin = 0 }},
		{"snapshotEntries", func(s *spec.Scenario) { s.SnapshotEntries = 0 }},
	} {
		if x.try(key.clear) {
			x.logf("%s is the default", key.name)
		}
	}

	x.number("clients", 1, 1, func(s *spec.Scenario) int { return s.Clients }, func(s *spec.Scenario, n int) {
		s.Clients = n
	})
	x.number("workers", 1, 1, func(s *spec.Scenario) int { return s.Workers }, func(s *spec.Scenario, n int) {
		s.Workers = n
	})

	for _, masters := range []int{1, 3} {
		if x.best.Scenario.Masters > masters && x.try(func(s *spec.Scenario) { s.Masters = masters }) {
			x.logf("masters: %d", masters)
		}
	}

	x.number("files", 0, 1, func(s *spec.Scenario) int { return s.Files }, func(s *spec.Scenario, n int) {
		s.Files = n
	})

	x.number("registers", 0, 1, func(s *spec.Scenario) int {
		return s.Registers
	}, func(s *spec.Scenario, n int) {
		s.Registers = n
	})

	x.number("fileSize", 0, 100, func(s *spec.Scenario) int {
		return int(s.FileSize)
	}, func(s *spec.Scenario, n int) { s.FileSize = spec.Size(n) })
}

// list removes the elements that the failure does not need from a list of n elements. cut must
// remove the range [from, to) from a scenario. list tries long ranges first and halves their length
// down to one, which removes most irrelevant elements in a few runs.
func (x *search) list(what string, n int, cut func(s *spec.Scenario, from, to int)) {
	for size := n; size >= 1; size /= 2 {
		for at := 0; at < n; {
			to := min(at+size, n)
			if x.try(func(s *spec.Scenario) { cut(s, at, to) }) {
				n -= to - at
				x.logf("%d %s are left", n, what)
			} else {
				at = to
			}
		}
	}
}

// number shrinks a numeric setting, which get and set access. It bisects between least and the
// current value for the smallest value at which the scenario still fails, to a precision of step.
// To save runs, it assumes that all larger values fail too.
func (x *search) number(
	what string, least, step int, get func(*spec.Scenario) int, set func(*spec.Scenario, int),
) {
	high := get(x.best.Scenario)
	low, next := least-1, least // try the minimum first
	for high-low > max(step, 1) && next < high {
		if x.try(func(s *spec.Scenario) { set(s, next) }) {
			high = next
			x.logf("%s: %d", what, high)
		} else {
			low = next
		}
		next = max(low+(high-low)/2, least)
	}
}
