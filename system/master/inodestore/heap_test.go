package inodestore

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestListDuringChanges checks that scans of inodes and records yield every unchanged key once and
// in order while others are added and removed.
func TestListDuringChanges(t *testing.T) { testenv.Virtual(t, testListDuringChanges) }

func testListDuringChanges(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 4))
		s, err := OpenHeap(host.NewReal(), "")
		if err != nil {
			t.Fatal(err)
		}

		index := uint64(0)
		apply := func(fill func(Batch)) {
			index++
			if err := s.Apply(index, fill); err != nil {
				t.Fatal(err)
			}
		}

		const all = 4 * scanChunk
		name := func(i int) string { return fmt.Sprintf("%05d", i) }
		apply(func(b Batch) {
			for i := range all {
				b.PutInode(&Inode{Parent: 5, Name: name(i)})
				b.PutRecord(TableJob, []byte("5"+name(i)), nil)
			}
			b.PutInode(&Inode{Parent: 6, Name: "another's"})
			b.PutRecord(TableJob, []byte("6another's"), nil)
		})

		change := func() { // Remove an odd name, or add one after it.
			i := 1 + 2*rng.IntN(all/2)
			apply(func(b Batch) {
				if rng.IntN(2) == 0 {
					b.DeleteInode(5, name(i))
					b.DeleteRecord(TableJob, []byte("5"+name(i)))
				} else {
					b.PutInode(&Inode{Parent: 5, Name: name(i) + "new"})
					b.PutRecord(TableJob, []byte("5"+name(i)+"new"), nil)
				}
			})
		}

		var inodes, records []string
		if err := s.List(5, "", func(n *Inode) bool {
			inodes = append(inodes, n.Name)
			change()
			return true
		}); err != nil {
			t.Fatal(err)
		}

		if err := s.Records(TableJob, []byte("5"), nil, func(key, _ []byte) bool {
			records = append(records, string(key[1:]))
			change()
			return true
		}); err != nil {
			t.Fatal(err)
		}

		for what, got := range map[string][]string{"entries": inodes, "records": records} {
			if last := got[len(got)-1]; last == "another's" {
				t.Fatalf("seed %d: the scan of %s ran into the next directory", seed, what)
			}

			for i := range got[1:] {
				if got[i] >= got[i+1] {
					t.Fatalf("seed %d: %s: %s precedes %s", seed, what, got[i], got[i+1])
				}
			}

			for i := 0; i < all; i += 2 {
				if _, there := slices.BinarySearch(got, name(i)); !there {
					t.Fatalf("seed %d: %s: %s is missing", seed, what, name(i))
				}
			}
		}
	}
}

// TestHeapsShareEqualInodes checks that stores share equal inodes, and only those.
func TestHeapsShareEqualInodes(t *testing.T) { testenv.Virtual(t, testHeapsShareEqualInodes) }

func testHeapsShareEqualInodes(t *testing.T) {
	var heaps Heaps
	var got []*Inode
	for _, value := range []string{"same", "same", "other"} {
		s, err := heaps.Open(host.NewReal(), "")
		if err != nil {
			t.Fatal(err)
		}
		n := &Inode{ID: 2, Parent: 1, Name: "f", Xattr: map[string][]byte{"a": []byte(value)}}
		if err := s.Apply(1, func(b Batch) { b.PutInode(n) }); err != nil {
			t.Fatal(err)
		}
		n, _ = s.Child(1, "f")
		got = append(got, n)
	}

	if got[0] != got[1] || string(got[2].Xattr["a"]) != "other" {
		t.Errorf("%p and %p should be one; the third has %q", got[0], got[1], got[2].Xattr)
	}
}

// TestHeapsAreBounded checks that the set of recent inodes is bounded, and that sharing continues
// after it is cleared.
func TestHeapsAreBounded(t *testing.T) {
	var heaps Heaps
	var last *Inode
	for id := range dfs.InodeID(maxRecent + 10) {
		last = heaps.share(&Inode{ID: id})
	}

	if len(heaps.recent) > maxRecent {
		t.Errorf("%d inodes are remembered", len(heaps.recent))
	}
	if heaps.share(&Inode{ID: last.ID}) != last {
		t.Error("the last inode is not shared")
	}
}
