//go:build e2e

package cli

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/testenv"
)

// twoStores mounts two directories at /a and /b, and puts a small tree into the first.
func twoStores(t *testing.T, s *shell) (disk string) {
	t.Helper()
	disk = t.TempDir()
	local(t, disk, map[string]string{"a/d/f": "one", "a/d/sub/g": "two", "b/other": ""})
	s.ok("fs", "mount", "/a", filepath.Join(disk, "a"))
	s.ok("fs", "mount", "/b", filepath.Join(disk, "b"))
	return disk
}

// TestVerbsOnTrees checks that each verb runs one job for a tree, that the job starts and ends
// without delay, and that it prints only the job's ID with --background.
func TestVerbsOnTrees(t *testing.T) {
	for _, flag := range []string{"--max-requests=1000", "--background"} {
		testenv.RunVirtual(t, flag, func(t *testing.T) {
			s := newShell(t)
			disk := twoStores(t, s)
			s.play("", "", []step{{line: "fs put -w MUST_CACHE - /a/d/new", in: "three"}})

			for i, c := range []struct{ line, kind, query, want string }{
				{"load /a/d", "load", "fs du /a/d", " 11 cached"},
				{"persist /a/d", "persist", "fs ls /a/d/new", " PERSISTED"},
				{"free /a/d", "free", "fs du /a/d", " 0 cached"},
				{"cp -r /a/d /a/e", "copy", "fs cat /a/e/sub/g", "two"},
				{"mv /a/e /b", "move", "fs cat /b/e/new", "three"},
				{"rm -r /a/d", "remove", "fs du /a", " 0 files"},
			} {
				began := time.Now()
				out := s.ok(strings.Fields("fs " + c.line + " " + flag)...)
				if flag == "--background" {
					if out != fmt.Sprintln(i+1) {
						t.Fatalf("%s printed %q", c.line, out)
					}
					out = s.ok("job", "watch", strings.TrimSpace(out))
				}

				limit := 100 * time.Millisecond
				if c.kind == "persist" { // As for ASYNC_THROUGH, heartbeats carry the order and its result.
					limit = 2500 * time.Millisecond
				}

				took := time.Since(began)
				if took > limit || !strings.Contains(out, fmt.Sprintf("job %d: %s ", i+1, c.kind)) ||
					!strings.Contains(out, "3 of 3 files done") {
					t.Errorf("%s took %v, and printed %q", c.line, took, out)
				}
				s.waits(c.want, strings.Fields(c.query)...)
			}

			if left := contents(t, filepath.Join(disk, "a")); len(left) != 0 {
				t.Errorf("the first store still has %v", left)
			}
		})
	}
}

// TestVerbTable checks when a verb needs no job, what it never replaces, and how it reports
// failures.
func TestVerbTable(t *testing.T) { testenv.Virtual(t, testVerbTable) }

func testVerbTable(t *testing.T) {
	s := newShell(t)
	disk := twoStores(t, s)
	s.play("", disk, []step{
		{line: "fs mv /a/d /a/e"}, {line: "fs mv -T /a/e /a/d"}, {line: "fs cp /a/d/f /b/f"},
		{line: "fs free /b/f", out: "/b/f: 1 files freed\n"}, {line: "fs rm -r /b/f"},
		{line: "job history --json", out: "[]\n"},

		{line: "fs mv --dry-run /a/d /a/e", has: "would move /a/d/f"}, {line: "fs test -e /a/e", code: exitError},
		{line: "fs mkdir /b/d"}, {line: "fs put - /b/d/f", in: "own"},
		{line: "fs mv /a/d /b", code: exitExists, errs: "/b/d"},
		{line: "fs mv /a/d/f /b/d", code: exitExists, errs: "/b/d/f"},
		{line: "fs cp -r /a/d /b", code: exitExists, has: "1 of 2 files done", errs: "/b/d/f"},
		{line: "fs cp -r --json /a/d /b", code: exitExists, has: `"failed": 1`, errs: "--force"},
		{line: "fs cat /b/d/f /b/d/sub/g", out: "owntwo"},
		{line: "fs cp -rf /a/d /b", has: "1 unchanged"}, {line: "fs cat /b/d/f", out: "one"},

		// A copy that lacks only its mark is no obstacle.
		{line: "fs setfattr -x forebay.copied /b/d/f"}, {line: "fs cp -r /a/d /b", has: "1 unchanged, 0 failed"},

		{line: "fs load /a/d"}, {line: "fs pin /a/d/f"},
		{line: "fs free /a/d", has: "1 unchanged, 0 failed", errs: "pinned files stay cached"},
		{line: "fs du /a/d", has: " 3 cached"},
		{line: "fs free -f /a/d/*"}, {line: "fs du /a/d", has: " 0 cached"},

		{line: "--user eve fs rm -r /a/d", code: exitPermission, errs: "/a/d"},
		{line: "--user eve fs free /a/d", code: exitPermission, has: "1 failed", errs: "/a/d/sub/g"},
		{line: "fs rm -r --cache-only --background /a/d", code: exitUsage, errs: "needs no job"},
		{line: "fs rm --background /a/d", code: exitUsage, errs: "--recursive"},
		{line: "fs rm -rf /a/none"}, {line: "fs rm -rf --background /a/none"},
		{line: "fs mv -fT /a/d /b/d", has: "2 of 2 files done"}, {line: "fs test -e /a/d", code: exitError},

		{line: "fs unpin /b/d/f"}, {line: "fs load /b/d"}, {line: "snapshot create /b/d v1", has: "v1"},
		{line: "fs free /b/d/.snapshot/v1", has: "2 of 2 files done"}, {line: "fs du /b/d", has: " 0 cached"},
		{line: "fs load /b/d/.snapshot/v1", has: "6B transferred"},
		{line: "fs cp -r /b/d/.snapshot/v1/sub /a", has: "1 of 1"}, {line: "fs cat /a/sub/g", out: "two"},
	})
}

// TestInterruptCancelsJob checks that Ctrl-C stops a verb's job, and says so.
func TestInterruptCancelsJob(t *testing.T) { testenv.Virtual(t, testInterruptCancelsJob) }

func testInterruptCancelsJob(t *testing.T) {
	s := newShell(t)
	disk := twoStores(t, s)
	for i := range 100 {
		local(t, disk, map[string]string{fmt.Sprint("a/many/", i): ""})
	}

	ctx, interrupt := context.WithCancel(t.Context())
	time.AfterFunc(3*time.Second, interrupt)
	code, _, errs := s.with(ctx, strings.NewReader(""), "fs", "rm", "-r", "--max-requests", "2", "/a/many")
	if code != exitInterrupted || !strings.Contains(errs, "job 1 was canceled") {
		t.Errorf("code %d: %s", code, errs)
	}

	time.Sleep(2 * time.Minute)
	s.prints([]string{"canceled"}, "job", "stat", "1")
	if left, err := os.ReadDir(filepath.Join(disk, "a/many")); len(left) < 50 || len(left) == 100 {
		t.Errorf("%d files are left: %v", len(left), err)
	}
}

// TestVerbWithoutExecutor checks that a verb neither hangs nor leaves a job that runs by surprise.
func TestVerbWithoutExecutor(t *testing.T) { testenv.Virtual(t, testVerbWithoutExecutor) }

func testVerbWithoutExecutor(t *testing.T) {
	dir := t.TempDir()
	port := freePorts(t, 2)
	address, journal := fmt.Sprint("127.0.0.1:", port), fmt.Sprint("127.0.0.1:", port+1)
	master := beginIn(t, []string{"XDG_STATE_HOME=" + dir}, "master",
		"--set", "master.address="+address, "--set", "master.http.address=",
		"--set", "master.journal.address="+journal, "--set", "master.journal.dir="+dir+"/journal",
		"--set", "master.metadata.dir="+dir+"/metadata")
	defer master.end()

	s := &shell{t: t, environ: []string{"FOREBAY_MASTERS=" + address, "FOREBAY_CLIENT_USER=root"}}
	s.waits("leader", "admin", "report")
	s.play("", twoStores(t, s), []step{
		{line: "fs rm -r /a/d", code: exitUnavailable,
			errs: "canceled before it started, because no worker is running"},
		{line: "job ls --json", out: "[]\n"},
		{line: "fs rm /a/d/f"},
		{line: "fs load --background /a/d", out: "2\n"}, {line: "job stat 2", has: "queued"},
	})
}
