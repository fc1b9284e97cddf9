//go:build e2e

package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestSetReplication checks that the minimum and maximum can be set separately, and that invalid
// values are rejected.
func TestSetReplication(t *testing.T) { testenv.Virtual(t, testSetReplication) }

func testSetReplication(t *testing.T) {
	s, dir := newShellWithDir(t)
	s.play(dir, "", []step{
		{line: "fs touch AT/f"},
		{line: "fs setReplication AT/f", code: exitUsage, errs: "--min, --max or both"},
		{line: "fs setReplication --max 2 AT", code: exitWrongState, errs: "use -R"},
		{line: "fs setReplication -R --max 2 AT"},
		{line: "fs set-replication --min 1 AT/f"},
		{line: "fs setReplication --min 3 AT/f", code: exitUsage, errs: "AT/f"},
		{line: "--user eve fs setReplication --max 1 AT/f", code: exitPermission, errs: "eve"},
	})

	stat := s.object("fs", "stat", dir+"/f")
	if got := fmt.Sprint(stat["replicationMin"], stat["replicationMax"]); got != "1 2" {
		t.Errorf("the minimum and maximum are %s", got)
	}
}

// TestPrefetch checks that a plan can be announced and canceled, and that bad input is rejected.
func TestPrefetch(t *testing.T) { testenv.Virtual(t, testPrefetch) }

func testPrefetch(t *testing.T) {
	s, dir := newShellWithDir(t)
	local := t.TempDir()
	for name, text := range map[string]string{
		"good": "f\n\n" + dir + "/f\r\n", "missing": "f\nnone\n", "dir": dir, "empty": "",
	} {
		if err := os.WriteFile(filepath.Join(local, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}

	order := "fs prefetch AT --order " + local
	s.play(dir, "", []step{
		{line: "fs put " + local + "/good AT/f"},
		{line: order + "/missing", code: exitNotFound, errs: "AT/none"},
		{line: order + "/dir", code: exitWrongState, errs: "directory"},
		{line: order + "/empty", code: exitUsage, errs: "one path on each line"},
		{line: "fs prefetch --cancel soon", code: exitUsage, errs: "want the ID"},
	})

	plan := s.object("fs", "prefetch", dir, "--order", local+"/good")
	if fmt.Sprint(plan["files"]) != "2" {
		t.Errorf("the plan is %v", plan)
	}

	cancel := fmt.Sprint("fs prefetch --cancel ", plan["plan"])
	s.play(dir, "", []step{{line: cancel}, {line: cancel, code: exitNotFound, errs: "no worker has this plan"}})
}
