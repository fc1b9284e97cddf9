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
	flags      Flag
	variant    uint32
	snapshot   uint64
	times      *localTimes
}

// savedFlags are the flags in a record.
const savedFlags = isDir | inSnapshot | unlinked | stale

func (r *record) code(c *recovery.Codec) {
	recovery.Int(c, &r.ID)
	recovery.Int(c, &r.inode)
	recovery.Int(c, &r.lookups)
	recovery.Int(c, &r.flags)
	recovery.Int(c, &r.variant)
	recovery.Int(c, &r.snapshot)
	recovery.Int(c, &r.replacedBy)
	recovery.Int(c, &r.at.Parent)
	c.Text(&r.at.Name)

	if recovery.Optional(c, &r.times) {
		c.Time(&r.times.access)
		c.Time(&r.times.change)
	}
}

// recordLocked returns n's recovery record.
func (t *Table) recordLocked(n *Node) record {
	rare := n.Rare()
	r := record{
		Node: n, flags: Flag(n.flags.Load()) & savedFlags, variant: rare.variant, snapshot: rare.snapshot.Load(),
		times: rare.times,
	}
	if n.parent != nil {
		r.at = n.dentry()
	}
	if rare.replacement != nil {
		r.replacedBy = rare.replacement.ID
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
		if t.nodes.get(n.ID) != n {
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
		r.Node.Set(r.flags&savedFlags, true)
		if r.variant != 0 || r.snapshot != 0 || r.times != nil {
			rare := r.EditRare()
			rare.variant, rare.times = r.variant, r.times
			rare.snapshot.Store(r.snapshot)
		}

		t.nodes.put(r.Node)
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
	n.link = link{t.nodes.get(r.at.Parent), r.at.Name}
	if n.parent == nil {
		n.link = link{parent: t.nodes.get(RootID)}
		n.Set(stale, n.Has(stale) || !n.Has(unlinked))
		n.Set(unlinked, true)
	}

	if next := t.nodes.get(r.replacedBy); next != nil {
		n.EditRare().replacement = next
		next.EditRare().replaced = append(next.Rare().replaced, n)
	} else if !n.Has(unlinked) {
		n.parent.EditRare().children.put(n)
	}
}

// Orphan returns a stale node that is not in the table. It stands in for a node that was being
// forgotten at the time of a crash.
func (t *Table) Orphan(id uint64) *Node {
	n := &Node{ID: id, link: link{parent: t.Get(RootID)}}
	n.Set(unlinked|stale, true)
	return n
}

// CheckIndexes returns an error if the table's indexes disagree with its nodes. It is for tests.
func (t *Table) CheckIndexes() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	for n := range t.nodes.all() {
		id := n.ID
		switch {
		case t.nodes.get(id) != n:
			return fmt.Errorf("node %d cannot be found", id)
		case n.parent == nil && id != RootID:
			return fmt.Errorf("node %d has no parent", id)
		case n.parent == nil:
		case n.lookups == 0:
			return fmt.Errorf("node %d has no lookups", id)
		case n.isIndexed() == (n.Has(unlinked) || n.Rare().replacement != nil):
			return fmt.Errorf("node %d is indexed wrongly at %v", id, n.dentry())
		}

		for child := range n.Rare().children.all() {
			if t.nodes.get(child.ID) != child || child.parent != n {
				return fmt.Errorf("node %d has the wrong child %q", id, child.name)
			}
		}
	}
	return nil
}

// CheckRecords returns an error if a node was modified without being saved. It is for tests.
func (t *Table) CheckRecords() error {
	t.mu.Lock()
	defer t.mu.Unlock()

	for n := range t.nodes.all() {
		if n.ID == RootID && n.Rare().times == nil && !n.InSnapshot() { // An unmodified root has no record.
			continue
		}
		if r := t.recordLocked(n); !t.state.Matches(n.slot, r.code) {
			return fmt.Errorf("the record of node %d (%s) is out of date", n.ID, n.name)
		}
	}
	return nil
}
