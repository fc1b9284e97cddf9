package shrink

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestAnyFailure shrinks a scenario under randomly chosen conditions for failure. It checks that
// the result keeps exactly what the failure needs, and that no scenario is run twice with the same
// seed.
func TestAnyFailure(t *testing.T) {
	operations := []string{"read", "write", "rename", "stat", "list"}
	for seed := range uint64(25) {
		rnd := rand.New(rand.NewPCG(seed, 8))
		full := large()
		fault := full.Faults[rnd.IntN(len(full.Faults))].Kind
		operation := operations[rnd.IntN(len(operations))]
		clients := 1 + rnd.IntN(9)
		workers := 1 + rnd.IntN(5)
		files := rnd.IntN(51)
		length := time.Duration(1+rnd.IntN(30)) * time.Second
		needs := func(s *spec.Scenario) bool {
			return has(s, fault) && s.Mix[operation] > 0 && s.Clients >= clients && s.Workers >= workers &&
				s.Files >= files && s.Duration >= length
		}
		runs, seen := 0, map[string]bool{}
		o := failing(func(s *spec.Scenario, seed uint64) string {
			text, err := s.Text()
			runs++
			if err != nil || seen[fmt.Sprint(seed, text)] {
				t.Errorf("run %d repeats an earlier run: %v", runs, err)
			}
			seen[fmt.Sprint(seed, text)] = true
			if needs(s) {
				return "this"
			}
			return ""
		})

		o.Runs, o.Seeds = 3000, 1
		r, err := Shrink(t.Context(), full, 1, o)
		if err != nil || !r.Done || r.Runs != runs {
			t.Fatalf("seed %d: %v, done %t, %d runs of %d", seed, err, r.Done, r.Runs, runs)
		}

		s := r.Last.Scenario
		if !needs(s) || len(s.Faults) != 1 || len(s.Mix) != 1 || s.Clients != clients || s.Workers != workers ||
			s.Duration != length ||
			s.Files != files || s.Settle != 0 || s.Racks != 0 || s.Masters != 1 || len(s.WriteTypes) > 1 {
			text, _ := s.Text()
			t.Errorf("seed %d: want only %s, %s, %d clients, %d workers, %d files and %v; got\n%s",
				seed, fault, operation, clients, workers, files, length, text)
		}
	}
}

// TestRunLimit checks that a search stops at its run limit and returns a failing scenario.
func TestRunLimit(t *testing.T) {
	for limit := 1; limit < 40; limit += 3 {
		runs := 0
		o := failing(func(s *spec.Scenario, _ uint64) string {
			runs++
			if has(s, "cut-leader") {
				return "this"
			}
			return ""
		})

		o.Runs = limit
		r, err := Shrink(t.Context(), large(), 1, o)
		if err != nil || runs > limit || (r.Done && runs == limit) || !has(r.Last.Scenario, "cut-leader") {
			t.Errorf("at most %d runs: %d, done %t, %v", limit, runs, r.Done, err)
		}
	}
}
