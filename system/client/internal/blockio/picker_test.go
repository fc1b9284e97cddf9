package blockio

import (
	"fmt"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
)

// TestDecommissioningRanksLast checks that a decommissioning worker ranks last without reordering
// the others, and is never picked for a replica.
func TestDecommissioningRanksLast(t *testing.T) {
	all := testWorkers(1, 2, 1<<40, 3)
	before := placement.NewRing(testWorkers(1, 2, 1<<40, 3))
	all[2].Decommissioning = true
	r := placement.NewRing(all)
	for i := range 20_000 {
		b := testBlock(i)
		ranked := r.Rank(b, 4)
		if ranked[3].ID != "worker-2" || r.First(b) != ranked[0] || len(inService(ranked)) != 3 ||
			len(inService(r.Rank(b, 2))) != 2 {
			t.Fatalf("block %v: the decommissioning worker is not the last of %v", b, ranked)
		}

		others := ranked[:3]
		for _, w := range before.Rank(b, 4) {
			if w.ID != "worker-2" {
				if others[0].ID != w.ID {
					t.Fatalf("block %v: the order of the other workers changed", b)
				}
				others = others[1:]
			}
		}
	}

	for i := range all {
		all[i].Decommissioning = i != 1
	}

	r = placement.NewRing(all)
	p := &replicaPicker{
		c: &engine{workers: &workerList{}}, live: r, block: testBlock(1), ranked: r.Rank(testBlock(1), 4),
		failed: map[dfs.WorkerID]bool{},
	}
	if a, b := p.take(), p.take(); a == nil || a.ID != "worker-1" || b != nil {
		t.Errorf("picked %v and %v, want worker-1 and nil", a, b)
	}
}

func testWorkers(capacities ...int64) []Worker {
	var workers []Worker
	for i, c := range capacities {
		workers = append(workers, Worker{
			ID: dfs.WorkerID(fmt.Sprintf("worker-%d", i)), Address: fmt.Sprintf("10.0.0.%d:1", i),
			Tiers: []placement.Tier{
				{Name: "SSD", CapacityBytes: c}, {Name: "HDD", CapacityBytes: 1 << 50, Failed: true},
			},
		})
	}
	return workers
}

func testBlock(i int) dfs.BlockID {
	return dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(1000 + i/3), Version: 1}, Index: uint32(i % 3)}
}

// TestReplicaPicker checks that replicas get distinct workers and that failed workers are skipped.
func TestReplicaPicker(t *testing.T) {
	live := placement.NewRing(testWorkers(1, 1, 1))
	p := &replicaPicker{
		live: live, ranked: live.Rank(testBlock(1), 3), failed: map[dfs.WorkerID]bool{},
	}
	a, b := p.take(), p.take()
	if a == nil || b == nil || a.ID == b.ID {
		t.Fatalf("got %v and %v, want two workers", a, b)
	}

	p.fail(a)
	c := p.take()
	if c == nil || c.ID == a.ID || c.ID == b.ID {
		t.Fatalf("got %v after %v failed, want the third", c, a)
	}

	if d := p.take(); d != nil {
		t.Fatalf("got %v, want none", d)
	}
}

// TestReplicasHaveDistinctAddresses checks that a worker which has changed its ID during a write
// gets no second replica.
func TestReplicasHaveDistinctAddresses(t *testing.T) {
	p := &replicaPicker{ranked: []*Worker{{ID: "old", Address: "a:1"}}}
	p.take()

	p.ranked = []*Worker{{ID: "new", Address: "a:1"}, {ID: "other", Address: "b:1"}}
	if w := p.take(); w.ID != "other" {
		t.Errorf("the second replica goes to %s", w.ID)
	}
}
