//go:build e2e

package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// countText returns the end of a line of du.
func countText(dirs, files int, path string) string {
	return fmt.Sprintf("%10d files %8d dirs  %s\n", files, dirs, path)
}

// TestQuotas checks both limits for each way of adding to a tree, and that a refused write changes
// neither the namespace nor the under store.
func TestQuotas(t *testing.T) { testenv.Virtual(t, testQuotas) }

func testQuotas(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	local(t, dir, map[string]string{"q/old": "1234", "big": "123456789"})
	s.ok("fs", "mount", "/m", dir)

	s.play("/m", dir, []step{
		{line: "fs quota set AT/q", code: exitUsage, errs: "--inodes"},
		{line: "fs quota set --inodes -1 AT/q", code: exitUsage, errs: "positive"},
		{line: "fs quota set --inodes 1 AT/big", code: exitWrongState, errs: "only a directory"},
		{line: "--user eve fs quota set --inodes 9 AT/q", code: exitPermission, errs: "superuser"},
		{line: "fs quota set --bytes 0.5 AT/q", code: exitUsage, errs: "size"},
		{line: "fs quota set --inodes 3 --bytes 10 AT/q"},
		{line: "fs put - AT/q/new", in: "1234567", code: exitNoSpace, errs: "4 of the 10 bytes"},
		{line: "fs put -w MUST_CACHE - AT/q/new", in: "1234567", code: exitNoSpace, errs: "quota"},
		{line: "fs put -w THROUGH - AT/q/new", in: "1234567", code: exitNoSpace, errs: "quota"},
		{line: "fs put -f - AT/q/old", in: "12345678901", code: exitNoSpace, errs: "quota"},
		{line: "fs put -f - AT/q/new", in: "1234567", code: exitNoSpace, errs: "quota"},
		{line: "fs put -f - AT/q/new", in: "1"}, {line: "fs cat AT/q/new", out: "1"}, {line: "fs rm AT/q/new"},
		{line: "--user eve fs rm --cache-only AT/q/old", code: exitPermission, errs: "quota"},
		{line: "fs mv AT/big AT/q/big", code: exitNoSpace, errs: "quota"},
		{line: "fs du --sync AT/q", has: countText(1, 1, "AT/q")}, {line: "fs du --json AT/q", has: `"bytes":4,`},
		{line: "fs cat AT/q/old", out: "1234"},
		{line: "fs put -f - AT/q/old", in: "1234567890"},
		{line: "fs mkdir -p AT/q/a/b/c", code: exitNoSpace, errs: "quota"}, // creates a and b
		{line: "fs touch AT/q/a/b/f", code: exitNoSpace, errs: "3 of the 3 files and directories"},
		{line: "fs mv AT/q/old AT/q/a/old"}, // needs no room
		{line: "fs mv AT/q AT/moved"},
		{line: "fs quota ls", has: "AT/moved"},
	})

	wantFile(t, dir+"/big", "123456789")
	local(t, dir, map[string]string{"moved/foreign": "x"})

	s.play("/m", dir, []step{
		{line: "fs du --sync AT/moved", has: countText(3, 2, "AT/moved")},
		{line: "fs du --json AT/moved", has: `"bytes":11,`},
		{line: "fs quota ls AT/moved", has: "(over quota)"},
	})

	if out := s.doctor(); !strings.Contains(out, "/m/moved is over its quota") {
		t.Errorf("doctor: %s", out)
	}
	s.play("/m", dir, []step{{line: "fs quota clear AT/moved"}, {line: "fs touch AT/moved/f"}})
}

// TestQuotaStopsJob checks that concurrent writes do not exceed a quota together, and that a job
// fails at once.
func TestQuotaStopsJob(t *testing.T) { testenv.Virtual(t, testQuotaStopsJob) }

func testQuotaStopsJob(t *testing.T) {
	s := newShell(t)
	dir := t.TempDir()
	files := map[string]string{"q/old": ""}
	for i := range 40 {
		files[fmt.Sprint("source/", i)] = "123456"
	}

	local(t, dir, files)
	s.ok("fs", "mount", "/m", dir)
	s.play("/m", dir, []step{
		{line: "fs quota set --bytes 10 AT/q"},
		{line: "fs cp -r AT/source AT/q/copy", code: exitNoSpace, errs: "quota"},
	})
	if u := s.array("fs", "du", "--sync", "/m/q")[0]; u["bytes"].(float64) > 10 {
		t.Errorf("the directory is over its quota: %v", u)
	}
}

// TestRemoveJob checks that a removal in the background spares what another program has added,
// unless it is forced.
func TestRemoveJob(t *testing.T) { testenv.Virtual(t, testRemoveJob) }

func testRemoveJob(t *testing.T) {
	s := newShell(t)
	at := "/m"
	dir := t.TempDir()
	local(t, dir, map[string]string{"t/a/f": "x", "t/b/g": "y"})
	s.ok("fs", "mount", at, dir, "--sync", "never")
	s.ok("fs", "ls", "-R", at)
	local(t, dir, map[string]string{"t/a/foreign": "z"})

	watch := func(args ...string) int {
		id := fmt.Sprint(s.object(args...)["id"])
		code, _, _ := forebay(t, s.environ, "job", "watch", id)
		return code
	}

	if code := watch("fs", "rm", "-r", "--background", at+"/t"); code == exitOK {
		t.Error("the job reports success, although a file remains")
	}

	wantFile(t, dir+"/t/a/foreign", "z")
	if code := watch("fs", "rm", "-rf", "--background", at+"/t"); code != exitOK {
		t.Errorf("the forced job: code %d", code)
	}
	if _, err := os.Stat(filepath.Join(dir, "t")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after the forced job: %v", err)
	}
}
