package blockstore

import (
	"github.com/tidwall/btree"

	"github.com/forebay/forebay/system/dfs"
)

// fileTree has files by inode, then version: the versions of an inode lie together (Free of all of them is one range).
// The store's mu guards it.
type fileTree struct{ tree *btree.BTreeG[fileEntry] }

// fileEntry repeats its file's id, so that a search neither allocates nor touches the files that it passes.
type fileEntry struct {
	id   dfs.FileVersion
	file *file
}

// newFileTree orders by inode and then by version, so that the versions of a file are neighbours. The store's lock guards it.
func newFileTree() fileTree {
	return fileTree{btree.NewBTreeGOptions(func(a, b fileEntry) bool {
		if a.id.Inode != b.id.Inode {
			return a.id.Inode < b.id.Inode
		}
		return a.id.Version < b.id.Version
	}, btree.Options{NoLocks: true})}
}

func (t fileTree) get(id dfs.FileVersion) (*file, bool) {
	e, ok := t.tree.Get(fileEntry{id: id})
	return e.file, ok
}

func (t fileTree) put(f *file) { t.tree.Set(fileEntry{f.id, f}) }

func (t fileTree) remove(f *file) { t.tree.Delete(fileEntry{id: f.id}) }

func (t fileTree) len() int { return t.tree.Len() }

// ascend visits the files from an id on, until visit returns false.
func (t fileTree) ascend(from dfs.FileVersion, visit func(*file) bool) {
	t.tree.Ascend(fileEntry{id: from}, func(e fileEntry) bool { return visit(e.file) })
}

// blockSet is the blocks that are held of a file, by index. Most files have one block, and a map would be larger than it.
// The zero value is empty. The store's mu guards it.
type blockSet struct {
	first *block            // of index 0
	rest  map[uint32]*block // nil until there is one
}

// get is nil for a block that is not held.
func (s *blockSet) get(index uint32) *block {
	if index == 0 {
		return s.first
	}
	return s.rest[index]
}

// put replaces the block of the same index, if there is one.
func (s *blockSet) put(b *block) {
	switch {
	case b.index == 0:
		s.first = b
	case s.rest == nil:
		s.rest = map[uint32]*block{b.index: b}
	default:
		s.rest[b.index] = b
	}
}

func (s *blockSet) remove(index uint32) {
	if index == 0 {
		s.first = nil
	}
	delete(s.rest, index)
}

func (s *blockSet) empty() bool { return s.first == nil && len(s.rest) == 0 }
