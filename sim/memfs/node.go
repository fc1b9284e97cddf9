package memfs

import (
	"bytes"
	"maps"
	"path"
	"slices"
	"strings"
)

// node is a file or a directory. The zero value is an empty file. A file starts in a compact
// encoding (see packed) and is converted to plain bytes when it is synced or receives data that the
// encoding cannot represent. Small files in a worker's cache usually stay compact.
type node struct {
	packed packed
	*body  // nil while the file is packed
}

// body holds a directory or an unpacked file.
type body struct {
	data, synced []byte

	entries map[string]*node // nil for a file
	// undo maps each name that changed since the last sync to its synced node, or to nil if the
	// name did not exist. It is nil for a directory that was never synced, which has no durable
	// entries.
	undo map[string]*node
}

func newDirectory() *node { return &node{body: &body{entries: map[string]*node{}}} }

func (n *node) isDir() bool { return n.body != nil && n.entries != nil }

// set sets a directory entry, or removes it if child is nil. The first change to a name after a
// sync is recorded in undo.
func (n *node) set(name string, child *node) {
	name = strings.Clone(name) // Copy the name, because a substring would keep the whole path in memory.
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

// read fills p from offset. The range must be within the file.
func (n *node) read(p []byte, offset int) {
	if n.body == nil {
		n.packed.read(p, offset)
	} else {
		copy(p, n.data[offset:])
	}
}

// write writes p at offset and fills any gap with zeros.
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

// truncate cuts the file to length, or extends it with zeros.
func (n *node) truncate(length int) {
	if n.body == nil {
		n.unpack()
	}
	n.data = append(n.data[:min(length, len(n.data))], make([]byte, max(0, length-len(n.data)))...)
}

// clone returns a deep copy of n. copies maps the nodes that were already copied to their copies.
func (n *node) clone(copies map[*node]*node) *node {
	if n == nil || copies[n] != nil {
		return copies[n]
	}

	c := &node{packed: n.packed}
	copies[n] = c
	if n.body == nil {
		return c
	}

	c.body = &body{
		data: slices.Clone(n.data), synced: slices.Clone(n.synced),
		entries: maps.Clone(n.entries), undo: maps.Clone(n.undo),
	}
	for _, children := range []map[string]*node{c.entries, c.undo} {
		for name, child := range children {
			children[name] = child.clone(copies)
		}
	}
	return c
}

// unpack permanently converts a packed file to the unpacked form. The contents are unsynced.
func (n *node) unpack() {
	data := make([]byte, n.size())
	n.read(data, 0)
	*n = node{body: &body{data: data}}
}

// sync makes a file's contents or a directory's entries durable. It is not recursive.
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

// syncedCopy returns a fully synced copy of the durable state of n and its descendants. A packed
// file was never synced, so its copy is empty. Map iteration order does not affect the result.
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

// flipBit implements FS.FlipBit for n, whose path is name, and its descendants.
func (n *node) flipBit(name string, pattern []byte) (_ string, offset int64, found bool) {
	if n.isDir() {
		for _, child := range slices.Sorted(maps.Keys(n.entries)) {
			if hit, offset, found := n.entries[child].flipBit(path.Join(name, child), pattern); found {
				return hit, offset, true
			}
		}
		return "", 0, false
	}

	data := make([]byte, n.size())
	n.read(data, 0)
	at := bytes.Index(data, pattern)
	if at < 0 {
		return "", 0, false
	}

	n.write([]byte{data[at] ^ 1}, at)
	if n.body != nil && at < len(n.synced) {
		n.synced[at] ^= 1
	}
	return name, int64(at), true
}
