package cli

import (
	"fmt"
	"testing"
)

// TestSetReplication checks that the minimum and maximum can be set separately, and that invalid
// values are rejected.
func TestSetReplication(t *testing.T) {
	s, dir := shared(t)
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
