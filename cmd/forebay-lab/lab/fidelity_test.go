//go:build e2e

package lab

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestFidelityInvalidFlags checks that invalid flags and model files are rejected before any
// process starts.
func TestFidelityInvalidFlags(t *testing.T) {
	file := filepath.Join(t.TempDir(), "model.json")
	if err := os.WriteFile(file, []byte(`{"version": 7}`), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, c := range []struct{ args, says string }{
		{"calibrate --slices 0", "at least 1"},
		{"calibrate --time-limit 0s", "positive time limit"},
		{"fidelity --slices -1", "at least 1"},
		{"fidelity --model " + file, "version is not 3"},
		{"fidelity --model " + file + ".not", "calibrate --out"},
		{"fidelity now", "unknown command"},
	} {
		out, _, err := runSplit(t.Context(), strings.Fields(c.args)...)
		if err == nil || !strings.Contains(err.Error(), c.says) || out != "" {
			t.Errorf("%s: %v\n%s", c.args, err, out)
		}
	}
}
