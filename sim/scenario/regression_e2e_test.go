//go:build e2e

package scenario

import (
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/sim/saved"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// TestRegressions runs the saved seeds that once found a bug. None may fail.
func TestRegressions(t *testing.T) {
	files, _ := filepath.Glob("testdata/regressions/*.yaml")
	if len(files) == 0 {
		t.Fatal("there are no saved seeds")
	}

	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			run, err := saved.Load(file)
			ok(t, err)
			s, err := spec.Parse([]byte(run.Scenario))
			ok(t, err)
			if r := mustRun(t, s, run.Seed); r.ViolationCount > 0 {
				t.Errorf("%q", r.Violations)
			}
		})
	}
}
