package memfs

import (
	"maps"
	"slices"
	"strings"
)

// node is a file or a directory. The zero value is an empty file. A file stays packed until it is synced or gets bytes that
// cannot be packed: what a worker caches of small files stays so for ever.
type node struct {
	packed packed
	*body  // nil while it is packed
}

// body is a directory, or a file that is not packed.
type body struct {
	data, synced []byte

	entries map[string]*node // nil: a file
	// undo leads back from entries to those of the last sync: a nil node says that the name was not there. A directory that was
	// never synced has no map, and nothing of it lasts.
	undo map[string]*node
}

func newDirectory() *node { return &node{body: &body{entries: map[string]*node{}}} }

func (n *node) isDir() bool { return n.body != nil && n.entries != nil }

// set changes an entry of a directory; nil removes it.
// Only the first change of a name since the last sync is noted, which has what a crash brings back.
func (n *node) set(name string, child *node) {
	name = strings.Clone(name) // else it would keep the whole path in memory
	if _, noted := n.undo[name]; !noted && n.undo != nil {
		n.undo[name] = n.entries[name]
	}
	if child == nil {
		delete(n.entries, name)
	} else {
		n.entries[name] = child
	}
}

func (n *node) size() int {
	if n.body == nil {
		return n.packed.size()
	}
	return len(n.data)
}

// read fills p, which lies within the file.
func (n *node) read(p []byte, offset int) {
	if n.body == nil {
		n.packed.read(p, offset)
	} else {
		copy(p, n.data[offset:])
	}
}

// write leaves zeros between the file's end and offset.
func (n *node) write(p []byte, offset int) {
	if n.body == nil {
		if next, ok := n.packed.with(p, offset); ok {
			n.packed = next
			return
		}
		n.unpack()
	}
	n.data = append(n.data, make([]byte, max(0, offset-len(n.data)))...)
	over := copy(n.data[offset:], p)
	n.data = append(n.data, p[over:]...)
}

// unpack gives a packed file a body, for good. Nothing of it is synced yet.
func (n *node) unpack() {
	data := make([]byte, n.size())
	n.read(data, 0)
	*n = node{body: &body{data: data}}
}

// sync makes a file's bytes or a directory's entries last, and nothing below those (INV-1, INV-2).
func (n *node) sync() {
	if n.isDir() {
		n.undo = map[string]*node{}
		return
	}
	if n.body == nil {
		n.unpack()
	}
	n.synced = append(n.synced[:0], n.data...)
}

// syncedCopy is what lasts of the node and all below it. All of the copy is synced.
// A packed file was never synced, and is empty (INV-3). The order in which maps are walked here shows nowhere.
func (n *node) syncedCopy() *node {
	if n.body == nil {
		return &node{}
	}
	if !n.isDir() {
		return &node{body: &body{data: slices.Clone(n.synced), synced: slices.Clone(n.synced)}}
	}
	dir := newDirectory()
	if n.undo != nil {
		synced := maps.Clone(n.entries)
		maps.Copy(synced, n.undo)
		for name, child := range synced {
			if child != nil {
				dir.entries[name] = child.syncedCopy()
			}
		}
	}
	dir.sync()
	return dir
}
