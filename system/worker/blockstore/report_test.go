package blockstore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// flatten formats a report as "inode.version:block" strings, with a star for unpersisted blocks.
func flatten(all []CachedFile) (out []string) {
	for _, h := range all {
		for _, b := range h.Blocks {
			star := ""
			if h.Unpersisted {
				star = "*"
			}
			out = append(out, fmt.Sprintf("%v:%d%s", h.File, b, star))
		}
	}
	return out
}

// listAll lists all complete blocks, in batches of at most limit.
func listAll(t *testing.T, s *Store, limit int) (out []string) {
	t.Helper()
	for cursor := (Cursor{}); ; {
		batch, next, more := s.ListBlocks(cursor, limit)
		got := flatten(batch)
		if len(got) > limit || (more && len(got) == 0) {
			t.Fatalf("a batch of %d blocks, at most %d", len(got), limit)
		}
		out = append(out, got...)
		if !more {
			return out
		}
		cursor = next
	}
}

// smallBlocks returns a reference to a file with 100-byte blocks.
func smallBlocks(inode dfs.InodeID, blocks int64) *Ref {
	return &Ref{File: dfs.FileVersion{Inode: inode, Version: 1}, Length: 100 * blocks, BlockSize: 100, Persisted: true}
}

// TestBatchesAreOneList checks that ListBlocks returns the same blocks for any batch size, omits
// incomplete blocks, and continues after the cursor's file is freed.
func TestBatchesAreOneList(t *testing.T) { testenv.Virtual(t, testBatchesAreOneList) }

func testBatchesAreOneList(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	var want []string
	for inode := dfs.InodeID(1); inode <= 6; inode++ {
		ref := smallBlocks(inode, int64(inode))
		for b := range int64(inode) {
			if b == 3 {
				continue // Leave block 3 uncached.
			}
			if !s.Fill(t.Context(), ref, 100*b, make([]byte, 100)) {
				t.Fatal("not filled")
			}
			want = append(want, fmt.Sprintf("%v:%d", ref.File, b))
		}
	}

	if !s.Fill(t.Context(), smallRef(9, 2*dfs.PageSizeBytes), 0, pages(1)) { // half a block
		t.Fatal("not filled")
	}

	for _, limit := range []int{1, 2, 3, 7, 1000} {
		if got := listAll(t, s, limit); !slices.Equal(got, want) {
			t.Errorf("%d at a time: %v, want %v", limit, got, want)
		}
	}

	if n := s.NumBlocks(); n != len(want)+1 {
		t.Errorf("%d blocks are counted, want %d and the incomplete one", n, len(want))
	}

	_, next, more := s.ListBlocks(Cursor{}, 4) // The cursor stops within file 3.
	s.Free(next.File.Inode, 0)
	rest, _, _ := s.ListBlocks(next, 1000)
	if got := flatten(rest); !more || len(got) == 0 || got[len(got)-1] != want[len(want)-1] {
		t.Errorf("after freeing file %v the list continues with %v", next.File, got)
	}
}

// TestChangesAddUp checks that applying the reported changes reproduces the store's contents, and
// that reporting resumes after an overflow.
func TestChangesAddUp(t *testing.T) { testenv.Virtual(t, testChangesAddUp) }

func testChangesAddUp(t *testing.T) {
	s := openStore(t, vfs.NewMem(), 16<<20)
	s.config.MaxChanges = 40
	random := rand.New(rand.NewPCG(1, 2))
	known, overflows := map[string]bool{}, 0
	for round := range 60 {
		for range random.IntN(60) {
			inode := dfs.InodeID(1 + random.IntN(5))
			switch random.IntN(12) {
			case 0:
				s.Free(inode, 0)
			case 1:
				if err := s.SetPinned(t.Context(), inode, 0, random.IntN(2) == 0); err != nil {
					t.Fatal(err)
				}
			default:
				s.Fill(t.Context(), smallBlocks(inode, 20), 100*random.Int64N(20), make([]byte, 100))
			}
		}

		added, removed, overflow := s.TakeChanges()
		if overflow {
			overflows++
			if len(added)+len(removed) > 0 {
				t.Errorf("round %d: an overflow came with %d added and %d removed files",
					round, len(added), len(removed))
			}
			clear(known)
			for _, b := range listAll(t, s, 1000) {
				known[b] = true
			}
		}

		for _, b := range flatten(removed) {
			delete(known, b)
		}

		for _, b := range flatten(added) {
			known[b] = true
		}

		held := listAll(t, s, 1000)
		if len(held) != len(known) || slices.ContainsFunc(held, func(b string) bool { return !known[b] }) {
			t.Fatalf("round %d: the master knows %d blocks, %d are held", round, len(known), len(held))
		}
	}

	if overflows == 0 || overflows == 60 {
		t.Errorf("%d of 60 rounds overflowed, want some but not all", overflows)
	}
}
