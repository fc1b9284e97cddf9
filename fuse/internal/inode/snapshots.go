package inode

import "github.com/forebay/forebay/system/snapshot"

// Snapshot returns the ID of the dataset snapshot that has the node, or 0. n may be nil.
func (n *Node) Snapshot() uint64 {
	switch {
	case !n.InSnapshot():
		return 0
	case n.IsDir():
		return n.Rare().snapshot.Load()
	}
	return n.parent.Snapshot() // A node in a snapshot is never renamed.
}

// InSnapshot reports whether the node belongs to a dataset snapshot. n may be nil.
func (n *Node) InSnapshot() bool { return n != nil && n.Has(inSnapshot) }

// LeadsToSnapshot reports whether a dataset snapshot has been looked up below the directory.
func (n *Node) LeadsToSnapshot() bool { return n.Has(leadsToSnapshot) }

// IsVirtual reports whether n is in a dataset snapshot, or is the directory that lists snapshots.
// n may be nil.
func (t *Table) IsVirtual(n *Node) bool {
	return n != nil && (n.InSnapshot() || t.InodeOf(n) >= snapshot.FirstDerivedID)
}

// BindRoot records that the root is in a dataset snapshot. Only the first call has an effect.
func (t *Table) BindRoot(snapshotID uint64) {
	t.mu.Lock()
	defer t.unlock()

	if root := t.nodes.get(RootID); root.EditRare().snapshot.CompareAndSwap(0, snapshotID) {
		root.Set(inSnapshot, true)
		t.markLocked(root)
	}
}

// setSnapshot records that n is in a dataset snapshot. The table's mutex is held.
func (n *Node) setSnapshot(id uint64) {
	if n.IsDir() {
		n.EditRare().snapshot.Store(id)
	}

	n.Set(inSnapshot, true)
	for dir := n.parent; dir != nil && !dir.InSnapshot(); dir = dir.parent {
		dir.Set(leadsToSnapshot, true)
	}
}
