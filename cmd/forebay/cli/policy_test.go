//go:build e2e

package cli

import (
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestPolicies adds, explains, enforces and removes policies, and checks that invalid ones are
// rejected.
func TestPolicies(t *testing.T) { testenv.Virtual(t, testPolicies) }

func testPolicies(t *testing.T) {
	s := newShell(t)
	s.ok("fs", "mkdir", "/logs")
	s.ok("fs", "mkdir", "/models")

	for _, p := range []string{"/logs/a.log", "/logs/b.txt", "/models/m", "/new"} {
		s.ok("fs", "put", "policy_test.go", p)
	}

	s.ok("fs", "put", "--write-type", "MUST_CACHE", "policy_test.go", "/models/volatile")
	s.play("", "", []step{
		{line: "policy run", code: exitNotFound, errs: "there are none"},
		{line: "policy add logs /logs/*.log --free"},
		{line: "policy add models /models --pin --replicas 2 --persist"},
		{line: "policy add fresh /models --free"},
		{line: "policy add gone /new --smaller-than 1MiB --younger-than 30d --expire"},
		{line: "policy add never /new --older-than 30d --pin --before gone"},
		{line: "policy add idle /models --unread-for 30d --free --before fresh"},
		{line: "policy add x /new --unread-for 2h --free", code: exitUsage, errs: "want a day or more"},
		{line: "policy explain /models/m", has: "no   idle (free): it is not unread for 720h"},
		{line: "policy ls", has: "unread for 720h"},
		{line: "policy rm idle"},
		{line: "policy add seen /models --read-within 7d --persist"},
		{line: "policy explain /models/m", has: "yes  seen (persist): it matches /models, read within 168h"},
		{line: "policy rm seen"},
		{line: "fs stat /models/m", has: "not read since 20"},
		{line: "policy add x /new", code: exitUsage, errs: "has no action"},
		{line: "policy add x /new --free --pin", code: exitUsage, errs: "cannot be combined"},
		{line: "policy add x /new --older-than 3x --pin", code: exitUsage, errs: "such as 12h or 30d"},
		{line: "policy add x /new --older-than 3d --younger-than 1h --pin", code: exitUsage, errs: "no file is older"},
		{line: "policy add x /new --move-to /new/old", code: exitUsage, errs: "overlap"},
		{line: "policy add x /new --move-to /nowhere/old", code: exitNotFound, errs: "/nowhere"},
		{line: "policy add x /new --pin --before missing", code: exitNotFound, errs: "no such policy"},
		{line: "--user eve policy add x /new --pin", code: exitPermission, errs: "only the superuser"},
		{line: "policy explain /models/m", has: "/models/m: pin, leave cached, persist, 2 replicas"},
		{line: "policy explain /logs/b.txt", has: "no policy applies"},
		{line: "policy explain /logs/a.log", has: "no   never (pin): it does not match /new"},
		{line: "policy explain /logs", code: exitWrongState, errs: "name a file in the directory"},
		{line: "policy ls", has: "smaller than 1.0MiB"},
		{line: "policy run", has: "done"},
		{line: "policy run", has: "done"}, // The first run may have started before the last policy was added.
		{line: "fs test -e /new", code: exitError},
		{line: "policy rm fresh missing", code: exitNotFound, errs: "no such policy"},
	})

	if got := s.object("fs", "stat", "/models/m"); got["pinned"] != true || got["replicationMin"] != 2.0 {
		t.Errorf("the model is %v", got)
	}
	if got := s.object("fs", "stat", "/models/volatile"); got["persist"] != "PERSISTED" {
		t.Errorf("the volatile file is %v", got)
	}
	if got := s.array("policy", "ls"); len(got) != 4 || got[2]["name"] != "never" || got[3]["expire"] != true {
		t.Errorf("the policies are %v", got)
	}
	s.waits(" 0 cached", "fs", "du", "/logs/a.log")
}

// TestArchivedFile checks a file that a --move-to policy has replaced with a symbolic link. cp, get
// and policy explain must use the moved file and not the link.
func TestArchivedFile(t *testing.T) { testenv.Virtual(t, testArchivedFile) }

func testArchivedFile(t *testing.T) {
	s, dir := newShellWithDir(t)
	here := t.TempDir()
	s.play(dir, here, []step{
		{line: "fs mkdir AT/logs AT/cold"},
		{line: "fs put - AT/logs/a", in: "MONDAY"},
		{line: "policy add moved AT/logs --larger-than 5 --move-to AT/cold"},
		{line: "policy run", has: "done"},
		{line: "policy run", has: "done"}, // The first run may have started before the policy was added.
		{line: "policy explain AT/logs/a", has: "yes  moved"},
		{line: "policy rm moved"},
		{line: "fs ls AT/logs", has: "-> "},
		{line: "fs cp -r AT/logs AT/backup"},
		{line: "fs get AT/logs/a LOCAL/a"},
		{line: "fs rm -r AT/cold"},
		{line: "fs cat AT/backup/a", out: "MONDAY"},
		{line: "fs put LOCAL/a AT/again"},
		{line: "fs cat AT/again", out: "MONDAY"},
	})
}
