//go:build e2e

package cli

import (
	"testing"
)

// TestLargeTreeCommands checks that a large tree is counted without listing it, and changed by a
// job.
func TestLargeTreeCommands(t *testing.T) {
	if testing.Short() {
		t.Skip("changes 120,000 files")
	}

	s := newShell(t)
	// A sync would restore the modes of a generated store, which cannot be changed.
	s.ok("fs", "mount", "--sync", "1h", "/big", "synthetic://120000")
	s.ok("fs", "load", "--metadata-only", "/big")

	s.play("/big", "", []step{
		{line: "fs count AT", has: " 120000 files"},
		{line: "fs du AT", has: "? cached"},
		{line: "fs chmod -R 700 AT", errs: "runs as job"},
		{line: "fs ls AT/project-003/dataset-0009", has: "drwx------"},
		{line: "fs rm -r --cache-only AT/project-000 AT/project-001 AT/project-002 AT/project-003"},
		{line: "fs count --sync AT", has: " 120000 files"},
	})
}
