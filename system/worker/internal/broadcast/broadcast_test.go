package broadcast

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/peers"
)

func fileOf(inode int, length int64) *blockstore.Ref {
	return &blockstore.Ref{
		File: dfs.FileVersion{Inode: dfs.InodeID(inode), Version: 1}, Length: length, BlockSize: 64 << 20,
		Persisted: true,
	}
}

// TestTreeShape fills a tree, and checks its depth, its fan-out and its links between zones.
func TestTreeShape(t *testing.T) {
	for _, zones := range []int{1, 3, 100} {
		tr := newTree("0", "z0", 1<<30)
		for i := 1; i < maxMembers; i++ {
			tr.join(fmt.Sprint(i), fmt.Sprint("z", i%zones))
		}

		children := map[int]int{}
		crossings := 0
		for i, m := range tr.members[1:] {
			children[m.parent]++
			if m.zone != tr.members[m.parent].zone {
				crossings++
			}

			path := tr.ancestors(i + 1)
			if len(path) > peers.MaxAncestors/2 || path[len(path)-1] != "0" || children[m.parent] > fanout {
				t.Fatalf("%d zones: %s is child %d, below %v", zones, m.address, children[m.parent], path)
			}
		}

		if children[0] != 1 || crossings > 2*(zones-1) {
			t.Errorf("%d zones: the root has %d children, and %d links cross zones", zones, children[0], crossings)
		}

		if index, ok := tr.join("7", "z0"); index != 7 || !ok {
			t.Errorf("a repeated join returned %d, %v", index, ok)
		}
		if _, ok := tr.join("late", "z0"); ok {
			t.Error("a full tree has accepted a worker")
		}
	}
}

// TestDemand checks which patterns of reads make a page hot.
func TestDemand(t *testing.T) {
	const page = dfs.PageSizeBytes
	for name, tc := range map[string]struct {
		reads, readers, files int
		length, bytes, stride int64
		interval              time.Duration
		hot                   bool
	}{
		"three readers of a model":  {3, 3, 1, 1 << 30, page, 0, time.Second, true},
		"two readers, repeatedly":   {50, 2, 1, 1 << 30, page, 0, 0, false},
		"readers a minute apart":    {50, 50, 1, 1 << 30, page, 0, time.Minute, false},
		"different pages":           {50, 50, 1, 1 << 30, page, page, 0, false},
		"different records":         {256, 256, 1, 1 << 30, 4096, 4096, 0, false},
		"a small file, rarely":      {100, 100, 1, 1000, 1000, 0, 0, false},
		"a small file, often":       {1000, 100, 1, 1000, 1000, 0, 0, true},
		"many small files, as much": {100_000, 99, 100, 1000, 1000, 0, 0, false},
	} {
		d := &demand{}
		d.pages.Limit = maxPages
		hot := false
		for i := range tc.reads {
			hot = !d.add(time.Unix(1e9, 0).Add(time.Duration(i)*tc.interval), Read{
				Reader: &proto.Reader{Id: uint64(1 + i%tc.readers)}, File: fileOf(1+i%tc.files, tc.length),
				Offset: int64(i) * tc.stride, Bytes: tc.bytes,
			}).IsZero() || hot
		}

		if hot != tc.hot {
			t.Errorf("%s: hot = %v", name, hot)
		}
	}
}

// TestChoiceOfRelay checks that a reader gets its own machine's worker, or else one in its zone
// that has not failed it.
func TestChoiceOfRelay(t *testing.T) {
	var workers []placement.Worker
	for _, name := range []string{"a1", "b1", "b2", "b3"} {
		workers = append(workers, placement.Worker{
			ID: dfs.WorkerID(name), Address: name, Machine: name, Zone: name[:1],
			Tiers: []placement.Tier{{CapacityBytes: 1}}, Decommissioning: name == "b3",
		})
	}

	ring := placement.NewRing(workers)
	root := New(&host.Real{}, Config{
		Address: "a1", Machine: "a1", Zone: "a", Ring: func(context.Context) *placement.Ring { return ring },
	})
	refer := func(id uint64, machine string, failed ...string) string {
		reader := &proto.Reader{Id: id, Machine: machine, Zone: "b", FailedRelays: failed}
		return root.Refer(t.Context(), Read{Reader: reader, File: fileOf(1, 1<<30), Bytes: 1 << 20}).GetAddress()
	}

	got := []string{
		refer(1, "b1"), refer(2, "b2"), refer(3, "b2"), refer(4, "a1"), refer(5, "b1", "b1"),
		refer(6, "b3", "b1", "b2"),
	}
	if want := []string{"", "", "b2", "a1", "b2", ""}; !slices.Equal(got, want) {
		t.Errorf("the relays are %q, want %q", got, want)
	}

	first, second := refer(7, "elsewhere"), refer(8, "elsewhere")
	if first == second || refer(7, "elsewhere") != first {
		t.Errorf("two readers got %q and %q, want each to keep a relay of its own", first, second)
	}
}
