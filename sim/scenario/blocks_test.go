package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/checks"
	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestCheckBlocks checks that CheckBlocks passes on a healthy cluster. It must report blocks of
// deleted files that workers still hold, and blocks that the block map lists for a dead worker.
func TestCheckBlocks(t *testing.T) {
	s := &spec.Scenario{
		Name: "blocks", Masters: 1, Workers: 2, Clients: 1, Racks: 1, Duration: time.Minute,
		Traffic: spec.Traffic{Rate: 1, Mix: map[string]int{"write": 1}},
		Data:    spec.Data{FileSize: 5000},
		Tuning:  spec.Tuning{WorkerLostAfter: time.Hour},
	}

	r := newRun(s, newWorld(t), Options{})
	u := user.New(r.State, 0, r.World.NewNode("c1", r.Cluster.NodeConfig(0)))
	u.Node.Go("user", func() {
		if u.Node.Sleep(context.Background(), spec.WarmUp) == nil && u.Connect() {
			for range 10 {
				ok(t, ops.ByName["write"](context.Background(), u))
			}
			ok(t, u.Client.WriteFile(context.Background(), "/tracked", []byte("x"),
				client.WithWriteType(dfs.WriteMustCache)))
		}
	})

	bounded := map[dfs.FileVersion]bool{}
	judged := func(there map[dfs.InodeID]uint64, want string) {
		t.Helper()
		r.Violations.Recorded, r.Violations.Count = nil, 0
		ok(t, r.checker.CheckBlocks(t.Context(), there, bounded))
		if told := len(r.Violations.Recorded) > 0; told != (want != "") ||
			(told && !strings.Contains(r.Violations.Recorded[0].What, want)) {
			t.Errorf("%v, want %q", r.Violations.Recorded, want)
		}
	}

	ok(t, r.checker.Step(t.Context(), 10*time.Second))
	n := len(r.checker.HeldBlocks())
	if n != 11 {
		t.Fatalf("workers hold %d blocks for 11 files", n)
	}

	judged(nil, "")
	judged(map[dfs.InodeID]uint64{}, fmt.Sprintf("workers hold blocks of %d deleted files", n))
	for _, w := range r.Cluster.Workers {
		w.Crash()
	}
	judged(nil, "has 1 blocks, but workers hold 0 that need tracking")
}

// TestSessionProbeExists checks that SessionEnds names a registered probe.
func TestSessionProbeExists(t *testing.T) {
	if !slices.Contains(host.Probes(), checks.SessionEnds) {
		t.Errorf("no probe %q", checks.SessionEnds)
	}
}
