package blockmap

import (
	"fmt"
	"maps"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestHeldBy checks that the parts together list exactly the workers' blocks, each once.
func TestHeldBy(t *testing.T) {
	m := New()
	want := map[dfs.BlockID]int{}
	for i := range 3000 {
		b := dfs.BlockID{File: file(i / 3), Index: uint32(i % 3)}
		for w := range 1 + i%7 { // w6 is always the seventh holder, so it is stored in the overflow map.
			m.Add(dfs.WorkerID(fmt.Sprint("w", w)), b.File, []uint32{b.Index})
		}
		if i%7 == 6 || (i%2 == 0 && i%7 >= 2) {
			want[b] = 1
		}
		if i%2 == 1 {
			m.Remove("w2", b.File, []uint32{b.Index})
		}
	}

	got := map[dfs.BlockID]int{}
	for part := range Parts {
		for _, b := range m.HeldBy(part, []dfs.WorkerID{"w6", "unknown", "w2"}) {
			got[b]++
		}
		if len(m.HeldBy(part, nil)) > 0 {
			t.Fatal("an empty set of workers holds blocks")
		}
	}

	if !maps.Equal(got, want) {
		t.Errorf("%d blocks, want %d", len(got), len(want))
	}
}
