//go:build e2e

package cli

import (
	"strings"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestPermissions runs each command as the owner, a group member and another user. A denied command
// must exit with 5, name the path and change nothing.
func TestPermissions(t *testing.T) { testenv.Virtual(t, testPermissions) }

func testPermissions(t *testing.T) {
	testenv.NeedRoot(t)
	s, at := newShellWithDir(t)
	tree := at + "/t"
	s.ok("fs", "chmod", "755", at)

	fresh := func() {
		s.ok("fs", "rm", "-rf", tree)
		s.ok("fs", "mkdir", "--mode", "750", tree)
		s.play(tree, "",
			[]step{
				{line: "fs put - AT/f", in: "text"}, {line: "fs put - AT/own", in: "text"},
				{line: "fs setfattr -n user.x -v y AT/own"},
			})
		s.ok("fs", "chown", "-R", "daemon:adm", tree)
		s.ok("fs", "chmod", "640", tree+"/f")
		s.ok("fs", "chmod", "600", tree+"/own")
	}

	fresh()
	const yes, no = exitOK, exitPermission
	users := []struct{ what, user, groups string }{
		{"owner", "daemon", "daemon,adm"}, {"member", "bin", "bin,adm"}, {"stranger", "sys", "sys"},
	}
	for _, tt := range []struct {
		line    string
		want    [3]int // exit codes, in the order of users
		changes bool
	}{
		{"fs ls AT", [3]int{yes, yes, no}, false}, {"fs ls -d AT", [3]int{yes, yes, yes}, false},
		{"fs stat AT/f", [3]int{yes, yes, no}, false},
		{"fs test -f AT/f", [3]int{yes, yes, no}, false}, {"fs cat AT/f", [3]int{yes, yes, no}, false},
		{"fs cat AT/own", [3]int{yes, no, no}, false},
		{"fs head AT/own", [3]int{yes, no, no}, false}, {"fs checksum AT/own", [3]int{yes, no, no}, false},
		{"fs get AT/own -", [3]int{yes, no, no}, false},
		{"fs getfattr AT/own", [3]int{yes, no, no}, false}, {"fs stat AT/own", [3]int{yes, yes, no}, false},
		{"fs du AT", [3]int{yes, yes, no}, false},
		{"fs mkdir AT/new", [3]int{yes, no, no}, true}, {"fs touch AT/new", [3]int{yes, no, no}, true},
		{"fs touch AT/f", [3]int{yes, no, no}, true},
		{"fs put -f - AT/f", [3]int{yes, no, no}, true}, {"fs rm AT/f", [3]int{yes, no, no}, true},
		{"fs mv AT/f AT/g", [3]int{yes, no, no}, true},
		{"fs chmod 600 AT/f", [3]int{yes, no, no}, true}, {"fs chown daemon AT/f", [3]int{yes, no, no}, true},
		{"fs chown sys AT/f", [3]int{no, no, no}, true},
		{"fs chgrp sys AT/f", [3]int{no, no, no}, true}, {"fs setfattr -n user.a -v b AT/f", [3]int{yes, no, no}, true},
		// Even the owner cannot remove AT, because AT's parent directory belongs to root.
		{"fs rm -r AT", [3]int{no, no, no}, true},
		{"fs mount AT/m file:///tmp", [3]int{no, no, no}, true},
	} {
		for i, who := range users {
			before := s.ok("fs", "ls", "-R", tree)
			as := &shell{t: t, environ: append([]string{"FOREBAY_CLIENT_GROUPS=" + who.groups}, s.environ...)}
			args := append([]string{"--user", who.user}, strings.Fields(strings.ReplaceAll(tt.line, "AT", tree))...)
			code, _, errs := as.with(t.Context(), strings.NewReader("new"), args...)
			if code != tt.want[i] || (code != exitOK && !strings.Contains(errs, tree)) {
				t.Errorf("%s by the %s: code %d, want %d; %q", tt.line, who.what, code, tt.want[i], errs)
			}

			if code == exitOK && tt.changes {
				fresh()
			} else if after := s.ok("fs", "ls", "-R", tree); after != before {
				t.Errorf("%s by the %s changed\n%sto\n%s", tt.line, who.what, before, after)
			}
		}
	}
}
