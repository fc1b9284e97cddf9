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
)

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

// TestRunInvalidConfig checks that an unknown fault kind fails before any file is created.
func TestRunInvalidConfig(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	var file bytes.Buffer
	if err := Run(t.Context(), Config{Masters: 3, Faults: []string{"meteor"}}, &file); err == nil ||
		!strings.Contains(err.Error(), "meteor") {
		t.Errorf("%v", err)
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 || file.Len() > 0 {
		t.Errorf("left behind %v and %d bytes of history", left, file.Len())
	}
	if _, err := Read(filepath.Join(dir, "none")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("reading a missing history: %v", err)
	}
}
