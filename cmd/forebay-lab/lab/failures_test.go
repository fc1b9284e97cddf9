//go:build e2e

package lab

import (
	"os"
	"path/filepath"
	"testing"
)

// setTempDir points TMPDIR at a new directory and returns it.
func setTempDir(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	return dir
}

// TestEmptyExperimentsRejected checks that flags that would measure nothing are rejected before
// anything starts.
func TestEmptyExperimentsRejected(t *testing.T) {
	for _, args := range [][]string{
		{"crash", "--kills", "0"}, {"crash", "--kills", "-3"},
	} {
		dir := setTempDir(t)
		out, errs, err := runSplit(t.Context(), append(args, "--forebay", filepath.Join(dir, "none"))...)
		if err == nil || out != "" || errs != "" {
			t.Errorf("%q: %v, %q, %q", args, err, out, errs)
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("%q left %v", args, left)
		}
	}
}
