package client

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
)

// TestLeavingIsLast: a worker that leaves is last for every block, however large it is, and the order of the others stays. Nothing new goes to it,
// also when there is no other one.
func TestLeavingIsLast(t *testing.T) {
	all := testWorkers(1, 2, 1<<40, 3)
	before := placement.NewRing(testWorkers(1, 2, 1<<40, 3))
	all[2].Decommissioning = true
	r := placement.NewRing(all)
	for i := range 20_000 {
		b := testBlock(i)
		ranked := r.Rank(b, 4)
		if ranked[3].ID != "worker-2" || r.First(b) != ranked[0] || len(staying(ranked)) != 3 || len(staying(r.Rank(b, 2))) != 2 {
			t.Fatalf("block %v: the leaving worker is not the last of %v", b, ranked)
		}
		others := ranked[:3]
		for _, w := range before.Rank(b, 4) {
			if w.ID != "worker-2" {
				if others[0].ID != w.ID {
					t.Fatalf("block %v: the others changed their order", b)
				}
				others = others[1:]
			}
		}
	}
	for i := range all {
		all[i].Decommissioning = i != 1
	}
	r = placement.NewRing(all)
	p := &places{c: &core{workers: &workerList{}}, live: r, block: testBlock(1), ranked: r.Rank(testBlock(1), 4), inUse: map[dfs.WorkerID]bool{}, failed: map[dfs.WorkerID]bool{}}
	if a, b := p.take(), p.take(); a == nil || a.ID != "worker-1" || b != nil {
		t.Errorf("places at %v and %v", a, b)
	}
}
