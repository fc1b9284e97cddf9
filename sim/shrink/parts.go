package shrink

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/scenario"
)

// rounds shrinks each part of the scenario in turn, and repeats until nothing changes. It returns
// false if the run limit or the context ended the search first.
func (x *search) rounds() bool {
	for !x.exhausted() {
		before := x.best
		x.faults()
		x.groups()
		x.keys("operations", func(s *scenario.Scenario) *map[string]int { return &s.Mix })
		x.keys("write types", func(s *scenario.Scenario) *map[string]int { return &s.WriteTypes })
		x.list("buggify points", len(x.best.Scenario.Buggify), func(s *scenario.Scenario, from, to int) {
			s.Buggify = slices.Delete(s.Buggify, from, to)
		})
		x.list("jobs", len(x.best.Scenario.Jobs), func(s *scenario.Scenario, from, to int) {
			s.Jobs = slices.Delete(s.Jobs, from, to)
		})
		x.list("policies", len(x.best.Scenario.Policies), func(s *scenario.Scenario, from, to int) {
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
	x.list("faults", len(x.best.Scenario.Faults), func(s *scenario.Scenario, from, to int) {
		s.Faults = slices.Delete(s.Faults, from, to)
	})
	for i := range x.best.Scenario.Faults {
		what := fmt.Sprintf("fault %d (%s)", i+1, x.best.Scenario.Faults[i].Kind)
		if x.try(func(s *scenario.Scenario) { s.Faults[i].Every = 0 }) {
			x.logf("%s happens once", what)
		}
		x.number(what+" duration in ms", 0, 100, func(s *scenario.Scenario) int {
			return int(s.Faults[i].For.Milliseconds())
		}, func(s *scenario.Scenario, ms int) {
			s.Faults[i].For = time.Duration(ms) * time.Millisecond
		})
	}
}

// groups removes client groups and simplifies the remaining ones.
func (x *search) groups() {
	x.list("groups", len(x.best.Scenario.Groups), func(s *scenario.Scenario, from, to int) {
		s.Groups = slices.Delete(s.Groups, from, to)
	})
	for i := range x.best.Scenario.Groups {
		if x.try(func(s *scenario.Scenario) {
			s.Groups[i].Batch, s.Groups[i].Order, s.Groups[i].Hot = 0, "", scenario.Hot{}
		}) {
			x.logf("group %s reads single files, at random", x.best.Scenario.Groups[i].Name)
		}
		x.keys("operations of group "+x.best.Scenario.Groups[i].Name, func(s *scenario.Scenario) *map[string]int {
			return &s.Groups[i].Mix
		})
	}
}

// keys shrinks a map of weights, such as the operation mix. It removes the entries that the failure
// does not need, and tries to set the remaining weights to 1.
func (x *search) keys(what string, of func(*scenario.Scenario) *map[string]int) {
	names := func(s *scenario.Scenario) []string { return slices.Sorted(maps.Keys(*of(s))) }
	x.list(what, len(names(x.best.Scenario)), func(s *scenario.Scenario, from, to int) {
		for _, name := range names(s)[from:to] {
			delete(*of(s), name)
		}
	})
	alike := func(s *scenario.Scenario) {
		for _, name := range names(s) {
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
	if x.try(func(s *scenario.Scenario) { s.Settle = 0 }) {
		x.logf("without settling")
	}
	seconds := func(d time.Duration) int { return int((d + time.Second - 1) / time.Second) }
	x.number("settle, in s", 0, 1, func(s *scenario.Scenario) int {
		return seconds(s.Settle)
	}, func(s *scenario.Scenario, n int) {
		s.Settle = time.Duration(n) * time.Second
	})
	x.number("duration, in s", 1, 1, func(s *scenario.Scenario) int {
		return seconds(s.Duration)
	}, func(s *scenario.Scenario, n int) {
		s.Duration = time.Duration(n) * time.Second
	})
}

// sizes resets optional keys to their defaults, one at a time, and reduces counts. Replicas is
// reset before Workers is reduced, because it must not exceed Workers.
func (x *search) sizes() {
	for _, key := range []struct {
		name  string
		clear func(s *scenario.Scenario)
	}{
		{"replicas", func(s *scenario.Scenario) { s.Replicas = 0 }},
		{"config", func(s *scenario.Scenario) { s.Config = nil }},
		{"racks", func(s *scenario.Scenario) { s.Racks = 0 }},
		{"workerCache", func(s *scenario.Scenario) { s.WorkerCache = 0 }},
		{"largeSize", func(s *scenario.Scenario) { s.LargeSize = 0 }},
		{"blockSize", func(s *scenario.Scenario) { s.BlockSize = 0 }},
		{"hot", func(s *scenario.Scenario) { s.Hot = scenario.Hot{} }},
		{"batch", func(s *scenario.Scenario) { s.Batch = 0 }},
		{"order", func(s *scenario.Scenario) { s.Order = "" }},
		{"tables", func(s *scenario.Scenario) { s.Tables = scenario.Tables{} }},
		{"blocks", func(s *scenario.Scenario) { s.Blocks = 0 }},
		{"store", func(s *scenario.Scenario) { s.Store = scenario.UnderStore{} }},
		{"sessionTimeout", func(s *scenario.Scenario) { s.SessionTimeout = 0 }},
		{"workerLostAfter", func(s *scenario.Scenario) { s.WorkerLostAfter = 0 }},
		{"syncInterval", func(s *scenario.Scenario) { s.SyncInterval = 0 }},
		{"inodeStore", func(s *scenario.Scenario) { s.InodeStore = "" }},
		{"snapshotEntries", func(s *scenario.Scenario) { s.SnapshotEntries = 0 }},
	} {
		if x.try(key.clear) {
			x.logf("%s is the default", key.name)
		}
	}
	x.number("clients", 1, 1, func(s *scenario.Scenario) int { return s.Clients }, func(s *scenario.Scenario, n int) {
		s.Clients = n
	})
	x.number("workers", 1, 1, func(s *scenario.Scenario) int { return s.Workers }, func(s *scenario.Scenario, n int) {
		s.Workers = n
	})
	for _, masters := range []int{1, 3} {
		if x.best.Scenario.Masters > masters && x.try(func(s *scenario.Scenario) { s.Masters = masters }) {
			x.logf("masters: %d", masters)
		}
	}
	x.number("files", 0, 1, func(s *scenario.Scenario) int { return s.Files }, func(s *scenario.Scenario, n int) {
		s.Files = n
	})
	x.number("registers", 0, 1, func(s *scenario.Scenario) int {
		return s.Registers
	}, func(s *scenario.Scenario, n int) {
		s.Registers = n
	})
	x.number("fileSize", 0, 100, func(s *scenario.Scenario) int {
		return int(s.FileSize)
	}, func(s *scenario.Scenario, n int) { s.FileSize = scenario.Size(n) })
}

// list removes the elements that the failure does not need from a list of n elements. cut must
// remove the range [from, to) from a scenario. list tries long ranges first and halves their length
// down to one, which removes most irrelevant elements in a few runs.
func (x *search) list(what string, n int, cut func(s *scenario.Scenario, from, to int)) {
	for size := n; size >= 1; size /= 2 {
		for at := 0; at < n; {
			to := min(at+size, n)
			if x.try(func(s *scenario.Scenario) { cut(s, at, to) }) {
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
	what string, least, step int, get func(*scenario.Scenario) int, set func(*scenario.Scenario, int),
) {
	high := get(x.best.Scenario)
	low, next := least-1, least // try the minimum first
	for high-low > max(step, 1) && next < high {
		if x.try(func(s *scenario.Scenario) { set(s, next) }) {
			high = next
			x.logf("%s: %d", what, high)
		} else {
			low = next
		}
		next = max(low+(high-low)/2, least)
	}
}
