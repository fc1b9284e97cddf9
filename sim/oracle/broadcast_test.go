package oracle

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// TestBroadcast checks that mixed versions, false errors and repeated fetches are reported.
func TestBroadcast(t *testing.T) {
	b, _ := newLog()
	old, next := Content{Name: "/m", Write: 1, Size: 100}, Content{Name: "/m", Write: 2, Size: 100}
	v1, v2 := dfs.FileVersion{Inode: 1, Version: 1}, dfs.FileVersion{Inode: 1, Version: 2}
	o := &Broadcast{Log: b, Version: v1, Content: old}
	if o.CheckError(failed(dfs.Stale)) == nil || o.CheckError(failed(dfs.Corrupted)) == nil {
		t.Error("an error was excused without a replacement")
	}
	expect(t, b, "false error", "/m is intact")

	o.Replacement = &next
	o.NewReader("c1")(v1, old.Bytes(), 0, 100)
	o.NewReader("c1")(v2, next.Bytes(), 0, 100)
	o.CheckFetched(100)
	expect(t, b, "correct")

	o.NewReader("c1")(v1, next.Bytes(), 0, 100)
	expect(t, b, "new bytes in the old version", "100 wrong bytes at 0")

	check := o.NewReader("c1")
	check(v1, old.Bytes()[:50], 0, 50)
	check(v2, next.Bytes()[50:], 50, 50)
	expect(t, b, "mixed", "50 wrong bytes at 50")

	o.CheckFetched(300)
	expect(t, b, "three copies", "has sent 300 bytes")
}

// storeWithPinnedFile returns a store that has a pinned file of one page.
func storeWithPinnedFile(t *testing.T) (*blockstore.Store, *dfs.FileStatus) {
	s := openStore(t)
	status := &dfs.FileStatus{ID: 4, Version: 2, Path: "/pinned", Length: 100, BlockSize: dfs.PageSizeBytes}
	ref := &blockstore.Ref{File: status.File(), Length: 100, BlockSize: status.BlockSize, Persisted: true, Pinned: true}
	if !s.Fill(t.Context(), ref, 0, make([]byte, 100)) {
		t.Fatal("not filled")
	}
	return s, status
}

// TestExtraCopies checks that reported and miscounted extra copies are violations.
func TestExtraCopies(t *testing.T) { testenv.Virtual(t, testExtraCopies) }

func testExtraCopies(t *testing.T) {
	b, _ := newLog()
	o := ExtraCopies{b}
	s, status := storeWithPinnedFile(t)
	report := []blockstore.CachedFile{s.CachedBlocks(status.File())}
	o.Check("w1", s, report)
	s.SetExtra(dfs.BlockID{File: status.File()}, true)
	o.Check("w1", s, nil)
	expect(t, b, "correct")

	s.Counters.ExtraBytes.Add(1 << 30)
	o.Check("w1", s, report)
	expect(t, b, "reported and too large", "as a replica", "can evict only")

	s.Free(status.ID, 0)
	o.Check("w1", s, nil)
	expect(t, b, "freed", "that it does not have")
}

// TestPinsAfterHandover checks that a worker may give up a pinned page only to another worker.
func TestPinsAfterHandover(t *testing.T) { testenv.Virtual(t, testPinsAfterHandover) }

func testPinsAfterHandover(t *testing.T) {
	intact := func(dfs.FileVersion, int64) bool { return false }
	for taken, want := range map[bool][]string{true: nil, false: {"the page at 0 of /pinned"}} {
		b, _ := newLog()
		o := NewPins(b)
		o.Taken = func(string, *blockstore.Ref, int64) bool { return taken }
		s, status := storeWithPinnedFile(t)

		o.Track(status)
		o.Check("w1", 1, s, intact)
		s.SetExtra(dfs.BlockID{File: status.File()}, true)
		o.Check("w1", 1, s, intact)
		expect(t, b, "handed over", want...)
	}
}
