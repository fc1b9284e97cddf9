package blockstore_test

import (
	"testing"

	"github.com/forebay/forebay/system/testenv"
)

// TestDropReplicas checks that only the given blocks of the given version are dropped, and none
// while the file is in passthrough.
func TestDropReplicas(t *testing.T) { testenv.Virtual(t, testDropReplicas) }

func testDropReplicas(t *testing.T) {
	s := realDiskStore(t, 32)
	r := ref(1, 3*mib, mib)
	fill(t, s, r, 0, r.Length)
	f, ok := startPassthrough(t, s, r)
	if !ok {
		t.Fatal("passthrough was denied")
	}

	s.DropReplicas(r.File, []uint32{0, 1, 2})
	if n := s.NumBlocks(); n != 3 {
		t.Errorf("%d of 3 blocks in passthrough are left", n)
	}

	checkUnchanged(t, f, r)
	must(t, f.Close())
	s.DropReplicas(r.File, []uint32{1}) // This call drops nothing, but detects that passthrough has ended.
	other := r.File
	other.Version++
	s.DropReplicas(other, []uint32{0})
	s.DropReplicas(r.File, []uint32{1, 1, 99})
	if n := readable(t, s, r); n != 2 || s.Has(r, mib) {
		t.Errorf("%d pages are left, want the first and the last", n)
	}

	s.DropReplicas(r.File, []uint32{0, 1, 2})
	if n := s.NumBlocks(); n != 0 {
		t.Errorf("%d blocks are left", n)
	}
}
