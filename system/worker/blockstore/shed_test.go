package blockstore_test

import "testing"

// TestDropReplicas checks that only the given blocks of the given version are dropped, and none
// while the file is in passthrough.
func TestShed(t *testing.T) {
	s := lentStore(t, 32)
	r := ref(1, 3*mib, mib)
	fill(t, s, r, 0, r.Length)
	f, ok := lend(t, s, r)
	if !ok {
		t.Fatal("passthrough was denied")
	}
	s.Shed(r.File, []uint32{0, 1, 2})
	if n := s.Blocks(); n != 3 {
		t.Errorf("%d of 3 blocks in passthrough are left", n)
	}
	unchanged(t, f, r)
	must(t, f.Close())
	s.Shed(r.File, []uint32{1}) // detects that passthrough has ended
	other := r.File
	other.Version++
	s.Shed(other, []uint32{0})
	s.Shed(r.File, []uint32{1, 1, 99})
	if n := readable(t, s, r); n != 2 || s.Has(r, mib) {
		t.Errorf("%d pages are left, want the first and the last", n)
	}
	s.Shed(r.File, []uint32{0, 1, 2})
	if n := s.Blocks(); n != 0 {
		t.Errorf("%d blocks are left", n)
	}
}
