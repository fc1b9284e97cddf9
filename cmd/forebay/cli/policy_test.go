//go:build e2e

package cli

import (
	"io"
	"os"
	"path/filepath"
	"strings"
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
		{line: "policy add gone /new --smaller-than 1MiB --younger-than 30d --expire --yes", errs: "would now remove"},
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

// TestPolicyMovesFile checks that a --move-to policy leaves nothing at a file's old path.
func TestPolicyMovesFile(t *testing.T) { testenv.Virtual(t, testPolicyMovesFile) }

func testPolicyMovesFile(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, "", []step{
		{line: "fs mkdir AT/logs AT/cold"},
		{line: "fs put - AT/logs/a", in: "MONDAY"},
		{line: "policy add moved AT/logs --larger-than 5 --move-to AT/cold --yes", errs: "move 1 files"},
		{line: "policy run", has: "done"},
		{line: "fs stat AT/logs/a", code: exitNotFound, errs: "AT/logs/a"},
		{line: "fs cat AT/coldAT/logs/a", out: "MONDAY"},
	})
}

// TestPolicyNeedsConfirmation checks that no change of the policies removes or moves files before
// the user has seen their number and agreed.
func TestPolicyNeedsConfirmation(t *testing.T) { testenv.Virtual(t, testPolicyNeedsConfirmation) }

func testPolicyNeedsConfirmation(t *testing.T) {
	s, dir := newShellWithDir(t)
	store := t.TempDir()
	s.play(dir, store, []step{
		{line: "fs mkdir AT/cold"},
		{line: "fs mount AT/m LOCAL --sync 1h"},
		{line: "fs put - AT/m/small", in: "1"},
		{line: "fs put - AT/m/large", in: "12345"},
		{line: "fs ls AT/m"},
	})

	if err := os.WriteFile(filepath.Join(store, "unseen"), []byte("123"), 0o644); err != nil {
		t.Fatal(err)
	}

	s.play(dir, store, []step{
		{line: "policy add p AT/m --expire", in: "y\n", code: exitUsage, errs: "remove 3 files (9B) and move 0 files"},
		{line: "policy add p AT/m/*e --move-to AT/cold", code: exitUsage, errs: "move 1 files (5B)"},
		{line: "policy add p AT/none --expire", code: exitUsage, errs: "--yes"},
		{line: "--user eve policy add p AT/m --expire", code: exitPermission, errs: "only the superuser"},
		{line: "policy explain AT/m/large", has: "no policy applies"},

		{line: "policy add p AT/m --pin"},
		{line: "policy add p AT/m --larger-than 4 --expire", code: exitUsage, errs: "remove 1 files (5B)"},

		{line: "policy add keep AT/m --expire=false --before p"},
		{line: "policy add p AT/m --expire --yes", errs: "remove 0 files"},
		{line: "policy add keep AT/m/small --expire=false", code: exitUsage, errs: "remove 2 files (8B)"},
		{line: "policy rm keep", code: exitUsage, errs: "remove 3 files"},
		{line: "policy run", has: "done"},
		{line: "fs cat AT/m/large", out: "12345"},
	})

	for _, answer := range []string{"", "n", "y"} {
		term := newTerminal(t)
		if _, err := term.pty.WriteString(answer + "\n"); err != nil {
			t.Fatal(err)
		}

		code := Main(t.Context(), []string{"policy", "rm", "keep"},
			Streams{In: term.Tty, Out: io.Discard, Err: term.Tty}, s.environ)
		shown := term.Close()
		if (code == 0) != (answer == "y") || !strings.Contains(shown, "remove 3 files") {
			t.Errorf("the answer %q gave code %d after %q", answer, code, shown)
		}
	}

	s.play(dir, store, []step{{line: "policy run", has: "done"}, {line: "fs test -e AT/m/large", code: exitError}})
}
