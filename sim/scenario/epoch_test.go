package scenario

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestRevalidation checks staleness and the cost of revalidation in runs that outlast the sync
// interval.
func TestRevalidation(t *testing.T) {
	for name, tuning := range map[string]spec.Tuning{
		"default":        {},
		"cached":         {MetadataCache: true},
		"cached, 2s":     {MetadataCache: true, SyncInterval: 2 * time.Second},
		"followers, 10s": {FollowerReads: true, SyncInterval: 10 * time.Second},
	} {
		s := &spec.Scenario{
			Name: "epochs", Masters: 1, Workers: 1, Clients: 2, Racks: 1, Duration: 25 * time.Minute,
			Traffic: spec.Traffic{Rate: 0.1, Mix: map[string]int{"epoch": 1}},
			Data:    spec.Data{Files: 1, FileSize: 100},
			Tuning:  tuning,
		}

		if tuning.SyncInterval > 0 {
			s.Duration = 10 * tuning.SyncInterval
			s.Rate = 4 / tuning.SyncInterval.Seconds()
		}
		if tuning.FollowerReads {
			s.Masters = 3
		}

		report := mustRun(t, s, 1)
		if k := report.Kinds["epoch"]; k == nil || k.Failed > 0 || len(report.Violations) > 0 {
			t.Errorf("%s: %+v, %v", name, k, report.Violations)
		}
	}
}
