package blockstore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/testenv"
)

// fillBlocks fills some blocks of a file made by smallBlocks.
func fillBlocks(t *testing.T, s *Store, ref *Ref, indexes ...int64) {
	t.Helper()
	for _, i := range indexes {
		if !s.Fill(t.Context(), ref, i*ref.BlockSize, make([]byte, ref.BlockSize)) {
			t.Fatalf("block %d is not filled", i)
		}
	}
}

// TestDropReplicasLeavesNoTrace checks that exactly the dropped blocks of a pinned file are
// reported, and that the store then equals one that never cached them, also after a restart.
func TestDropReplicasLeavesNoTrace(t *testing.T) {
	testenv.Virtual(t, testDropReplicasLeavesNoTrace)
}

func testDropReplicasLeavesNoTrace(t *testing.T) {
	for _, dropped := range [][]uint32{{0}, {1}, {0, 2}, {1, 2}, {0, 1, 2}} {
		fs := vfs.NewMem()
		ref := smallBlocks(1, 3)
		ref.Pinned = true
		s, never := openStore(t, fs, 16<<20), openStore(t, vfs.NewMem(), 16<<20)
		for i := range int64(3) {
			fillBlocks(t, s, ref, i)
			if !slices.Contains(dropped, uint32(i)) {
				fillBlocks(t, never, ref, i)
			}
		}

		s.TakeChanges()
		s.DropReplicas(ref.File, dropped)
		if added, removed, _ := s.TakeChanges(); len(added) != 0 || len(removed) != 1 ||
			!slices.Equal(removed[0].Blocks, dropped) {
			t.Errorf("dropped %v: reported +%v -%v", dropped, added, removed)
		}

		state := func(s *Store) string { return fmt.Sprint(listAll(t, s, 10), s.tiers[0].Used(), s.index.files.len()) }
		if got, want := state(s), state(never); got != want {
			t.Errorf("dropped %v: blocks, bytes and files are %s, want %s", dropped, got, want)
		}

		s.Close()
		if got, want := state(openStore(t, fs, 16<<20)), state(never); got != want {
			t.Errorf("dropped %v and restarted: %s, want %s", dropped, got, want)
		}
	}
}

// TestDropReplicasWithReaders checks that readers of a dropped block can finish, and that the last
// one frees its space.
func TestDropReplicasWithReaders(t *testing.T) { testenv.Virtual(t, testDropReplicasWithReaders) }

func testDropReplicasWithReaders(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	ref := smallBlocks(1, 1)
	fillBlocks(t, s, ref, 0)
	x, _, page, err := s.acquirePage(t.Context(), ref, 0)
	if _, _, _, second := s.acquirePage(t.Context(), ref, 0); err != nil || second != nil {
		t.Fatal(err, second)
	}

	for reader := range 2 {
		s.DropReplicas(ref.File, []uint32{0})
		if _, err := s.disk.readVerified(t.Context(), x, page, 0, make([]byte, ref.Length)); err != nil ||
			s.tiers[0].Used() == 0 {
			t.Fatalf("reader %d: %v, with %d bytes in use", reader, err, s.tiers[0].Used())
		}
		s.disk.releaseBlock(x.file, x.block)
	}

	if s.tiers[0].Used() != 0 || s.index.files.len() != 0 {
		t.Errorf("%d bytes of %d files are left", s.tiers[0].Used(), s.index.files.len())
	}
	fillBlocks(t, s, ref, 0)
}

// TestDropReplicasDuringMove checks that a block being moved is skipped, and dropped by the next
// command.
func TestDropReplicasDuringMove(t *testing.T) { testenv.Virtual(t, testDropReplicasDuringMove) }

func testDropReplicasDuringMove(t *testing.T) {
	fs := newPausingFS("/MEM")
	s := openStore(t, fs, 16<<20, 64<<20)
	ref := smallBlocks(1, 1)
	fillBlocks(t, s, ref, 0)
	done := make(chan bool)
	go func() { done <- s.space.evictOne(0, false) }()
	<-fs.entered
	s.DropReplicas(ref.File, []uint32{0})
	close(fs.proceed)
	<-done
	if s.TierOf(ref, 0) != 1 {
		t.Errorf("it is on tier %d", s.TierOf(ref, 0))
	}

	s.DropReplicas(ref.File, []uint32{0})
	if a, b := s.tiers[0].Used(), s.tiers[1].Used(); a != 0 || b != 0 || fs.left() != 0 {
		t.Errorf("%d and %d bytes used, %d files on the disks", a, b, fs.left())
	}
}
