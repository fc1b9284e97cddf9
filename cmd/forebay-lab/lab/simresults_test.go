//go:build e2e

package lab

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/forebay/forebay/bench/harness"
)

// TestSimResults checks that a run writes the files of every result, and refuses a directory that
// holds something else.
func TestSimResults(t *testing.T) {
	file := scenarioFile(t, tinyScenario)
	dir := t.TempDir()
	if _, _, err := runSplit(t.Context(), "sim", "run", "--out", dir, "--scenario", file, "--seed", "3"); err != nil {
		t.Fatal(err)
	}

	r, err := harness.Read(dir)
	if err != nil {
		t.Fatal(err)
	}
	if m := r.Manifest; !strings.Contains(m.Notes[0], "seed 3") || !slices.Contains(m.Files, "throughput.png") {
		t.Errorf("the manifest is %+v", m)
	}

	_, _, err = runSplit(t.Context(), "sim", "run", "--out", filepath.Dir(file), "--scenario", file)
	if err == nil || !strings.Contains(err.Error(), "choose a new directory") {
		t.Errorf("a directory with other files: %v", err)
	}
}
