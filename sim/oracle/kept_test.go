package oracle

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// memNode is a host with an in-memory disk.
type memNode struct {
	host.Host
	fs vfs.FS
}

func (n memNode) FS() vfs.FS { return n.fs }

// TestPins checks that an evicted pinned page is reported once, and is not reported after a
// restart, a disk fault or Untrack.
func TestKept(t *testing.T) {
	const page = dfs.PageSizeBytes
	open := func() *blockstore.Store {
		s, err := blockstore.Open(t.Context(), memNode{host.NewReal(), vfs.NewMem()}, blockstore.Config{ScrubBytesPerSecond: -1,
			Tiers: []tier.Config{{Name: "MEM", Dir: "/MEM", CapacityBytes: 16 << 20}}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(s.Close)
		return s
	}
	status := &dfs.FileStatus{ID: 4, Version: 2, Path: "/pinned", Length: 3*page - 5, BlockSize: 2 * page}
	ref := &blockstore.Ref{File: status.File(), Length: status.Length, BlockSize: status.BlockSize, Persisted: true, Pinned: true}
	fill := func(s *blockstore.Store, at int64) {
		if start, end := ref.PageSpan(at); !s.Fill(t.Context(), ref, start, make([]byte, end-start)) {
			t.Fatal("not filled")
		}
	}
	intact := func(dfs.FileVersion, int64) bool { return false }
	b, _ := newBook()
	o, s := NewKept(b), open()
	o.Watch(status)
	o.Look("w1", 1, s, intact)
	fill(s, 0)
	fill(s, 2*page)
	o.Look("w1", 1, s, intact)
	o.Look("w2", 1, open(), intact)
	expect(t, b, "pages added, and another worker has none")
	s.Free(status.ID, 0)
	o.Look("w1", 1, s, intact)
	expect(t, b, "evicted", "kept: worker w1: the page at 0 of /pinned", "the page at 2097152")
	o.Look("w1", 1, s, intact)
	expect(t, b, "already reported")
	for when, tt := range map[string]struct {
		life    any
		damaged bool
		forget  bool
	}{"restarted": {2, false, false}, "a damaged disk": {1, true, false}, "untracked": {1, false, true}} {
		o, s := NewKept(b), open()
		o.Watch(status)
		fill(s, 0)
		o.Look("w1", 1, s, intact)
		s.Free(status.ID, 0)
		if tt.forget {
			o.Forget(status.File())
		}
		o.Look("w1", tt.life, s, func(dfs.FileVersion, int64) bool { return tt.damaged })
		expect(t, b, when)
	}
}

// TestBlockMap checks that extra, missing and orphaned blocks are reported.
func TestBlockMap(t *testing.T) {
	b, _ := newBook()
	o := BlockMap{b}
	gone := []dfs.BlockID{{File: dfs.FileVersion{Inode: 5, Version: 2}}, {File: dfs.FileVersion{Inode: 6, Version: 1}}}
	o.Settled(3, 3, nil)
	expect(t, b, "equal")
	o.Settled(4, 3, nil)
	expect(t, b, "extra block in the map", "has 4 blocks, but workers hold 3")
	o.Settled(2, 3, gone)
	expect(t, b, "both", "has 2 blocks", "blocks of 2 deleted files or versions; the first is inode 5, version 2")
}

// TestPermissions checks that a forbidden request is a violation only if it succeeds.
func TestPermissions(t *testing.T) {
	b, _ := newBook()
	o := Permissions{b}
	o.Tried(1, "read", "/a", failed(dfs.PermissionDenied))
	o.Tried(1, "read", "/a", failed(dfs.Unavailable))
	expect(t, b, "refused")
	o.Tried(1, "read", "/a", nil)
	expect(t, b, "allowed", "client 1: /a was read without permission")
}

// TestReplicasAndSessions checks that missing replicas and expired sessions are reported.
func TestCopies(t *testing.T) {
	b, _ := newBook()
	o := Copies{b}
	o.Acknowledged(1, "/a", 0, 2, 2)
	o.Acknowledged(1, "/a", 0, 3, 2)
	expect(t, b, "enough")
	o.Acknowledged(1, "/a", 7, 1, 2)
	expect(t, b, "one too few", "client 1: /a was acknowledged with 2 replicas, but 1 workers hold block 7")
	Sessions{b}.Ended(0)
	expect(t, b, "all sessions live")
	Sessions{b}.Ended(2)
	expect(t, b, "some expired", "2 sessions expired")
}

// TestStoreConsistency checks that a file that exists on only one side is reported.
func TestSame(t *testing.T) {
	b, _ := newBook()
	o := Same{b}
	both := map[dfs.Path]bool{"/a": true, "/b": true}
	o.Files(both, map[dfs.Path]bool{"/b": true, "/a": true})
	expect(t, b, "equal")
	o.Files(both, map[dfs.Path]bool{"/b": true, "/c": true})
	expect(t, b, "one more on each side", "/a is in the namespace, persisted, and not in the under store", "/c is in the under store and not in the namespace")
}
