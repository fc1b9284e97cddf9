package scenario

import (
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

// checkFreshness runs one operation without pauses or faults, and checks that it reaches bulk work.
func checkFreshness(t *testing.T, operation string, duration time.Duration, tuning spec.Tuning) {
	t.Helper()
	report := mustRun(t, &spec.Scenario{
		Name: "freshness", Masters: 1, Workers: 1, Clients: 1, Racks: 1, Duration: duration,
		Traffic: spec.Traffic{Rate: 1000, Mix: map[string]int{operation: 1}},
		Data:    spec.Data{Files: 1, FileSize: 100},
		Tuning:  tuning,
	}, 1)
	if k := report.Kinds[operation]; k == nil || k.Failed > 0 || len(report.Violations) > 0 {
		t.Fatalf("%v, %v", report.Violations, k)
	}

	for _, probe := range []string{
		"an epoch opens a file without asking the under store", "a checkpoint is read beside bulk work",
		"a changed directory is listed during bulk work", "a new marker is found during bulk work",
	} {
		if report.Probes[probe] == 0 {
			t.Errorf("never reached: %s", probe)
		}
	}
}

func TestFreshnessInBulkWork(t *testing.T) {
	t.Run("client", func(t *testing.T) { checkFreshness(t, "external-epoch", time.Minute, spec.Tuning{}) })
	t.Run("cached", func(t *testing.T) {
		checkFreshness(t, "external-epoch", time.Minute, spec.Tuning{MetadataCache: true})
	})
	t.Run("FUSE", func(t *testing.T) { checkFreshness(t, "fuse-external", 90*time.Second, spec.Tuning{}) })
}
