//go:build e2e

package lab

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// TestSimResults checks the name and contents of a scenario's results directory, and that an
// unknown scenario does not stop the others.
func TestSimResults(t *testing.T) {
	file := scenarioFile(t, tinyScenario)
	dir := t.TempDir()
	out, _, err := runSplit(t.Context(), "sim", "results", "--out", dir, "--scenario", "nothing,"+file, "--blocks",
		"50", "--seed", "3")
	if err == nil || !strings.Contains(err.Error(), `"nothing"`) || strings.Count(out, "\n") != 1 {
		t.Fatalf("%v, %q", err, out)
	}

	resultDir := filepath.Join(dir, "sim-tiny-50")
	var r measure.Report
	var m harness.Manifest
	for name, into := range map[string]any{"report.json": &r, "manifest.json": &m} {
		text, err := os.ReadFile(filepath.Join(resultDir, name))
		if err != nil || json.Unmarshal(text, into) != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}

	if r.Seed != 3 || r.Operations() == 0 || !strings.Contains(out, r.History) || m.Experiment != "sim-tiny-50" ||
		m.Commit == "" || !strings.Contains(m.Notes[0], "seed 3") {
		t.Errorf("report of seed %d with %d operations, manifest %+v, %q", r.Seed, r.Operations(), m, out)
	}
	if _, err := os.Stat(filepath.Join(resultDir, "throughput.png")); err != nil {
		t.Error(err)
	}
}
