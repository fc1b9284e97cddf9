package linearizability

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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
