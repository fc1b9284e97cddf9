package client

import (
	"fmt"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
)

func testWorkers(capacities ...int64) []Worker {
	var workers []Worker
	for i, c := range capacities {
		workers = append(workers, Worker{
			ID: dfs.WorkerID(fmt.Sprintf("worker-%d", i)), Address: fmt.Sprintf("10.0.0.%d:1", i),
			Tiers: []Tier{{Name: "SSD", CapacityBytes: c}, {Name: "HDD", CapacityBytes: 1 << 50, Failed: true}},
		})
	}
	return workers
}

func testBlock(i int) dfs.BlockID {
	return dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(1000 + i/3), Version: 1}, Index: uint32(i % 3)}
}

// TestNodePlacement: copies get distinct workers, failed ones are passed over.
func TestPlaces(t *testing.T) {
	live := placement.NewRing(testWorkers(1, 1, 1))
	p := &places{live: live, ranked: live.Rank(testBlock(1), 3), inUse: map[dfs.WorkerID]bool{}, failed: map[dfs.WorkerID]bool{}}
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
