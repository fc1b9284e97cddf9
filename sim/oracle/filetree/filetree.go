// Package filetree is an exact model of a directory tree that one process at a time changes with
// POSIX calls. It is the oracle for the namespace of a FUSE mount, and shares no code with Forebay.
//
// Each method makes a change and returns nil, or changes nothing and returns the error that Linux
// returns. Paths are clean and relative, and must not lead through a symbolic link.
package filetree

import (
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"
)

// Node is a file, a directory, a symbolic link or a FIFO.
type Node struct {
	Mode   uint32 // with the S_IFMT bits
	Data   []byte // the content, or a link's target
	Xattrs map[string]string
	// ModTime is the mtime that a process has set, or zero if the node has changed since.
	ModTime time.Time
	Inode   uint64 // the number that stat(2) has returned, or 0

	Dirty  bool // the file has changes that no close or fsync has acknowledged
	Stored bool // an upload has been acknowledged
}

// NewNode returns an empty node. mode includes the S_IFMT bits.
func NewNode(mode uint32) *Node { return &Node{Mode: mode, Xattrs: map[string]string{}} }

// Type returns the S_IFMT bits, or 0 if n is nil.
func (n *Node) Type() uint32 {
	if n == nil {
		return 0
	}
	return n.Mode & syscall.S_IFMT
}

// IsDir reports whether n is a directory. n may be nil.
func (n *Node) IsDir() bool { return n.Type() == syscall.S_IFDIR }

// IsFile reports whether n is a regular file. n may be nil.
func (n *Node) IsFile() bool { return n.Type() == syscall.S_IFREG }

// Resize sets the file's length.
func (n *Node) Resize(size int) {
	n.Data = append(n.Data[:min(size, len(n.Data))], make([]byte, max(0, size-len(n.Data)))...)
	n.ModTime = time.Time{}
	n.Dirty = true
}

// Write writes data at offset.
func (n *Node) Write(offset int, data []byte) {
	n.Resize(max(len(n.Data), offset+len(data)))
	copy(n.Data[offset:], data)
}

// Flushed records that the file's changes have been acknowledged.
func (n *Node) Flushed() {
	n.Stored = n.Stored || n.Dirty
	n.Dirty = false
}

// Tree is a directory with all that is below it.
type Tree struct {
	Root string
	// Failed is set once a call has had an unknown outcome. The tree must not change after that.
	Failed bool

	nodes   map[string]*Node
	unknown []string // the paths of that call
}

// New returns a tree whose root is an empty directory.
func New(root string, mode uint32) *Tree {
	return &Tree{Root: root, nodes: map[string]*Node{root: NewNode(syscall.S_IFDIR | mode)}}
}

// Contains reports whether p is dir or is below it.
func Contains(dir, p string) bool { return strings.HasPrefix(p+"/", dir+"/") }

// Fail records that a call on the given paths had an unknown outcome.
func (t *Tree) Fail(paths ...string) {
	t.Failed = true
	t.unknown = append(t.unknown, paths...)
}

// IsKnown reports whether no failed call can have changed p.
func (t *Tree) IsKnown(p string) bool {
	return !slices.ContainsFunc(t.unknown, func(dir string) bool { return Contains(dir, p) })
}

// Get returns the node at p, or nil.
func (t *Tree) Get(p string) *Node { return t.nodes[p] }

// Paths returns all paths, parents first.
func (t *Tree) Paths() []string { return slices.Sorted(maps.Keys(t.nodes)) }

// PathOf returns the path of n, or "" if it has none.
func (t *Tree) PathOf(n *Node) string {
	for p, other := range t.nodes {
		if other == n {
			return p
		}
	}
	return ""
}

// Names returns the sorted names in a directory.
func (t *Tree) Names(dir string) (names []string) {
	for _, p := range t.Paths() {
		if path.Dir(p) == dir {
			names = append(names, path.Base(p))
		}
	}
	return names
}

// Add creates an entry. Its directory must exist.
func (t *Tree) Add(p string, n *Node) error {
	if t.nodes[p] != nil {
		return syscall.EEXIST
	}

	t.nodes[p] = n
	t.touchParent(p)
	return nil
}

// Remove is rmdir(2) if isDir is set, and otherwise unlink(2).
func (t *Tree) Remove(p string, isDir bool) error {
	switch n := t.nodes[p]; {
	case n == nil:
		return syscall.ENOENT
	case isDir && !n.IsDir():
		return syscall.ENOTDIR
	case !isDir && n.IsDir():
		return syscall.EISDIR
	case len(t.Names(p)) > 0:
		return syscall.ENOTEMPTY
	}

	delete(t.nodes, p)
	t.touchParent(p)
	return nil
}

// Rename is renameat2(2). Neither path may contain the other.
func (t *Tree) Rename(from, to string, noReplace bool) error {
	source := t.nodes[from]
	if source == nil {
		return syscall.ENOENT
	}

	if t.nodes[to] != nil {
		if noReplace {
			return syscall.EEXIST
		}
		if err := t.Remove(to, source.IsDir()); err != nil {
			return err
		}
	}

	for _, p := range t.Paths() {
		if Contains(from, p) {
			t.nodes[to+p[len(from):]] = t.nodes[p]
			delete(t.nodes, p)
		}
	}
	t.touchParent(from)
	t.touchParent(to)
	return nil
}

func (t *Tree) touchParent(p string) { t.nodes[path.Dir(p)].ModTime = time.Time{} }
