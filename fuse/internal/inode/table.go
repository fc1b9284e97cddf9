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
	"strings"
	"sync"

	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// RootID is the node ID of the root directory.
const RootID = 1

// firstTemporary is the lowest of the placeholder inode numbers for O_TMPFILE files, which do not
// exist in the cluster until they are linked. They end below snapshot.FirstDerivedID.
const firstTemporary = 1 << 61

// Table holds the nodes that the kernel references. They stay until it sends FORGET; see Excess.
// It is safe for concurrent use.
type Table struct {
	host  host.Host
	root  dfs.Path
	state *recovery.State

	// A method that modifies a node calls markLocked and releases mu with unlock.
	mu         sync.Mutex
	nodes      index[uint64, byID] // the root, and every node that the kernel references
	renames    []*pendingRename    // at most one for each request in progress
	lastID     uint64
	generation uint64 // incremented whenever a name is added or removed
	pathEpoch  uint64 // incremented whenever a directory loses its name
	modified   []*Node
}

// NewTable returns a table whose root node is the given directory. state may be nil.
func NewTable(h host.Host, root dfs.Path, state *recovery.State) *Table {
	t := &Table{host: h, root: root, state: state, lastID: RootID + state.Sequence(), pathEpoch: 1}
	top := &Node{ID: RootID, inode: dfs.RootID}
	top.Set(isDir, true)
	t.nodes.put(top)
	return t
}

// addLocked assigns n the next ID and adds it.
func (t *Table) addLocked(n *Node) *Node {
	t.lastID++
	n.ID = t.lastID
	t.nodes.put(n)
	t.markLocked(n)
	return n
}

// Get returns the node with the given ID, or nil.
func (t *Table) Get(id uint64) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes.get(id)
}

// At returns the node with the given name, or nil.
func (t *Table) At(at Dentry) *Node {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.atLocked(at)
}

func (t *Table) atLocked(at Dentry) *Node {
	if parent := t.nodes.get(at.Parent); parent != nil {
		return parent.Rare().children.get(at.Name)
	}
	return nil
}

// Each calls fn for every node, with the table locked.
func (t *Table) Each(fn func(*Node)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for n := range t.nodes.all() {
		fn(n)
	}
}

// Walk calls fn for the nodes at path and up to depth levels below it, with the table locked. path
// may be above the root. It includes the nodes that those have replaced.
func (t *Table) Walk(path dfs.Path, depth int, fn func(*Node, Dentry)) {
	t.mu.Lock()
	defer t.mu.Unlock()

	n := t.nodes.get(RootID)
	switch {
	case path == t.root:
	case t.root.Contains(path):
		for name := range strings.SplitSeq(t.root.Relative(path), "/") {
			if n != nil {
				n = n.Rare().children.get(Unescape(name))
			}
		}
	case !path.Contains(t.root) || depth == 0:
		return
	default:
		depth--
	}

	if n != nil {
		n.walk(depth, fn)
	}
}

func (n *Node) walk(depth int, fn func(*Node, Dentry)) {
	var at Dentry
	if n.parent != nil {
		at = n.dentry()
	}

	fn(n, at)
	for _, old := range n.Rare().replaced {
		fn(old, at)
	}

	if depth > 0 {
		for child := range n.Rare().children.all() {
			child.walk(depth-1, fn)
		}
	}
}

// Len returns the number of nodes.
func (t *Table) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes.count
}

// Excess returns the nodes that the kernel should forget, so that at most limit remain. They are
// chosen at random, because LRU performs worst for repeated scans. Some may be in use.
func (t *Table) Excess(limit int) (nodes []*Node) {
	t.mu.Lock()
	defer t.mu.Unlock()

	for n := range t.nodes.shuffled(t.host.Rand().Uint64(), t.host.Rand().Uint64()) {
		if t.nodes.count-len(nodes) <= limit {
			break
		}
		if n.parent != nil && n.Rare().children.count == 0 {
			nodes = append(nodes, n)
		}
	}
	return nodes
}

// Path returns n's path in the cluster. It returns NotFound if this mount removed or replaced n or
// an ancestor, and Stale if another client did.
func (t *Table) Path(n *Node) (dfs.Path, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.pathLocked(n.current())
}

func (t *Table) pathLocked(n *Node) (dfs.Path, error) {
	switch {
	case n.parent == nil:
		return t.root, nil
	case n.Has(stale):
		return "", dfs.Errorf(dfs.Stale, "resolve", n.name, "another client has removed, renamed or replaced it")
	case n.Has(unlinked):
		return "", dfs.Errorf(dfs.NotFound, "resolve", n.name, "it was removed")
	case n.Rare().pathEpoch == t.pathEpoch:
		return n.Rare().path, nil
	}

	dir, err := t.pathLocked(n.parent)
	if err != nil {
		return "", err
	}

	path := dir.Join(Escape(n.name))
	if n.IsDir() {
		n.EditRare().path = path
		n.EditRare().pathEpoch = t.pathEpoch
	}
	return path, nil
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
	return !n.current().Has(unlinked)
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
	n := t.nodes.get(id)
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

// EntriesChanged reports whether dir has gained or lost a name since the given generation.
func (t *Table) EntriesChanged(dir *Node, generation uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return max(dir.Rare().childLinkedAt, dir.Rare().childUnlinkedAt) > generation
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

	parent := t.nodes.get(e.Parent)
	n := t.atLocked(e.Dentry)
	if parent == nil || (n != nil && n.inode != e.Inode && n.linkedAt > e.Generation) ||
		(n == nil && e.Listed && parent.Rare().childUnlinkedAt > e.Generation) {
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
		n.Set(isDir, true)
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
	return t.forgetLocked(t.nodes.get(id), lookups)
}

func (t *Table) forgetLocked(n *Node, lookups uint64) (removed []*Node) {
	for ; n != nil && n.parent != nil; n, lookups = n.Rare().replacement, 1 {
		n.lookups -= min(lookups, n.lookups)
		t.markLocked(n)
		if n.lookups > 0 {
			break
		}

		if n.isIndexed() {
			n.parent.EditRare().children.remove(n)
		}

		if next := n.Rare().replacement; next != nil {
			r := next.EditRare()
			r.replaced = slices.DeleteFunc(r.replaced, func(other *Node) bool { return other == n })
		}

		t.nodes.remove(n)
		removed = append(removed, n)
	}
	return removed
}

// AddTemporary returns a node without a name, with one lookup.
func (t *Table) AddTemporary() *Node {
	t.mu.Lock()
	defer t.unlock()
	// The node needs a parent, because only the root has none.
	n := t.addLocked(&Node{link: link{parent: t.nodes.get(RootID)}, lookups: 1})
	n.Set(unlinked, true)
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
	if parent := t.nodes.get(at.Parent); parent != nil {
		t.removeNameLocked(at)
		t.addNameLocked(n, link{parent, at.Name})
	}
}

// SetInode gives n the inode of a file that has been created again under n's name.
func (t *Table) SetInode(n *Node, inode dfs.InodeID) {
	t.mu.Lock()
	defer t.unlock()

	n = n.current()
	n.inode = inode
	t.markLocked(n)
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
	n := t.atLocked(from)
	parent := t.nodes.get(to.Parent)
	if n == nil || parent == nil || t.atLocked(to) == n {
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
	case n.Has(unlinked) || n.parent == nil:
	case n.isIndexed():
		t.unlinkLocked(n)
		n.Set(stale, true)
	default: // n is no longer in the table. It is reachable only through an older node that it replaced.
		n.Set(unlinked|stale, true)
		t.pathEpoch++
	}
}

// Supersede gives the name of n to a new node with the given Variant, and transfers one lookup
// count from n to that. If a concurrent lookup has already done so, it uses that node, and created
// is false. Supersede also returns the nodes that were removed, like Forget.
//
// The old node lives on for its open handles, and resolves to the same path as the new one.
func (t *Table) Supersede(n *Node, variant uint32) (next *Node, created bool, removed []*Node) {
	t.mu.Lock()
	defer t.unlock()

	created = n.Rare().replacement == nil
	if created {
		next = t.addLocked(&Node{link: n.link, inode: n.inode})
		next.flags.Store(n.flags.Load() & uint32(unlinked|stale))
		next.EditRare().variant = variant
		if times := n.Rare().times; times != nil {
			next.EditRare().times = new(*times)
		}

		if !n.Has(unlinked) {
			t.indexLocked(next)
		}
		t.replaceLocked(n, next)
	}

	next = n.current()
	next.lookups++
	t.markLocked(next)
	return next, created, t.forgetLocked(n, 1)
}

// replaceLocked makes next the replacement of n and of the nodes that n has replaced. So an old
// node keeps only the newest one in the table, however many came in between.
func (t *Table) replaceLocked(n, next *Node) {
	replaced := n.Rare().replaced
	n.lookups -= uint64(len(replaced))
	n.EditRare().replaced = nil

	next.EditRare().replaced = append(replaced, n)
	for _, old := range next.Rare().replaced {
		old.EditRare().replacement = next
		next.lookups++
		t.markLocked(old)
	}
	t.markLocked(next)
}

// Siblings returns the other nodes that the kernel has for n's file.
func (t *Table) Siblings(n *Node) []*Node {
	t.mu.Lock()
	defer t.mu.Unlock()

	newest := n.current()
	if len(newest.Rare().replaced) == 0 && newest == n {
		return nil
	}

	all := append(slices.Clone(newest.Rare().replaced), newest)
	return slices.DeleteFunc(all, func(other *Node) bool { return other == n })
}

// indexLocked makes n reachable through its name.
func (t *Table) indexLocked(n *Node) {
	t.generation++
	n.linkedAt = t.generation
	t.markLocked(n)
	n.parent.EditRare().children.put(n)
	n.parent.EditRare().childLinkedAt = t.generation
}

// addNameLocked gives the unlinked node n a name.
func (t *Table) addNameLocked(n *Node, l link) {
	n.link = l
	n.Set(unlinked, false)
	t.indexLocked(n)
}

// removeNameLocked removes a name and returns its node, if any.
func (t *Table) removeNameLocked(at Dentry) *Node {
	n := t.atLocked(at)
	if n != nil {
		t.unlinkLocked(n)
	}
	return n
}

// unlinkLocked removes the name of n, which is indexed.
func (t *Table) unlinkLocked(n *Node) {
	n.parent.EditRare().children.remove(n)
	n.Set(unlinked, true)
	t.markLocked(n)

	t.generation++
	n.parent.EditRare().childUnlinkedAt = t.generation
	if n.IsDir() {
		t.pathEpoch++
	}
}

func (t *Table) markStaleLocked(at Dentry) {
	if n := t.removeNameLocked(at); n != nil {
		n.Set(stale, true)
	}
}
