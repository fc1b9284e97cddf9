//go:build e2e

package cli

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestShares checks who may set and see cache shares, and which limits are refused.
func TestShares(t *testing.T) { testenv.Virtual(t, testShares) }

func testShares(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	local(t, dir, map[string]string{"a/f": "1", "b/f": "2"})
	s.ok("fs", "mount", "/m", dir)

	s.play("/m", dir, []step{
		{line: "fs share set AT/a", code: exitUsage, errs: "--guaranteed"},
		{line: "fs share set --max 0.5 AT/a", code: exitUsage, errs: "percentage"},
		{line: "fs share set --max NaN% AT/a", code: exitUsage, errs: "0.01% to 100%"},
		{line: "fs share set --max 101% AT/a", code: exitUsage, errs: "0.01% to 100%"},
		{line: "fs share set --max 1% AT/a/f", code: exitWrongState, errs: "only a directory"},
		{line: "--user eve fs share set --max 1% AT/a", code: exitPermission, errs: "superuser"},
		{line: "fs share set --guaranteed 60.5% AT/a"},
		{line: "fs share set --max 50% AT/a", code: exitUsage, errs: "exceeds the maximum"},
		{line: "fs share set --guaranteed 40% AT/b", code: exitNoSpace, errs: "only 39.5%"},
		{line: "fs share ls", has: "(60.5%)"},
		{line: "fs share clear AT/a"},
		{line: "fs share set --guaranteed 40% AT/b"},
		{line: "fs chmod 700 AT/b"},
		{line: "fs share ls --json", has: "AT/b"},
	})

	if out := s.ok("--user", "eve", "fs", "share", "ls"); strings.Contains(out, "/m/b") {
		t.Errorf("another user sees the share of a private directory:\n%s", out)
	}
}

// TestPinBeyondShare checks that pin fails if a maximum, or the guarantees of others, leave too
// little space.
func TestPinBeyondShare(t *testing.T) { testenv.Virtual(t, testPinBeyondShare) }

func testPinBeyondShare(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	large := strings.Repeat("x", 1<<20)
	local(t, dir, map[string]string{"a/large": large, "a/small": "1", "b/inner/large": large, "c/large": large})
	s.ok("fs", "mount", "/m", dir)
	s.ok("fs", "share", "set", "--max", "0.05%", "/m/a")
	s.ok("fs", "share", "set", "--guaranteed", "99.9%", "/m/b/inner")
	testenv.Until(t, "a worker reports the shares", func() bool {
		return strings.Contains(s.ok("fs", "share", "ls"), "MiB (99.9%)")
	})

	s.play("/m", dir, []step{
		{line: "fs pin AT/a/small"},
		{line: "fs pin AT/b"},
		{line: "fs pin AT/a", code: exitNoSpace, errs: "share of /m/a protects only"},
		{line: "fs pin AT/a/large", code: exitNoSpace, errs: "share of /m/a protects only"},
		{line: "fs pin AT", code: exitNoSpace, errs: "share of /m/a protects only"},
		{line: "fs pin AT/c", code: exitNoSpace, errs: "outside the guaranteed shares"},
		{line: "fs unpin AT"},
	})
}
