//go:build e2e

package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestMigrateTable checks that invalid migrations are rejected before any change, that an
// interrupted one resumes, and that the old store stays readable. Package testcluster tests
// migration under load.
func TestMigrateTable(t *testing.T) { testenv.Virtual(t, testMigrateTable) }

func testMigrateTable(t *testing.T) {
	s, dir := newShellWithDir(t)
	disk := t.TempDir()
	local(t, disk, map[string]string{"old/d/f": "content", "old/empty": "", "full/f": "another's"})
	if err := errors.Join(os.Mkdir(filepath.Join(disk, "new"), 0o755), os.Mkdir(filepath.Join(disk, "third"), 0o755),
		os.Mkdir(filepath.Join(disk, "fourth"), 0o755)); err != nil {
		t.Fatal(err)
	}

	s.play(dir, disk, []step{
		{line: "fs mount AT/m file://LOCAL/old"},
		{line: "fs migrate / file://LOCAL/new", code: exitUsage, errs: "root mount cannot be migrated"},
		{line: "fs migrate AT/none file://LOCAL/new", code: exitNotFound, errs: "not a mount point"},
		{line: "fs migrate AT/m file://LOCAL/old", code: exitExists, errs: "already"},
		{line: "fs migrate AT/m file://LOCAL/none", code: exitNotFound, errs: "none"},
		{line: "fs migrate AT/m file://LOCAL/full", code: exitWrongState, errs: "choose an empty directory"},
		{line: "fs test -e AT/m.migration", code: exitError},
		// As left by a migration that was interrupted before it copied anything.
		{line: "fs mount --read-only AT/m.migration file://LOCAL/new"},
		{line: "fs migrate AT/m file://LOCAL/third", code: exitExists, errs: "unmount it first"},
		{line: "fs migrate AT/m file://LOCAL/new --verify", has: "AT/m is now stored in file://LOCAL/new"},
		{line: "fs migrate AT/m file://LOCAL/new", has: "AT/m is now stored in file://LOCAL/new"},
		{line: "fs cat AT/m/d/f", out: "content"},
		{line: "fs cat AT/m.migration/d/f", out: "content"},
		{line: "fs rm AT/m.migration/d/f", code: exitPermission, errs: "read-only"},
		{line: "fs put LOCAL/full/f AT/m/d/more"},
		{line: "fs unmount AT/m.migration"},
		{line: "fs unmount AT/m"},
		{line: "fs mount --read-only --shared --sync 1h AT/m file://LOCAL/old"},
		// As left by a command that was killed.
		{line: "fs migrate AT/m file://LOCAL/third --read-only=false --max-requests 1 --background", out: "2\n"},
		{line: "fs migrate AT/m file://LOCAL/third", code: exitWrongState, errs: "job 2 is already migrating"},
		{line: "--user eve fs migrate AT/m file://LOCAL/third", code: exitPermission, errs: "superuser"},
		{line: "job watch 2", has: "done"},
		{line: "fs put LOCAL/full/f AT/m/d/more"},
		{line: "fs unmount AT/m.migration"},
		{line: "fs migrate AT/m file://LOCAL/fourth --read-only", has: "now"},
		{line: "fs put LOCAL/full/f AT/m/d/refused", code: exitPermission, errs: "read-only"},
	})

	if got := contents(t, filepath.Join(disk, "new")); got["d/f"] != "content" ||
		got["d/more"] != "another's" || len(got) < 3 {
		t.Errorf("the new store has %v", got)
	}
	if got := contents(t, filepath.Join(disk, "full")); got["f"] != "another's" {
		t.Errorf("a store that was refused has %v", got)
	}
}
