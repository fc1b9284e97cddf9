package experiments

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"slices"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
)

// firstSweep is the report of the first sweep of the independent mutants. It cannot be repeated,
// because the simulator has since learned from them.
//
//go:embed data/mutants-blind-1.json
var firstSweep []byte

type mutantsScenario struct {
	Report string `yaml:"report"` // the file that forebay-mutants wrote
}

// mutantsReport is a part of the report of forebay-mutants.
type mutantsReport struct {
	Commit  string
	Mutants []mutantOutcome
}

type mutantOutcome struct {
	Name, Outcome string
	Seeds         int // the length of the sweep
	ReachedBy     int // the number of seeds that execute a changed line
	Seed          int // the first that failed, or 0
}

func mutants() Experiment {
	s := mutantsScenario{".bin/mutants.json"}
	return define(Experiment{
		Name: "mutants", Suite: SuiteLong, Question: "Which share of planted bugs does the simulator detect?",
	}, s, s, recordMutants, mutantsFigures)
}

func mutantsFigures(r *harness.Result) []plot.Figure {
	sets := r.Series("by seeds", "detected_pct")
	for i, set := range sets {
		sets[i].Label = fmt.Sprintf("%s (%g)", set.Label, labeled(r, "", "outcomes", set.Label, 0, "mutants").Y)
	}
	return []plot.Figure{&plot.Lines{
		Name: "detection", Title: "Planted bugs that a sweep of the simulator detects", X: "seeds", LogX: true,
		Y: "detected (% of the set)", Percent: true, Series: sets,
	}}
}

// recordMutants summarizes a finished run of forebay-mutants.
func recordMutants(_ context.Context, e *env, s mutantsScenario) error {
	text, err := os.ReadFile(s.Report)
	if err != nil {
		return fmt.Errorf("%w: run 'make mutants' first", err)
	}

	var now, first mutantsReport
	if err := json.Unmarshal(text, &now); err != nil || len(now.Mutants) == 0 {
		return fmt.Errorf("%s is not a report of forebay-mutants", s.Report)
	}
	if err := json.Unmarshal(firstSweep, &first); err != nil {
		return err
	}

	e.extra["simulator.json"] = text
	e.result.Manifest.Commit = now.Commit
	e.result.Note("The first try of the independent mutants was at commit %s.", first.Commit)

	e.result.Quietly(func() {
		addMutants(e.result, "all", now.Mutants)
		addMutants(e.result, "independent, first try", first.Mutants)
	})
	return nil
}

// addMutants records the outcomes of a set.
func addMutants(r *harness.Result, set string, all []mutantOutcome) {
	count := func(matches func(mutantOutcome) bool) (n float64) {
		for _, m := range all {
			if matches(m) {
				n++
			}
		}
		return n
	}

	with := func(outcome string) float64 { return count(func(m mutantOutcome) bool { return m.Outcome == outcome }) }
	total := float64(len(all))
	hardest := slices.MaxFunc(all, func(a, b mutantOutcome) int { return a.Seed - b.Seed })
	longest := slices.MaxFunc(all, func(a, b mutantOutcome) int { return a.Seeds - b.Seeds })
	reached := count(func(m mutantOutcome) bool { return m.ReachedBy > 0 || m.Outcome == "killed" })

	r.Add(harness.Point{Case: "outcomes", System: set}, 1, harness.Metrics{
		"mutants": total, "reached": reached, "seeds": float64(longest.Seeds), "highest_seed": float64(hardest.Seed),
		"detected": with("killed"), "detected_pct": 100 * with("killed") / total,
		"by_test": with("killed by a test"), "explained": with("explained"), "survived": with("SURVIVED"),
	})

	for _, seeds := range []int{1, 2, 5, 10, 20, 50, 100, 150, 200, 400} {
		if seeds > longest.Seeds {
			break
		}

		detected := count(func(m mutantOutcome) bool {
			if m.Seed == 0 { // A sweep that hangs or crashes names no seed.
				return m.Outcome == "killed" && m.Seeds <= seeds
			}
			return m.Seed <= seeds
		})
		r.Add(harness.Point{Case: "by seeds", System: set, X: float64(seeds)}, 1,
			harness.Metrics{"detected_pct": 100 * detected / total})
	}
}
