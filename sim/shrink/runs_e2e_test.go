//go:build e2e

package shrink

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestRealRuns shrinks real simulations with an artificial failure that needs a leader crash and a
// write, and checks that the result is minimal and reproducible.
func TestRealRuns(t *testing.T) {
	planted := func(ctx context.Context, s *spec.Scenario, seed uint64) scenario.Outcome {
		o := run(ctx, s, seed)
		if k := o.Report.Kinds["write"]; k != nil && k.Count > 0 && has(s, "kill-leader") && o.Report.Faults > 0 &&
			o.Failure == (scenario.Failure{}) {
			o.Failure = scenario.Failure{Kind: "planted", Message: "a leader crashed and a client wrote"}
		}
		return o
	}

	s := large()
	s.Duration = 14 * time.Second
	s.Settle = 5 * time.Second
	s.Masters = 3
	r, err := Shrink(t.Context(), s, 3, Options{Run: planted, Seeds: 2})
	if err != nil || !r.Done {
		t.Fatalf("%v, %+v", err, r)
	}

	got := r.Last.Scenario
	if len(got.Faults) != 1 || got.Faults[0].Kind != "kill-leader" || len(got.Mix) != 1 || got.Mix["write"] != 1 ||
		got.Clients != 1 || got.Workers != 1 || got.Masters != 1 || got.Settle != 0 || got.Files != 0 {
		t.Errorf("got %+v", got)
	}

	if again := planted(t.Context(), got, r.Last.Seed); again.Failure.Kind != "planted" ||
		again.Report.History != r.Last.Report.History {
		t.Errorf("the shrunk scenario has history %s and %+v", again.Report.History, again.Failure)
	}
	t.Log(r.Summary())
}
