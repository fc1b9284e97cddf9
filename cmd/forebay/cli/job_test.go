//go:build e2e

package cli

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/testenv"
)

// TestJobs submits, watches, lists and controls jobs, and checks that invalid jobs are rejected at
// submission.
func TestJobs(t *testing.T) { testenv.Virtual(t, testJobs) }

func testJobs(t *testing.T) {
	s, dir := newShellWithDir(t)
	src := localTree(t)
	s.ok("fs", "put", "-r", src, dir+"/in")

	s.play(dir, src, []step{
		{line: "job submit load AT/in --watch", has: "done"},
		{line: "job submit load AT/missing", code: exitNotFound, errs: "AT/missing"},
		{line: "job submit load AT/in/none*", has: ""},
		{line: "job submit copy AT/in AT/out --dry-run --watch", has: "to transfer"},
		{line: "fs test -e AT/out", code: exitError},
		{line: "job submit copy AT/in AT/out -w", has: "done"},
		{line: "job submit copy AT/in AT/out -w", has: " 0B transferred"},
		{line: "fs mkdir AT/out/extra"},
		{line: "job submit copy AT/in AT/out --delete --dry-run -w", has: "would remove AT/out/extra"},
		{line: "job submit copy AT/in AT/out --delete --verify -w", has: "  removed from the target: 1"},
		{line: "fs test -e AT/out/extra", code: exitError},
		{line: "job submit move AT/in AT/out2 --delete", code: exitUsage, errs: "--delete"},
		{line: "job submit move AT/in AT/in/deeper", code: exitUsage, errs: "the target is inside the source"},
		{line: "job submit move AT/in AT/no/where", code: exitNotFound, errs: "target's directory"},
		{line: "job submit move AT/in AT/moved -w", has: "done"},
		{line: "fs test -e AT/in", code: exitError},
		{line: "job submit dance AT/in", code: exitUsage, errs: "no such command"},
		{line: "job submit load AT/moved/zzz* -w", code: exitError, has: "no file matches"},
		{line: "job stat 99999", code: exitNotFound, errs: "no job 99999"},
		{line: "job submit load AT/moved --after 99999", code: exitNotFound, errs: "no job 99999"},
		{line: "job submit load AT/moved --priority 2", code: exitUsage, errs: "want -1 to 1"},
		{line: "job submit load AT/moved --priority 1 --after 1 -w", has: "done"},
		{line: "job submit check AT/moved --data -w", has: " 0 paths differ"},
		{line: "job submit check AT/none", code: exitNotFound, errs: "AT/none"},
		{line: "job watch x", code: exitUsage, errs: "want a number"},
		{line: "job ls", has: "KIND"},
		{line: "job history", has: "AT/in -> AT/moved"},
	})

	back := t.TempDir()
	s.ok("fs", "get", "-r", dir+"/moved", back+"/moved")
	sameTree(t, src, back+"/moved")
	s.ok("fs", "get", "-r", dir+"/out", back+"/out")
	sameTree(t, src, back+"/out")

	id := strings.TrimSpace(s.ok("job", "submit", "free", dir+"/out"))
	if j := s.object("job", "watch", id); j["state"] != "done" || j["kind"] != "free" || j["failed"] != 0.0 {
		t.Errorf("the job is %v", j)
	}

	s.fails(exitWrongState, "job", "pause", id)
	if jobs := s.array("job", "history"); len(jobs) < 5 || jobs[0]["id"].(float64) <= jobs[1]["id"].(float64) {
		t.Errorf("the history is %v", jobs)
	}

	s.play(dir, src, []step{
		{line: "--user eve job stat " + id, code: exitPermission, errs: "belongs to root"},
		{line: "--user eve job cancel " + id, code: exitPermission, errs: "belongs to root"},
		{line: "--user eve job history --json", out: "[]\n"},
	})
}

// TestSyncAndLists checks that sync removes extra files from the target, and that --from-file
// submits one job per 1,000 paths.
func TestSyncAndLists(t *testing.T) { testenv.Virtual(t, testSyncAndLists) }

func testSyncAndLists(t *testing.T) {
	s, dir := newShellWithDir(t)
	src := t.TempDir()
	local(t, src, map[string]string{"a b": "1", "c": "2", "list": dir + "/in/a b\r\n\n" + dir + "/in/c"})

	s.play(dir, src, []step{
		{line: "fs put -r LOCAL AT/in"},
		{line: "fs mkdir -p AT/out/extra"},
		{line: "job submit sync AT/in AT/out -w", has: "removed from the target: 1"},
		{line: "fs cat AT/out/c", out: "2"},
		{line: "job submit load --from-file LOCAL/list -w --json", has: `"done": 2`},
		{line: "job submit load AT/in/c --from-file - -w --json", in: dir + "/out\n", has: `"done": 4`},
		{line: "job submit load --from-file -", code: exitUsage, errs: "no path was given"},
		{line: "job submit load --from-file -", in: "relative", code: exitUsage, errs: "relative"},
		{line: "job submit load --from-file - -w", in: strings.Repeat(dir+"/out/c\n", 1000) + dir + "/out/a b",
			has: "out/a b\n  done"},
		{line: "job submit load --from-file - -w", in: strings.Repeat("/none\n", 1000) + dir + "/out/a b",
			code: exitNotFound, errs: "/none", has: "out/a b\n  done"},
		{line: "job submit load --from-file -", in: strings.Repeat("/abcdefg\n", jobcmd.MaxListBytes/8),
			code: exitUsage,
			errs: "split it"},
		{line: "job submit load --from-file LOCAL/none", code: exitNotFound, errs: "LOCAL/none"},
		{line: "job submit load", code: exitUsage, errs: "at least 1"},
	})
}
