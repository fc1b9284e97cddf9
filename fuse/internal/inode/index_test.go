package inode

import (
	"math/rand/v2"
	"slices"
	"testing"
	"unsafe"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestIndex compares an index with a map while it grows and shrinks.
func TestIndex(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	var x index[uint64, byID]
	want := map[uint64]*Node{}
	for step := range 40_000 {
		id := rng.Uint64N(1000)
		if x.get(id) != want[id] || x.count != len(want) {
			t.Fatalf("step %d: the index differs at %d", step, id)
		}

		if step/10_000%2 == 0 && rng.IntN(4) > 0 {
			want[id] = &Node{ID: id}
			x.put(want[id])
		} else if n := want[id]; n != nil {
			delete(want, id)
			x.remove(n)
		}

		if step%1000 == 0 && len(slices.Collect(x.shuffled(rng.Uint64(), rng.Uint64()))) != len(want) {
			t.Fatalf("step %d: the iteration does not visit each node once", step)
		}
	}

	if len(x.slots) > minSlots+8*x.count {
		t.Errorf("%d nodes have %d slots", x.count, len(x.slots))
	}
}

// TestNodeSize keeps a Node within its size class.
func TestNodeSize(t *testing.T) {
	if size := unsafe.Sizeof(Node{}); size > 112 {
		t.Errorf("a node takes %d bytes: move what few nodes need to Rare", size)
	}
}

// TestWalk checks which nodes an invalidation reaches, also from above the mount's root.
func TestWalk(t *testing.T) { testenv.Virtual(t, testWalk) }

func testWalk(t *testing.T) {
	table := NewTable(host.NewReal(), "/top/root", nil)
	dir := table.Enter(Entry{Dentry: Dentry{RootID, "d"}, Inode: 2, Dir: true})
	table.Enter(Entry{Dentry: Dentry{dir.ID, "f"}, Inode: 3})
	table.Supersede(table.Enter(Entry{Dentry: Dentry{dir.ID, "f"}, Inode: 3}), 0)
	table.Enter(Entry{Dentry: Dentry{RootID, "\xff"}, Inode: 4})

	for _, tt := range []struct {
		path         dfs.Path
		depth, nodes int
	}{
		{"/", 99, 5}, {"/", 0, 0}, {"/top/other", 99, 0}, {"/top/root", 0, 1}, {"/top/root", 1, 3},
		{"/top/root/d/f", 0, 2}, {"/top/root/none/f", 99, 0}, {dfs.Path("/top/root").Join(Escape("\xff")), 0, 1},
	} {
		nodes := 0
		table.Walk(tt.path, tt.depth, func(*Node, Dentry) { nodes++ })
		if nodes != tt.nodes {
			t.Errorf("%+v: %d nodes", tt, nodes)
		}
	}

	if excess := table.Excess(3); len(excess) != 2 || slices.Contains(excess, dir) || table.Excess(5) != nil {
		t.Errorf("%d of 5 nodes exceed a limit of 3, or a directory with children does", len(excess))
	}
}
