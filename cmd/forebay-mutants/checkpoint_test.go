package main

import "testing"

// TestResume checks that a second campaign keeps the kills of unchanged mutants, and gives the
// survivors only the seeds that they have not passed.
func TestResume(t *testing.T) {
	dir := checkpoint(t.TempDir())
	mutants := namedMutants("done", "edited", "early", "late")

	run := func(seeds int, killedBy map[string]int) []result {
		verdicts := map[string]verdict{}
		for name, seed := range killedBy {
			verdicts[name] = verdict{failed: true, seed: seed}
		}

		c, _ := fakeCampaign(nil, verdicts)
		c.checkpoint = dir
		c.seeds = seeds

		results, err := c.run(t.Context(), mutants)
		if err != nil {
			t.Fatal(err)
		}
		return results
	}

	run(10, map[string]int{"done": 3, "edited": 4})
	mutants[1].edits = []edit{{find: "other code"}}
	results := run(20, map[string]int{"done": 1, "edited": 2, "early": 10, "late": 11})

	for i, want := range []int{3, 2, 0, 11} {
		if results[i].Seed != want {
			t.Errorf("%s was killed by seed %d, want %d", mutants[i].Name, results[i].Seed, want)
		}
	}

	if r := run(5, map[string]int{"done": 3})[0]; r.Seeds != 5 {
		t.Errorf("a campaign of 5 seeds reports a sweep of %d", r.Seeds)
	}
}
