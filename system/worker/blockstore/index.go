package blockstore

import (
	"github.com/tidwall/btree"

	"github.com/forebay/forebay/system/dfs"
)

// fileTree orders files by inode and then by version, so all versions of an inode are adjacent. It
// is guarded by the index's mu.
type fileTree struct{ tree *btree.BTreeG[fileEntry] }

// fileEntry duplicates the file's ID so that a search neither allocates nor dereferences files.
type fileEntry struct {
	id   dfs.FileVersion
	file *file
}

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

// ascend calls visit for each file starting at from, until visit returns false.
func (t fileTree) ascend(from dfs.FileVersion, visit func(*file) bool) {
	t.tree.Ascend(fileEntry{id: from}, func(e fileEntry) bool { return visit(e.file) })
}

// blockSet maps block indexes to blocks. It avoids allocating a map for the common case of a file
// with one block. The zero value is empty.
type blockSet struct {
	first *block            // block 0
	rest  map[uint32]*block // allocated on demand
}

// get returns the block with the given index, or nil.
func (s *blockSet) get(index uint32) *block {
	if index == 0 {
		return s.first
	}
	return s.rest[index]
}

// put adds a block, replacing any with the same index.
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
