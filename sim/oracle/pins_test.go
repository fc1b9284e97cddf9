package oracle

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// memNode is a host with an in-memory disk.
type memNode struct {
	host.Host
	fs vfs.FS
}

func (n memNode) FileSystem() host.FileSystem { return n.fs }

func openStore(t *testing.T) *blockstore.Store {
	s, err := blockstore.Open(t.Context(), memNode{host.NewReal(), vfs.NewMem()},
		blockstore.Config{ScrubBytesPerSecond: -1,
			Tiers: []tier.Config{{Name: "MEM", Dir: "/MEM", CapacityBytes: 16 << 20}}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// TestPins checks that an evicted pinned page is reported once, and is not reported after a
// restart, a disk fault or Untrack.
func TestPins(t *testing.T) { testenv.Virtual(t, testPins) }

func testPins(t *testing.T) {
	const page = dfs.PageSizeBytes
	status := &dfs.FileStatus{ID: 4, Version: 2, Path: "/pinned", Length: 3*page - 5, BlockSize: 2 * page}
	ref := &blockstore.Ref{
		File: status.File(), Length: status.Length, BlockSize: status.BlockSize, Persisted: true, Pinned: true,
	}
	fill := func(s *blockstore.Store, at int64) {
		if start, end := ref.PageSpan(at); !s.Fill(t.Context(), ref, start, make([]byte, end-start)) {
			t.Fatal("not filled")
		}
	}

	intact := func(dfs.FileVersion, int64) bool { return false }
	b, _ := newLog()
	o := NewPins(b)
	s := openStore(t)
	o.Track(status)
	o.Check("w1", 1, s, intact)
	fill(s, 0)
	fill(s, 2*page)
	o.Check("w1", 1, s, intact)
	o.Check("w2", 1, openStore(t), intact)
	expect(t, b, "pages added, and another worker has none")
	s.Free(status.ID, 0)
	o.Check("w1", 1, s, intact)
	expect(t, b, "evicted", "pins: worker w1: the page at 0 of /pinned", "the page at 2097152")
	o.Check("w1", 1, s, intact)
	expect(t, b, "already reported")

	for when, tt := range map[string]struct {
		process any
		damaged bool
		forget  bool
		torn    bool
	}{
		"restarted": {process: 2}, "a damaged disk": {process: 1, damaged: true},
		"untracked": {process: 1, forget: true}, "torn by a crash (seed 709)": {process: 1, torn: true},
	} {
		o := NewPins(b)
		s := openStore(t)
		o.Track(status)
		fill(s, 0)
		o.Check("w1", 1, s, intact)
		s.Free(status.ID, 0)
		if tt.torn {
			s.Counters.BadPages.Add(1)
		}
		if tt.forget {
			o.Untrack(status.File())
		}

		o.Check("w1", tt.process, s, func(dfs.FileVersion, int64) bool { return tt.damaged })
		expect(t, b, when)
	}
}

// TestBlockMap checks that extra, missing and orphaned blocks are reported.
func TestBlockMap(t *testing.T) {
	b, _ := newLog()
	o := BlockMap{b}
	orphans := []dfs.BlockID{
		{File: dfs.FileVersion{Inode: 5, Version: 2}}, {File: dfs.FileVersion{Inode: 6, Version: 1}},
	}
	o.Check(3, 3, nil)
	expect(t, b, "equal")
	o.Check(4, 3, nil)
	expect(t, b, "extra block in the map", "has 4 blocks, but workers hold 3")
	o.Check(2, 3, orphans)
	expect(t, b, "both", "has 2 blocks", "blocks of 2 deleted files or versions; the first is inode 5, version 2")
}

// TestPermissions checks that a forbidden request is a violation only if it succeeds.
func TestPermissions(t *testing.T) {
	b, _ := newLog()
	o := Permissions{b}
	o.CheckDenied(1, "read", "/a", failed(dfs.PermissionDenied))
	o.CheckDenied(1, "read", "/a", failed(dfs.Unavailable))
	expect(t, b, "refused")
	o.CheckDenied(1, "read", "/a", nil)
	expect(t, b, "allowed", "client 1: /a was read without permission")
}

// TestReplicasAndSessions checks that missing replicas and expired sessions are reported.
func TestReplicasAndSessions(t *testing.T) {
	b, _ := newLog()
	o := Replicas{b}
	o.CheckAcknowledged(1, "/a", 0, 2, 2)
	o.CheckAcknowledged(1, "/a", 0, 3, 2)
	expect(t, b, "enough")
	o.CheckAcknowledged(1, "/a", 7, 1, 2)
	expect(t, b, "one too few", "client 1: /a was acknowledged with 2 replicas, but 1 workers hold block 7")
	Sessions{b}.CheckExpired(0)
	expect(t, b, "all sessions live")
	Sessions{b}.CheckExpired(2)
	expect(t, b, "some expired", "2 sessions expired")
}

// TestStoreConsistency checks that a file that exists on only one side is reported.
func TestStoreConsistency(t *testing.T) {
	b, _ := newLog()
	o := StoreConsistency{b}
	both := map[dfs.Path]bool{"/a": true, "/b": true}
	o.Check(both, map[dfs.Path]bool{"/b": true, "/a": true})
	expect(t, b, "equal")
	o.Check(both, map[dfs.Path]bool{"/b": true, "/c": true})
	expect(t, b, "one more on each side", "/a is in the namespace, persisted, and not in the under store",
		"/c is in the under store and not in the namespace")
}
