package linearizability

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/verdict"
	"github.com/forebay/forebay/system/node/nodetest"
)

// TestShortRun is the whole thing in small: three real masters, one fault or more, and a verdict on what clients saw.
func TestShortRun(t *testing.T) {
	var file bytes.Buffer
	cfg := Config{Binary: nodetest.Binary(t), Masters: 3, Groups: 2, Clients: 3, Duration: 3500 * time.Millisecond, Seed: 5}
	if err := Run(t.Context(), cfg, &file); err != nil {
		t.Fatal(err)
	}
	h, err := history.Read(&file)
	if err != nil {
		t.Fatal(err)
	}
	r := verdict.Check(h, verdict.Config{})
	if r.Verdict != verdict.Linearizable || r.Trees.OK == 0 || r.Keys.OK == 0 || r.CLI.All == r.CLI.Unknown || len(h.Faults) == 0 {
		t.Errorf("%+v", r)
	}
}

// TestDeadMasters: a cluster that cannot run ends the run soon, and the error has what one needs: the seed, and where the logs are. The
// history up to then is whole.
func TestDeadMasters(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	binary := filepath.Join(dir, "forebay")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\necho 'the disk said no' >&2\nexit 3\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	err := Run(t.Context(), Config{Binary: binary, Masters: 1, Groups: 1, Clients: 1, Duration: 2 * time.Second, Seed: 77}, &file)
	if err == nil || !strings.Contains(err.Error(), "seed 77") || !strings.Contains(err.Error(), dir) {
		t.Errorf("%v", err)
	}
	if h, err := history.Read(&file); err != nil || h.Seed != 77 || len(h.Ops) != 0 {
		t.Errorf("its history: %+v, %v", h, err)
	}
	if left, _ := filepath.Glob(filepath.Join(dir, "forebay-check-*")); len(left) != 1 {
		t.Errorf("the logs are in %v", left)
	}
}

// TestRunRefuses: what cannot be run begins nothing and leaves nothing.
func TestRunRefuses(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	var file bytes.Buffer
	if err := Run(t.Context(), Config{Masters: 3, Faults: []string{"meteor"}}, &file); err == nil || !strings.Contains(err.Error(), "meteor") {
		t.Errorf("%v", err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 || file.Len() > 0 {
		t.Errorf("left are %v and %d bytes of a history", left, file.Len())
	}
	if _, err := Read(filepath.Join(dir, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a history that is not there: %v", err)
	}
}
