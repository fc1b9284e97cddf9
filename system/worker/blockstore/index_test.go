package blockstore

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestBlockSetIsAMap compares blockSet with a map, including the special case of block 0.
func TestBlockSetIsAMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var f file
	want := map[uint32]*block{}
	for step := range 500 {
		index := rng.Uint32N(3)
		if rng.IntN(2) == 0 {
			want[index] = &block{index: index}
			f.blocks.put(want[index])
		} else {
			delete(want, index)
			f.blocks.remove(index)
		}

		if f.blocks.get(index) != want[index] || f.blocks.empty() != (len(want) == 0) {
			t.Fatalf("step %d: %+v, want %v", step, f.blocks, want)
		}
		if got := f.indexes(); !slices.Equal(got, slices.Sorted(maps.Keys(want))) {
			t.Fatalf("step %d: indexes %v of %v", step, got, want)
		}
	}
}

// TestFileTreeOrder checks that files are ordered by inode and version, and that lookups do not
// allocate.
func TestFileTreeOrder(t *testing.T) {
	ids := []dfs.FileVersion{
		{Inode: 1, Version: 9}, {Inode: 2, Version: 1}, {Inode: 2, Version: 2}, {Inode: 3, Version: 1},
	}
	tree := newFileTree()
	for _, id := range slices.Backward(ids) {
		tree.put(&file{id: id})
	}

	var got []dfs.FileVersion
	tree.ascend(dfs.FileVersion{Inode: 2}, func(f *file) bool {
		got = append(got, f.id)
		return true
	})
	if !slices.Equal(got, ids[1:]) {
		t.Errorf("%v, want %v", got, ids[1:])
	}
	if n := testing.AllocsPerRun(100, func() { tree.get(ids[2]) }); n > 0 {
		t.Errorf("a search allocates %v times", n)
	}
}
