package scenario

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestCheckBlocks checks that checkBlocks passes on a healthy cluster. It must report blocks of
// deleted files that workers still hold, and blocks that the block map lists for a dead worker.
func TestCheckBlocks(t *testing.T) {
	s := &Scenario{
		Name: "blocks", Masters: 1, Workers: 2, Clients: 1, Racks: 1, Duration: time.Minute, Rate: 1, FileSize: 5000,
		Mix: map[string]int{"write": 1}, WorkerLostAfter: time.Hour,
	}
	r := newRun(s, newWorld(t), Options{})
	u := newUser(r, 0, r.w.NewNode("c1", r.cluster.NodeConfig(0)))
	u.node.Go("user", func() {
		if u.node.Sleep(context.Background(), warmUp) == nil && u.connect() {
			for range 10 {
				ok(t, u.write(context.Background()))
			}
		}
	})
	judged := func(there map[dfs.InodeID]uint32, want string) {
		t.Helper()
		r.violations.Recorded, r.violations.Count = nil, 0
		ok(t, r.checkBlocks(t.Context(), there))
		if told := len(r.violations.Recorded) > 0; told != (want != "") ||
			told && !strings.Contains(r.violations.Recorded[0].What, want) {
			t.Errorf("%v, want %q", r.violations.Recorded, want)
		}
	}
	ok(t, r.step(t.Context(), 10*time.Second))
	n := len(r.heldBlocks())
	if n < 5 || n > 10 { // Some files have a TTL that has already evicted their blocks.
		t.Fatalf("workers hold %d blocks for 10 files", n)
	}
	judged(nil, "")
	judged(map[dfs.InodeID]uint32{}, fmt.Sprintf("workers hold blocks of %d deleted files", n))
	r.cluster.Workers[0].Crash()
	judged(nil, fmt.Sprintf("the block map has %d blocks, but workers hold ", n))
}

// TestSessionProbeExists checks that sessionEnds names a registered probe.
func TestSessionProbeExists(t *testing.T) {
	if !slices.Contains(host.Probes(), sessionEnds) {
		t.Errorf("no probe %q", sessionEnds)
	}
}
