package spec

import (
	"maps"
	"slices"
	"testing"
)

// swarmSeeds gives each profile ten seeds or more.
var swarmSeeds = 10 * uint64(len(profiles))

// replace sets a variable until the test ends.
func replace[T any](t *testing.T, variable *T, value T) {
	before := *variable
	*variable = value
	t.Cleanup(func() { *variable = before })
}

// changeProfiles applies change to each profile until the test ends.
func changeProfiles(t *testing.T, change func(*Profile)) {
	replace(t, &profiles, slices.Clone(profiles))
	for i := range profiles {
		change(&profiles[i])
	}
}

func swarms() (all []*Scenario) {
	for seed := range swarmSeeds {
		all = append(all, Swarm(seed, nil))
	}
	return all
}

func requireSame(t *testing.T, got, want *Scenario) {
	t.Helper()
	gotText, _ := got.Text()
	wantText, err := want.Text()
	if err != nil || gotText != wantText {
		t.Fatalf("%s (%v) is\n%s\nwant\n%s", want.Name, err, gotText, wantText)
	}
}

// TestNewOperationKeepsScenarios checks that a new operation changes nothing else in any scenario.
func TestNewOperationKeepsScenarios(t *testing.T) {
	before := swarms()
	added := []string{"new", "new-long"}
	replace(t, &FUSEOperations, slices.Concat(added, FUSEOperations)) // OperationNames includes these.
	replace(t, &LongOperations, slices.Concat([]string{"new-long"}, LongOperations))
	changeProfiles(t, func(p *Profile) { p.moreOperations = slices.Concat([]string{"new"}, p.moreOperations) })

	seen := map[string]bool{}
	for seed, s := range swarms() {
		maps.DeleteFunc(s.Mix, func(name string, _ int) bool {
			seen[name] = true
			return slices.Contains(added, name)
		})
		requireSame(t, s, before[seed])
	}

	if !seen["new"] || !seen["new-long"] {
		t.Errorf("the scenarios have only %v", seen)
	}
}

// TestNewFaultKeepsScenarios checks that new fault kinds change nothing else in any scenario.
func TestNewFaultKeepsScenarios(t *testing.T) {
	before := swarms()
	added := []string{"a", "e", "i", "o", "u"}
	replace(t, &FaultKinds, slices.Concat(added, FaultKinds))
	changeProfiles(t, func(p *Profile) { p.moreFaults = slices.Concat(added, p.moreFaults) })

	seen := map[string]bool{}
	for seed, s := range swarms() {
		s.Faults = slices.DeleteFunc(s.Faults, func(f Fault) bool {
			seen[f.Kind] = true
			return slices.Contains(added, f.Kind)
		})
		requireSame(t, s, before[seed])
	}

	if !seen["a"] {
		t.Errorf("the scenarios have only %v", seen)
	}
}

// TestSetFaultsKeepsOtherKinds checks that the times of a fault do not depend on the other kinds.
func TestSetFaultsKeepsOtherKinds(t *testing.T) {
	alone, together := &Scenario{}, &Scenario{}
	alone.SetFaults(1, []string{KindOutage})
	together.SetFaults(1, []string{KindBrownout, KindOutage})
	if together.Faults[1] != alone.Faults[0] {
		t.Errorf("got %+v, want %+v", together.Faults[1], alone.Faults[0])
	}
}
