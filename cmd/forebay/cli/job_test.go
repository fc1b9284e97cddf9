//go:build e2e

package cli

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/fscmd"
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
		{line: "fs load AT/in", has: "done"},
		{line: "fs load AT/missing --background", code: exitNotFound, errs: "AT/missing"},
		{line: "fs load AT/in/none* --background", has: ""},
		{line: "fs cp -rTf AT/in AT/out --dry-run", has: "to transfer"},
		{line: "fs test -e AT/out", code: exitError},
		{line: "fs cp -rTf AT/in AT/out", has: "done"},
		{line: "fs cp -rTf AT/in AT/out", has: " 0B transferred"},
		{line: "fs mkdir AT/out/extra"},
		{line: "fs cp -rTf AT/in AT/out --delete --dry-run", has: "would remove AT/out/extra"},
		{line: "fs cp -rTf AT/in AT/out --delete --verify", has: "  removed from the target: 1"},
		{line: "fs test -e AT/out/extra", code: exitError},
		{line: "fs mv -Tf AT/in AT/out2 --delete --background", code: exitUsage, errs: "--delete"},
		{line: "fs mv -Tf AT/in AT/in/deeper --background", code: exitUsage, errs: "the target is inside the source"},
		{line: "fs mv -Tf AT/in AT/no/where --background", code: exitNotFound, errs: "target's directory"},
		{line: "fs mv AT/in AT/moved --after 1", has: "done"},
		{line: "fs test -e AT/in", code: exitError},
		{line: "job submit dance AT/in", code: exitUsage, errs: "no such command"},
		{line: "fs load AT/moved/zzz*", code: exitNotFound, errs: "no file matches"},
		{line: "job stat 99999", code: exitNotFound, errs: "no job 99999"},
		{line: "fs load AT/moved --after 99999 --background", code: exitNotFound, errs: "no job 99999"},
		{line: "fs load AT/moved --priority 2 --background", code: exitUsage, errs: "want -1 to 1"},
		{line: "fs load AT/moved --priority 1 --after 1", has: "done"},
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

	id := strings.TrimSpace(s.ok("fs", "free", "--background", dir+"/out"))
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
		{line: "fs cp -rT --delete AT/in AT/out", has: "removed from the target: 1"},
		{line: "fs cat AT/out/c", out: "2"},
		{line: "fs load --from-file LOCAL/list --json", has: `"done": 2`},
		{line: "fs load AT/in/c --from-file - --json", in: dir + "/out\n", has: `"done": 4`},
		{line: "fs load --from-file - --background", code: exitUsage, errs: "no path was given"},
		{line: "fs load --from-file - --background", in: "relative", code: exitUsage, errs: "relative"},
		{line: "fs load --from-file -", in: strings.Repeat(dir+"/out/c\n", 1000) + dir + "/out/a b",
			has: "out/a b\n  done"},
		{line: "fs load --from-file -", in: strings.Repeat("/none\n", 1000) + dir + "/out/a b",
			code: exitNotFound, errs: "/none", has: "out/a b\n  done"},
		{line: "fs load --from-file - --background", in: strings.Repeat("/abcdefg\n", fscmd.MaxListBytes/8),
			code: exitUsage,
			errs: "too large"},
		{line: "fs load --from-file - --json",
			in:   "\ufeff" + dir + "/in/c\r\n/none\r\nrelative\r\n \r\n" + dir + "/out/a*",
			code: exitNotFound, errs: "relative", has: `"done": 2`},
		{line: "fs load --from-file - --json", in: dir + "/in/c\r\n\r\n/\xe9\r\n" + dir + "/out/c\r\n",
			code: exitUsage, errs: "line 3 is in another encoding than UTF-8", has: `"done": 2`},
		{line: "fs load --from-file -", in: "/\xe9", code: exitUsage, errs: "line 1 is in another encoding"},
		{line: "fs load --from-file LOCAL/none --background", code: exitNotFound, errs: "LOCAL/none"},
		{line: "fs load --background", code: exitUsage, errs: "at least 1"},
	})
}
