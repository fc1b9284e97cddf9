// Package inode maps the kernel's node IDs to paths in the cluster.
//
// FUSE requests name nodes, but the cluster is addressed by path. Each node stores its parent and
// name, so renaming a directory moves everything below it. The package never contacts the cluster
// or the kernel.
//
// # Late responses
//
// A response from the cluster can be older than a change made through this mount, especially a page
// of a listing. If it displaced a newer node, a file being written would lose its path and its
// data. Callers therefore read [Table.Generation] before each request and pass it to [Table.Enter].
package inode

import (
	"slices"
	"sync"
	"sync/atomic"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// RootID is the node ID of the root directory.
const RootID = 1

// firstTemporary is the lowest of the placeholder inode numbers for O_TMPFILE files, which do not
// exist in the cluster until they are linked. They end below snapshot.FirstDerivedID.
const firstTemporary = 1 << 61

// Node is a file or directory that the kernel references.
type Node struct {
	ID      uint64 // never reused
	Private any    // per-node state owned by the mount's profile (general or dataset); set once

	// Variant, if not 0, gives the node another inode number than older nodes of its file. It is
	// set once.
	Variant uint32

	// NameCached is set once the kernel has been allowed to cache a name of the node. Until then,
	// LookedUp is the time of its last lookup, in Unix nanoseconds.
	NameCached atomic.Bool
	LookedUp   atomic.Int64
	// Leased is set once the kernel may have been allowed to cache the node's metadata for the
	// duration of a cache lease.
	Leased atomic.Bool
	// Permissions is a hash of the permissions last sent to the kernel, or 0.
	Permissions atomic.Uint64
	// Directory is the last status of a directory, for use while the masters are down.
	Directory atomic.Pointer[dfs.FileStatus]
	// Revalidated is when a master was last asked about DIR/.snapshot. ContentLost is when a read
	// in a dataset snapshot last found the file's object gone. Both are in Unix nanoseconds.
	Revalidated, ContentLost atomic.Int64

	dir             atomic.Bool
	leadsToSnapshot atomic.Bool
	snapshot        atomic.Uint64

	// The table's mutex guards the remaining fields.

	link    // the name used to build the node's path, or its last name if unlinked; zero for the root
	inode   dfs.InodeID
	lookups uint64 // the kernel's reference count

	unlinked bool // the node's name has been removed
	stale    bool // unlinked by another client, so writers must get an error

	linkedAt        uint64 // the table's generation when the node got its name
	childUnlinkedAt uint64 // the table's generation when an entry was last removed from this directory

	// replacement is the node that now represents the file, if this one does not. While this node
	// is in the table, it holds one lookup count on its replacement, and is in that node's
	// replaced.
	replacement *Node
	replaced    []*Node

	times *localTimes
	slot  recovery.Slot
}

// IsDir reports whether the node is a directory.
func (n *Node) IsDir() bool { return n.dir.Load() }

// current returns the node that now represents n's file. The table's mutex is held.
func (n *Node) current() *Node {
	for n.replacement != nil && n.replacement.replacement != nil {
		n.replacement = n.replacement.replacement
	}
	if n.replacement != nil {
		return n.replacement
	}
	return n
}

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

// Table holds the nodes that the kernel references. The kernel bounds its size by sending FORGET
// under memory pressure. It is safe for concurrent use.
type Table struct {
	host       host.Host
	root       dfs.Path
	newPrivate func(*Node) any
	state      *recovery.State

	// A method that modifies a node calls markLocked and releases mu with unlock.
	mu         sync.Mutex
	nodes      map[uint64]*Node // by ID: the root, and every node that the kernel references
	dentries   map[Dentry]*Node // the nodes that are neither unlinked nor replaced
	renames    []*pendingRename // at most one for each request in progress
	lastID     uint64
	generation uint64 // incremented whenever a name is added or removed
	modified   []*Node
}

// NewTable returns a table whose root node is the given directory. newPrivate supplies each node's
// Private field. Both state and newPrivate may be nil.
func NewTable(h host.Host, root dfs.Path, state *recovery.State, newPrivate func(*Node) any) *Table {
	t := &Table{
		host: h, root: root, state: state, newPrivate: newPrivate, lastID: RootID + state.Sequence(),
		nodes: make(map[uint64]*Node), dentries: make(map[Dentry]*Node),
	}
	t.nodes[RootID] = t.initNode(&Node{ID: RootID, inode: dfs.RootID})
	return t
}

func (t *Table) initNode(n *Node) *Node {
	if t.newPrivate != nil {
		n.Private = t.newPrivate(n)
	}
	return n
}

// addLocked assigns n the next ID and adds it.
func (t *Table) addLocked(n *Node) *Node {
	t.lastID++
	n.ID = t.lastID
	t.nodes[n.ID] = t.initNode(n)
	t.markLocked(n)
	return n
}

// Get returns the node with the given ID, or nil.
func (t *Table) Get(id uint64) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[id]
}

// At returns the node with the given name, or nil.
func (t *Table) At(at Dentry) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.dentries[at]
}

// Each calls fn for every node, with the table locked.
func (t *Table) Each(fn func(*Node)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, n := range t.nodes {
		fn(n)
	}
}

// Following returns the linked files among the next count node IDs after n. IDs are assigned in
// order, so after a listing these are the next entries of the directory.
func (t *Table) Following(n *Node, count int) (files []*Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id := n.ID + 1; id <= min(n.ID+uint64(count), t.lastID); id++ {
		if next := t.nodes[id]; next != nil && !next.unlinked && !next.IsDir() {
			files = append(files, next)
		}
	}
	return files
}

// Path returns n's path in the cluster. It returns NotFound if this mount removed or replaced n or
// an ancestor, and Stale if another client did.
func (t *Table) Path(n *Node) (dfs.Path, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	n = n.current()
	var names []string
	for ; n.parent != nil; n = n.parent {
		if n.stale {
			return "", dfs.Errorf(dfs.Stale, "resolve", n.name, "another client has removed, renamed or replaced it")
		}
		if n.unlinked {
			return "", dfs.Errorf(dfs.NotFound, "resolve", n.name, "it was removed")
		}
		names = append(names, n.name)
	}

	p := t.root
	for _, name := range slices.Backward(names) {
		p = p.Join(Escape(name))
	}
	return p, nil
}

// ChildPath validates a name and returns its path in the cluster.
func (t *Table) ChildPath(dir uint64, name string) (dfs.Path, error) {
	n := t.Get(dir)
	if n == nil {
		return "", dfs.Errorf(dfs.NotFound, "resolve", name, "its directory is unknown")
	}

	name = Escape(name)
	if err := dfs.CheckName(name); err != nil {
		return "", err
	}

	p, err := t.Path(n)
	if err != nil {
		return "", err
	}
	return p.Join(name), nil
}

// HasName reports whether n's file still has a name.
func (t *Table) HasName(n *Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return !n.current().unlinked
}

// LastName returns the directory and name that n's file has, or had last. The root has neither.
func (t *Table) LastName(n *Node) (parent *Node, name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n = n.current()
	return n.parent, n.name
}

// DentryOf returns the name that a node has or had last, which is zero for the root. It returns
// false if the kernel has forgotten the node.
func (t *Table) DentryOf(id uint64) (Dentry, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	n := t.nodes[id]
	if n == nil || n.parent == nil {
		return Dentry{}, n != nil
	}
	return n.dentry(), true
}

// InodeOf returns the cluster's inode ID for n.
func (t *Table) InodeOf(n *Node) dfs.InodeID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return n.current().inode
}

// IsTemporary reports whether n is an O_TMPFILE file that has not been linked yet.
func (t *Table) IsTemporary(n *Node) bool { return t.InodeOf(n) >= firstTemporary && !t.IsVirtual(n) }

// Generation returns a counter that increases whenever a name is added or removed. Callers read it
// before an RPC, so that Enter can detect an out-of-date response.
func (t *Table) Generation() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.generation
}

// Entry is what the cluster reported about a name.
type Entry struct {
	Dentry
	Inode      dfs.InodeID
	Generation uint64 // the value of Table.Generation before the RPC was sent
	Snapshot   uint64 // the ID of its dataset snapshot, or 0
	Dir        bool
	Listed     bool // the entry comes from a listing
}

// Enter returns the node for an entry and increments its lookup count. A name that now refers to
// another inode gets a new node, and open files keep the old one.
//
// Enter returns nil if this mount may have changed the name since the RPC was sent. The caller must
// then repeat the RPC. The table remembers only when a directory last had a removal, not which name
// was removed. If a listing is older than that removal, Enter therefore rejects each of its entries
// that has no node yet.
func (t *Table) Enter(e Entry) *Node {
	t.mu.Lock()
	defer t.unlock()

	parent, n := t.nodes[e.Parent], t.dentries[e.Dentry]
	if parent == nil || (n != nil && n.inode != e.Inode && n.linkedAt > e.Generation) ||
		(n == nil && e.Listed && parent.childUnlinkedAt > e.Generation) {
		return nil
	}
	if n != nil && n.inode != e.Inode {
		t.markStaleLocked(e.Dentry)
		n = nil
	}

	if n == nil {
		n = t.addLocked(&Node{link: link{parent, e.Name}, inode: e.Inode})
		t.indexLocked(n)
	}

	if e.Dir {
		n.dir.Store(true)
	}
	if e.Snapshot != 0 {
		n.setSnapshot(e.Snapshot)
	}

	n.lookups++
	t.markLocked(n)
	return n
}

// Forget decrements a node's lookup count by lookups, and removes the node when the count reaches
// zero. It returns the removed nodes. There can be two, because an old node holds a reference
// to the node that replaced it.
func (t *Table) Forget(id, lookups uint64) (removed []*Node) {
	t.mu.Lock()
	defer t.unlock()
	return t.forgetLocked(t.nodes[id], lookups)
}

func (t *Table) forgetLocked(n *Node, lookups uint64) (removed []*Node) {
	for ; n != nil && n.parent != nil; n, lookups = n.replacement, 1 {
		n.lookups -= min(lookups, n.lookups)
		t.markLocked(n)
		if n.lookups > 0 {
			break
		}

		if !n.unlinked && n.replacement == nil {
			delete(t.dentries, n.dentry())
		}

		if next := n.replacement; next != nil {
			next.replaced = slices.DeleteFunc(next.replaced, func(other *Node) bool { return other == n })
		}

		delete(t.nodes, n.ID)
		removed = append(removed, n)
	}
	return removed
}

// AddTemporary returns a node without a name, with one lookup.
func (t *Table) AddTemporary() *Node {
	t.mu.Lock()
	defer t.unlock()
	// The node needs a parent, because only the root has none.
	n := t.addLocked(&Node{link: link{parent: t.nodes[RootID]}, unlinked: true, lookups: 1})
	n.inode = dfs.InodeID(firstTemporary + n.ID)
	return n
}

// LinkTemporary gives a temporary node its name and its real inode, and counts one lookup.
func (t *Table) LinkTemporary(n *Node, at Dentry, inode dfs.InodeID) {
	t.mu.Lock()
	defer t.unlock()
	n.lookups++
	n.inode = inode
	t.markLocked(n)
	if parent := t.nodes[at.Parent]; parent != nil {
		t.removeNameLocked(at)
		t.addNameLocked(n, link{parent, at.Name})
	}
}

// Unlink records that this mount removed a name.
func (t *Table) Unlink(at Dentry) {
	t.mu.Lock()
	defer t.unlock()
	t.removeNameLocked(at)
}

// Rename records a rename that the cluster has completed, and unlinks any node at the target.
func (t *Table) Rename(from, to Dentry) {
	t.mu.Lock()
	defer t.unlock()
	n, parent := t.dentries[from], t.nodes[to.Parent]
	if n == nil || parent == nil || t.dentries[to] == n {
		return
	}
	t.removeNameLocked(to)
	t.removeNameLocked(from)
	t.addNameLocked(n, link{parent, to.Name})
}

// MarkStale records that another client has removed or replaced the name that n currently uses.
func (t *Table) MarkStale(n *Node) {
	t.mu.Lock()
	defer t.unlock()

	n = n.current()
	t.markLocked(n)

	switch {
	case n.unlinked || n.parent == nil:
	case t.dentries[n.dentry()] == n:
		t.markStaleLocked(n.dentry())
	default: // n is no longer in the table. It is reachable only through an older node that it replaced.
		n.unlinked, n.stale = true, true
	}
}

// Successor describes the node that Supersede creates.
type Successor struct {
	SharesPrivate bool // it gets the Private of the old node
	Variant       uint32
}

// Supersede gives the name of n to a new node, and transfers one lookup count from n to that. If a
// concurrent lookup has already done so, it uses that node. Supersede also returns the nodes that
// were removed, like Forget.
//
// The old node lives on for its open handles, and resolves to the same path as the new one.
func (t *Table) Supersede(n *Node, successor Successor) (next *Node, removed []*Node) {
	t.mu.Lock()
	defer t.unlock()

	if n.replacement == nil {
		next = t.addLocked(&Node{
			link: n.link, inode: n.inode, unlinked: n.unlinked, stale: n.stale, Variant: successor.Variant,
		})
		if n.times != nil {
			next.times = new(*n.times)
		}
		if successor.SharesPrivate {
			next.Private = n.Private
		}

		if !n.unlinked {
			t.indexLocked(next)
		}
		t.replaceLocked(n, next)
	}

	next = n.current()
	next.lookups++
	t.markLocked(next)
	return next, t.forgetLocked(n, 1)
}

// replaceLocked makes next the replacement of n and of the nodes that n has replaced. So an old
// node keeps only the newest one in the table, however many came in between.
func (t *Table) replaceLocked(n, next *Node) {
	n.lookups -= uint64(len(n.replaced))
	for _, old := range append(n.replaced, n) {
		old.replacement = next
		next.replaced = append(next.replaced, old)
		next.lookups++
		t.markLocked(old)
	}
	n.replaced = nil
	t.markLocked(next)
}

// Siblings returns the other nodes that the kernel has for n's file.
func (t *Table) Siblings(n *Node) []*Node {
	t.mu.Lock()
	defer t.mu.Unlock()

	newest := n.current()
	if len(newest.replaced) == 0 && newest == n {
		return nil
	}

	all := append(slices.Clone(newest.replaced), newest)
	return slices.DeleteFunc(all, func(other *Node) bool { return other == n })
}

// indexLocked makes n reachable through its name.
func (t *Table) indexLocked(n *Node) {
	t.generation++
	n.linkedAt = t.generation
	t.markLocked(n)
	t.dentries[n.dentry()] = n
}

// addNameLocked gives the unlinked node n a name.
func (t *Table) addNameLocked(n *Node, l link) {
	n.link = l
	n.unlinked = false
	t.indexLocked(n)
}

// removeNameLocked removes a name and returns its node, if any.
func (t *Table) removeNameLocked(at Dentry) *Node {
	n := t.dentries[at]
	if n == nil {
		return nil
	}

	delete(t.dentries, at)
	t.markLocked(n)

	t.generation++
	n.parent.childUnlinkedAt = t.generation
	n.unlinked = true
	return n
}

func (t *Table) markStaleLocked(at Dentry) {
	if n := t.removeNameLocked(at); n != nil {
		n.stale = true
	}
}
