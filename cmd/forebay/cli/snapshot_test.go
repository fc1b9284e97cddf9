//go:build e2e

package cli

import (
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/testenv"
)

// TestSnapshotCommands runs the commands for dataset snapshots on a file system.
func TestSnapshotCommands(t *testing.T) { testenv.Virtual(t, testSnapshotCommands) }

func testSnapshotCommands(t *testing.T) {
	s, dir := newShellWithDir(t)
	src := t.TempDir()
	local(t, src, map[string]string{"a": "1", "sub/b": "22", "c\x1b": "333"})

	s.play(dir, src, []step{
		{line: "fs put -r LOCAL AT/d"},
		{line: "fs mkdir AT/copies AT/elsewhere"},
		{line: "fs chmod 755 AT/d"},
		{line: "snapshot create AT/d v1", has: "changes can only be detected; --copy-to"},
		{line: "snapshot create AT/d kept --copy-to AT/copies", has: "3 files, 1 directories, 6B"},
		{line: "snapshot create AT/d v1", code: exitExists, errs: "has this name"},
		{line: "snapshot create AT/d a/b", code: exitUsage, errs: "cannot name"},
		{line: "snapshot create AT/d v2 --mode 644", code: exitUsage, errs: "read permissions"},
		{line: "snapshot create AT/d/.snapshot/v1 v2", code: exitUsage, errs: "live directory"},
		{line: "--user eve snapshot create AT/d v2", code: exitPermission, errs: "neither owns"},
		{line: "fs chmod 777 AT/d"},
		{line: "--user eve snapshot create AT/d v2 --copy-to AT/copies", code: exitPermission, errs: "--manifest-to"},
		{line: "fs chmod 755 AT/d"},
		{line: "--user eve snapshot rm AT/d v1", code: exitPermission, errs: "owns neither"},
		{line: "snapshot verify AT/d v1", has: "all 3 files are intact"},

		{line: "fs rm AT/d/c\x1b"},
		{line: "fs chmod 400 AT/d/a"},
		{line: "snapshot create AT/d v2 --json", has: `"mode": "0400"`},
		{line: "snapshot diff AT/d v1 v2", out: "attributes  a\nremoved     c\\x1b\n"},
		{line: "snapshot diff AT/d v1 v2 --exit-code", code: exitError, has: "removed"},
		{line: "snapshot diff AT/d v1 kept --exit-code --json", out: "[]\n"},
		{line: "snapshot verify AT/d v1", code: exitcode.DataLost, has: `gone      c\x1b`, errs: "no longer has: 1"},
		{line: "snapshot verify AT/d kept", has: "intact"},

		{line: "snapshot ls AT/copies --stored", has: "sha256:"},
		{line: "--user eve snapshot ls AT/copies --stored", code: exitPermission, has: "NAME", errs: "superuser"},
		{line: "--user eve snapshot import AT/elsewhere kept --from AT/d", code: exitPermission, errs: "superuser"},
		{line: "snapshot import AT/elsewhere kept --from AT/d", code: exitNotFound, errs: "--stored"},
		{line: "snapshot create AT/elsewhere kept --copy-to AT/copies", code: exitExists, errs: "with this name"},
		{line: "fs ls AT/copies/.snapshot/kept", code: exitNotFound, errs: "not found"},
		{line: "snapshot import AT/elsewhere kept --from AT/copies", has: "(imported)"},
		{line: "--user eve fs cat AT/elsewhere/.snapshot/kept/a", code: exitPermission, errs: "eve"},
		{line: "snapshot chmod AT/elsewhere kept --owner eve"},
		{line: "snapshot prune AT/copies", has: "removed: 0"},
		{line: "snapshot prune AT/copies kept", code: exitWrongState, errs: "in use"},
		{line: "--user eve fs cat AT/elsewhere/.snapshot/kept/c\x1b", out: "333"},
		{line: "snapshot ls AT", has: "imported"},
		{line: "snapshot show AT/d none", code: exitNotFound, errs: "no dataset snapshot"},
		{line: "__complete snapshot diff AT/d/ v1 k", has: "kept\n", errs: "Completion ended"},
		{line: "__complete snapshot create AT/e", has: "AT/elsewhere/\n", errs: "Completion ended"},
	})
}
