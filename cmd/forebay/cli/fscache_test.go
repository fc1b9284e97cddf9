package cli

import (
	"fmt"
	"testing"
)

// TestSetReplication: each number is set by itself, and what cannot be is refused.
func TestSetReplication(t *testing.T) {
	s, dir := shared(t)
	s.play(dir, "", []step{
		{line: "fs touch AT/f"},
		{line: "fs setReplication AT/f", code: exitUsage, errs: "--min, --max or both"},
		{line: "fs setReplication --max 2 AT", code: exitWrongState, errs: "give -R"},
		{line: "fs setReplication -R --max 2 AT"},
		{line: "fs set-replication --min 1 AT/f"},
		{line: "fs setReplication --min 3 AT/f", code: exitUsage, errs: "AT/f"},
		{line: "--user somebody fs setReplication --max 1 AT/f", code: exitPermission, errs: "somebody"},
	})
	if got := fmt.Sprint(s.object("fs", "stat", dir+"/f")["replicationMinMaxDurable"].([]any)[:2]); got != "[1 2]" {
		t.Errorf("the least and the most are %s", got)
	}
}
