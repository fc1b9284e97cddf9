package admin

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

var (
	leader   = masterReport{report: &pb.ReportResponse{Node: "m1", Serving: true}}
	follower = masterReport{report: &pb.ReportResponse{Node: "m2", Problems: []string{"its disk is full"}}}
	down     = masterReport{err: dfs.Errorf(dfs.Unavailable, "query master", "m3", "connection refused")}
)

func TestMasterProblems(t *testing.T) {
	for name, tt := range map[string]struct {
		reports []masterReport
		want    int
	}{
		"healthy":              {[]masterReport{leader}, 0},
		"a follower's problem": {[]masterReport{leader, follower}, 1},
		"one master down":      {[]masterReport{down, leader}, 1},
		"no leader":            {[]masterReport{follower}, 2},
		"all masters down":     {[]masterReport{down, down}, 3},
		"no masters":           {nil, 1},
	} {
		if got := masterProblems(tt.reports); len(got) != tt.want {
			t.Errorf("%s: got %q, want %d problems", name, got, tt.want)
		}
	}
}

// TestMissingLeader checks that doctor blames the masters only if their reports show a fault.
func TestMissingLeader(t *testing.T) {
	refused := masterReport{address: "a:1", err: dfs.Errorf(dfs.Unauthenticated, "query master", "", "no token")}
	following := masterReport{address: "b:1", report: &pb.ReportResponse{Node: "m2", Leader: "a:1"}}
	for name, tt := range map[string]struct {
		reports []masterReport
		want    string
	}{
		"refused by all":       {[]masterReport{refused}, "nothing was checked"},
		"none is reachable":    {[]masterReport{down, down}, "nothing was checked"},
		"refused by leader":    {[]masterReport{refused, following}, "the leader at a:1 gave no report"},
		"no leader is elected": {[]masterReport{down, follower}, "no master is serving"},
	} {
		if got := missingLeader(tt.reports); !strings.Contains(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestBestReport(t *testing.T) {
	if r, err := bestReport([]masterReport{down, follower, leader}); err != nil || r != leader.report {
		t.Errorf("got %v, %v; want the leader's report", r, err)
	}
	if r, err := bestReport([]masterReport{follower, down}); err != nil || r != follower.report {
		t.Errorf("got %v, %v; want the follower's report", r, err)
	}
	if _, err := bestReport([]masterReport{down}); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("got %v, want Unavailable", err)
	}
}

func TestWithLeaderHint(t *testing.T) {
	err := withLeaderHint(&dfs.Error{Kind: dfs.NotLeader, Leader: "x:1"})
	if dfs.KindOf(err) != dfs.NotLeader || !strings.Contains(dfs.DetailOf(err), "x:1") {
		t.Errorf("got %v, want NotLeader naming x:1", err)
	}
	if err := withLeaderHint(context.Canceled); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the error unchanged", err)
	}
}
