//go:build e2e

package experiments

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/bench/harness"
)

// TestReportKeepsExtraFiles checks that a report does not remove the files that a run saved.
func TestReportKeepsExtraFiles(t *testing.T) {
	r, err := harness.Read("../../results/fidelity")
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	extra := map[string][]byte{"model.json": []byte("{}"), "seed-1.md": []byte("errors")}
	if err := r.Write(dir, nil, extra); err != nil {
		t.Fatal(err)
	}
	if err := simulatorFidelity().Report(dir); err != nil {
		t.Fatal(err)
	}

	for name, want := range extra {
		if got, err := os.ReadFile(filepath.Join(dir, name)); err != nil || string(got) != string(want) {
			t.Errorf("%s has %q (error %v), want %q", name, got, err, want)
		}
	}
}
