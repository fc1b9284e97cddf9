package inode

import "github.com/forebay/forebay/system/snapshot"

// Snapshot returns the ID of the dataset snapshot that has the node, or 0. n may be nil.
func (n *Node) Snapshot() uint64 {
	if n == nil {
		return 0
	}
	return n.snapshot.Load()
}

// InSnapshot reports whether the node belongs to a dataset snapshot. n may be nil.
func (n *Node) InSnapshot() bool { return n.Snapshot() != 0 }

// LeadsToSnapshot reports whether a dataset snapshot has been looked up below the directory.
func (n *Node) LeadsToSnapshot() bool { return n.leadsToSnapshot.Load() }

// IsVirtual reports whether n is in a dataset snapshot, or is the directory that lists snapshots.
// n may be nil.
func (t *Table) IsVirtual(n *Node) bool {
	return n != nil && (n.InSnapshot() || t.InodeOf(n) >= snapshot.FirstDerivedID)
}

// BindRoot records that the root is in a dataset snapshot. Only the first call has an effect.
func (t *Table) BindRoot(snapshotID uint64) {
	t.mu.Lock()
	defer t.unlock()

	if root := t.nodes[RootID]; root.snapshot.CompareAndSwap(0, snapshotID) {
		t.markLocked(root)
	}
}

// setSnapshot records that n is in a dataset snapshot. The table's mutex is held.
func (n *Node) setSnapshot(id uint64) {
	n.snapshot.Store(id)
	for dir := n.parent; dir != nil && !dir.InSnapshot(); dir = dir.parent {
		dir.leadsToSnapshot.Store(true)
	}
}
