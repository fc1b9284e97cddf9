package inodestore

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// TestHeapsShareEqualInodes: two members keep one copy of an inode, and one that differs in the least keeps its own.
func TestHeapsShareEqualInodes(t *testing.T) {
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

// TestHeapsForget: what is remembered for sharing is bounded, and sharing goes on past the bound.
func TestHeapsForget(t *testing.T) {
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
