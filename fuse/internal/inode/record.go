package inode

import (
	"fmt"
	"slices"

	"github.com/forebay/forebay/fuse/internal/recovery"
)

// record is the recovery record of a node, with IDs in place of pointers.
type record struct {
	*Node
	at         Dentry // zero for the root
	replacedBy uint64 // the ID of Node.replacement, or 0
}

func (r *record) code(c *recovery.Codec) {
	recovery.Int(c, &r.ID)
	recovery.Int(c, &r.inode)
	recovery.Int(c, &r.Variant)
	recovery.Int(c, &r.lookups)
	recovery.Int(c, &r.replacedBy)
	c.Flags(&r.unlinked, &r.stale)
	c.AtomicFlag(&r.dir)

	snapshotID := r.Snapshot()
	recovery.Int(c, &snapshotID)
	if c.Decoding() {
		r.snapshot.Store(snapshotID)
	}

	recovery.Int(c, &r.at.Parent)
	c.Text(&r.at.Name)

	if recovery.Optional(c, &r.times) {
		c.Time(&r.times.access)
		c.Time(&r.times.change)
	}
}

// recordLocked returns n's recovery record.
func (t *Table) recordLocked(n *Node) record {
	r := record{Node: n}
	if n.parent != nil {
		r.at = n.dentry()
	}
	if n.replacement != nil {
		r.replacedBy = n.replacement.ID
	}
	return r
}

// markLocked schedules n to be saved by unlock.
func (t *Table) markLocked(n *Node) {
	if t.state != nil && !slices.Contains(t.modified, n) {
		t.modified = append(t.modified, n)
	}
}

// unlock saves the modified nodes and releases mu. It uses one transaction, so that a restarted
// daemon never finds two nodes with the same name.
func (t *Table) unlock() {
	defer t.mu.Unlock()
	if len(t.modified) == 0 {
		return
	}

	t.state.Begin()
	defer t.state.Commit()

	for _, n := range t.modified {
		if t.nodes[n.ID] != n {
			t.state.Delete(&n.slot)
			continue
		}
		r := t.recordLocked(n)
		t.state.Put(&n.slot, recovery.KindNode, r.code)
	}
	t.modified = t.modified[:0]
}

// Restore loads the crashed daemon's nodes. It must not run concurrently with other methods.
func (t *Table) Restore(records *recovery.Records) {
	var all []record
	records.Each(recovery.KindNode, func(slot recovery.Slot, c *recovery.Codec) {
		r := record{Node: &Node{slot: slot}}
		r.code(c)
		t.nodes[r.ID] = t.initNode(r.Node)
		all = append(all, r)
	})

	// Link the nodes in a second pass, because a child's record may precede its parent's.
	for _, r := range all {
		if r.ID != RootID {
			t.restoreName(r)
		}
	}
}

// restoreName restores a node's name. If the kernel has forgotten its directory, the node becomes
// stale.
func (t *Table) restoreName(r record) {
	n := r.Node
	n.link = link{t.nodes[r.at.Parent], r.at.Name}
	if n.parent == nil {
		n.link = link{parent: t.nodes[RootID]}
		n.unlinked, n.stale = true, n.stale || !n.unlinked
	}

	if next := t.nodes[r.replacedBy]; next != nil {
		n.replacement = next
		next.replaced = append(next.replaced, n)
	}

	if !n.unlinked && n.replacement == nil {
		t.dentries[n.dentry()] = n
	}
}

// Orphan returns a stale node that is not in the table. It stands in for a node that was being
// forgotten at the time of a crash.
func (t *Table) Orphan(id uint64) *Node {
	return t.initNode(&Node{ID: id, link: link{parent: t.Get(RootID)}, unlinked: true, stale: true})
}

// CheckIndexes returns an error if the table's indexes disagree with its nodes. It is for tests.
func (t *Table) CheckIndexes() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	links := 0
	for id, n := range t.nodes {
		switch {
		case n.ID != id:
			return fmt.Errorf("node %d is indexed as %d", n.ID, id)
		case n.parent == nil && id != RootID:
			return fmt.Errorf("node %d has no parent", id)
		case n.parent == nil:
			continue
		case n.lookups == 0:
			return fmt.Errorf("node %d has no lookups", id)
		case n.unlinked, n.replacement != nil:
			continue
		}

		links++
		if t.dentries[n.dentry()] != n {
			return fmt.Errorf("node %d is not indexed at %v", id, n.dentry())
		}
	}

	if links != len(t.dentries) {
		return fmt.Errorf("the nodes have %d links, but %d are indexed", links, len(t.dentries))
	}
	return nil
}

// CheckRecords returns an error if a node was modified without being saved. It is for tests.
func (t *Table) CheckRecords() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	for _, n := range t.nodes {
		if n.ID == RootID && n.times == nil && !n.InSnapshot() { // An unmodified root has no record.
			continue
		}
		if r := t.recordLocked(n); !t.state.Matches(n.slot, r.code) {
			return fmt.Errorf("the record of node %d (%s) is out of date", n.ID, n.name)
		}
	}
	return nil
}
