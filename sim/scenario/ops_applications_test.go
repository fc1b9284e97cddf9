package scenario

import (
	"context"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// TestReadersDetectWrongContent checks that readRanges and walk detect a file with another write's
// content.
func TestReadersDetectWrongContent(t *testing.T) {
	inCluster(t, 0, func(ctx context.Context, u *user.User) {
		ok(t, ops.ByName["write"](ctx, u))
		p, _ := u.PickOwn()
		ok(t, u.Client.WriteFile(ctx, string(p), oracle.Content{Name: p, Write: 77, Size: 5000}.Bytes()))

		for _, name := range []string{"read-ranges", "walk"} {
			for range 10 {
				before := u.Run.Violations.Count
				ok(t, ops.ByName[name](ctx, u))
				if u.Run.Violations.Count == before {
					t.Errorf("%s did not detect the wrong content", name)
				}
			}
		}
	})
}

// TestRunStepsStops checks that RunSteps stops at the first error, which is a violation only if it
// contradicts an earlier step.
func TestRunStepsStops(t *testing.T) {
	for kind, want := range map[dfs.Kind]int{dfs.Unavailable: 0, dfs.NotFound: 1} {
		report := inCluster(t, 0, func(_ context.Context, u *user.User) {
			err := u.RunSteps("test", "/f",
				func() error { return dfs.Errorf(kind, "step", "/f", "no") },
				func() error { t.Error("a step ran after an error"); return nil })
			if !dfs.IsKind(err, kind) {
				t.Error(err)
			}
		})
		if len(report.Violations) != want {
			t.Errorf("%v: %v", kind, report.Violations)
		}
	}
}

// TestActivity checks the throughput history where no other reads can make up for a missing one.
func TestActivity(t *testing.T) {
	report := mustRun(t, &spec.Scenario{
		Name: "activity", Masters: 3, Workers: 2, Clients: 1, Racks: 1, Duration: time.Minute,
		Traffic: spec.Traffic{Rate: 1, Mix: map[string]int{"activity": 1}},
		Data:    spec.Data{Files: 3, FileSize: 5000},
	}, 1)
	if k := report.Kinds["activity"]; k == nil || k.Failed > 0 || len(report.Violations) > 0 {
		t.Errorf("%+v, %v", k, report.Violations)
	}
}
