package admin

import (
	"io"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

func reportsOf(builds string) []masterReport {
	var reports []masterReport
	for build := range strings.FieldsSeq(builds) {
		r := masterReport{report: &pb.ReportResponse{Version: build}}
		if build == "down" {
			r = masterReport{err: io.EOF}
		}
		reports = append(reports, r)
	}

	return reports
}

// TestCheckBuild checks which masters make a server wait during an upgrade.
func TestCheckBuild(t *testing.T) {
	for _, c := range []struct {
		build, masters string
		wait           bool
	}{
		{"v0.2.0", "v0.2.0 v0.2.0 down", false},
		{"v0.2.0", "v0.2.0 v0.2.0 v0.1.9", true},
		{"v0.2.0", "v0.2.0 down down", true},
		{"v0.2.0", "v0.10.0 v0.2.1 v0.2.0", false},
		{"v0.2.0", "v0.3.0-rc1", true},
		{"v0.2.0-5-gabc", "v0.2.0", true},
		{"0.2.0", "0.3.0", false},
		{"abc", "abc", false},
		{"abc", "def", true},
		{"abc", "", true},
	} {
		if err := checkBuild(reportsOf(c.masters), c.build); (err != nil) != c.wait {
			t.Errorf("%s with the masters %q: got %v, want waiting to be %v", c.build, c.masters, err, c.wait)
		}
	}
}

// TestCheckSettled checks that an upgrade is told apart from a master that is only down.
func TestCheckSettled(t *testing.T) {
	if err := checkSettled(reportsOf("a a a")); err != nil {
		t.Errorf("one build gave %v", err)
	}
	if err := checkSettled(reportsOf("a down a")); err == nil || dfs.IsKind(err, dfs.Conflict) {
		t.Errorf("a master that is down gave %v", err)
	}
	if err := checkSettled(reportsOf("a down b")); !dfs.IsKind(err, dfs.Conflict) {
		t.Errorf("two builds gave %v", err)
	}
}
