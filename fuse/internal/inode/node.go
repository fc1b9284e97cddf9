package inode

import (
	"sync/atomic"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
)

// Node is a file or directory that the kernel references. A mount can have millions, so a Node
// holds only what a closed regular file needs, in 112 bytes. Its status shares its memory with the
// client's metadata cache, and its name with that status.
type Node struct {
	ID uint64 // never reused

	// LeasedUntil is how long the kernel may cache the node's metadata under a cache lease. It is 0
	// if it may not. See package kernelcache.
	LeasedUntil atomic.Uint32
	// Permissions is a hash of the permissions last sent to the kernel, or 0.
	Permissions atomic.Uint32
	// ReadNoted is when a reader last closed the file or was reported. See package content.
	ReadNoted atomic.Uint32
	// StatusSlot is the recovery record of the status, for a profile that saves that.
	StatusSlot recovery.Slot

	flags atomic.Uint32
	slot  recovery.Slot
	rare  atomic.Pointer[Rare]

	// The table's mutex guards the remaining fields, and slot.

	link     // the name used to build the node's path, or its last name if unlinked; zero for the root
	status   dfs.CompactStatus
	inode    dfs.InodeID
	lookups  uint64 // the kernel's reference count
	linkedAt uint64 // the table's generation when the node got its name
}

// Flag is a property of a node.
type Flag uint32

// The flags that the profiles set.
const (
	NameCached Flag = 1 << iota // the kernel has been allowed to cache a name of the node
	Read                        // the node's version has been read
	Outdated                    // the node can no longer be read
	Unlocated                   // the status was made by a flush, and does not say where the bytes are

	isDir
	inSnapshot
	leadsToSnapshot
	unlinked // the node's name has been removed
	stale    // unlinked by another client, so writers must get an error
)

// Has reports whether a flag is set.
func (n *Node) Has(f Flag) bool { return Flag(n.flags.Load())&f != 0 }

// Set sets or clears a flag.
func (n *Node) Set(f Flag, value bool) {
	if value {
		n.flags.Or(uint32(f))
	} else {
		n.flags.And(^uint32(f))
	}
}

// IsDir reports whether the node is a directory.
func (n *Node) IsDir() bool { return n.Has(isDir) }

// Rare holds the fields that only directories and few files need.
type Rare struct {
	// LookedUp is the time of the last lookup, while the node lacks NameCached. Revalidated is when
	// a master was last asked about a directory. ContentLost is when a read in a dataset snapshot
	// last found the file's object gone. All are in Unix nanoseconds.
	LookedUp, Revalidated, ContentLost atomic.Int64

	variant  uint32        // see Node.Variant; set once
	snapshot atomic.Uint64 // of a directory

	// The table's mutex guards the remaining fields.

	children        index[string, byName] // those that are neither unlinked nor replaced
	childLinkedAt   uint64                // the table's generation when an entry was last added
	childUnlinkedAt uint64                // the table's generation when an entry was last removed
	path            dfs.Path              // valid while pathEpoch is the table's
	pathEpoch       uint64

	// replacement is the node that now represents the file, if this one does not. While this node
	// is in the table, it holds one lookup count on its replacement, and is in that node's
	// replaced.
	replacement *Node
	replaced    []*Node

	times *localTimes
}

// noRare stands in for the fields that a node does not have. It is never modified.
var noRare Rare

// Rare returns the rare fields for reading.
func (n *Node) Rare() *Rare {
	if r := n.rare.Load(); r != nil {
		return r
	}
	return &noRare
}

// EditRare returns the rare fields for writing.
func (n *Node) EditRare() *Rare {
	if n.rare.Load() == nil {
		n.rare.CompareAndSwap(nil, new(Rare))
	}
	return n.rare.Load()
}

// Variant returns 0, or what distinguishes the node's inode number from those of older nodes.
func (n *Node) Variant() uint32 { return n.Rare().variant }

// current returns the node that now represents n's file. The table's mutex is held.
func (n *Node) current() *Node {
	for n.Rare().replacement != nil {
		n = n.Rare().replacement
	}
	return n
}

// isIndexed reports whether n is among the children of its parent. The table's mutex is held.
func (n *Node) isIndexed() bool { return n.parent != nil && n.parent.Rare().children.get(n.name) == n }

// link is the name of a node.
type link struct {
	parent *Node
	name   string
}

func (l link) dentry() Dentry { return Dentry{l.parent.ID, l.name} }

// Dentry is a name in a directory. Name holds the kernel's raw bytes; see Escape.
type Dentry struct {
	Parent uint64
	Name   string
}

// Status returns the last status that SetStatus has stored, if any.
func (t *Table) Status(n *Node) dfs.CompactStatus {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n.status
}

// SetStatus stores a node's status.
func (t *Table) SetStatus(n *Node, s dfs.CompactStatus) {
	t.mu.Lock()
	defer t.mu.Unlock()

	if n.status == s {
		return
	}

	n.status = s
	if name := s.Name(); name == n.name { // Free the other copy of the name.
		n.name = name
	}
}

// UpdateStatus is like SetStatus, but keeps the memory of an equal status.
func (t *Table) UpdateStatus(n *Node, s *dfs.FileStatus) {
	if !t.Status(n).Matches(s) {
		t.SetStatus(n, dfs.Compact(s))
	}
}
