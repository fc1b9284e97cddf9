//go:build e2e

package linearizability

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/checker"
	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/testenv"
)

// TestShortRun checks a short history of three real masters with at least one fault.
func TestShortRun(t *testing.T) {
	var file bytes.Buffer
	cfg := Config{
		Binary: testenv.Forebay(t), Masters: 3, Groups: 2, Clients: 3, Duration: 3500 * time.Millisecond, Seed: 5,
	}
	if err := Run(t.Context(), cfg, &file); err != nil {
		t.Fatal(err)
	}

	h, err := history.Read(&file)
	if err != nil {
		t.Fatal(err)
	}

	r := checker.Check(h, checker.Config{})
	if r.Verdict != checker.Linearizable || r.Trees.OK == 0 || r.Keys.OK == 0 || r.CLI.All == r.CLI.Unknown ||
		len(h.Faults) == 0 {
		t.Errorf("%+v", r)
	}
}

// TestDeadMasters checks that a run whose masters exit fails with the seed and the log directory,
// and still writes a valid history.
func TestDeadMasters(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	binary := filepath.Join(dir, "forebay")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\necho 'fake disk error' >&2\nexit 3\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	var file bytes.Buffer
	err := Run(t.Context(),
		Config{Binary: binary, Masters: 1, Groups: 1, Clients: 1, Duration: 2 * time.Second, Seed: 77}, &file)
	if err == nil || !strings.Contains(err.Error(), "seed 77") || !strings.Contains(err.Error(), dir) {
		t.Errorf("%v", err)
	}

	if h, err := history.Read(&file); err != nil || h.Seed != 77 || len(h.Ops) != 0 {
		t.Errorf("history: %+v, %v", h, err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "forebay-check-*")); len(left) != 1 {
		t.Errorf("log directories = %v, want one", left)
	}
}
