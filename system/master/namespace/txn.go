package namespace

import (
	"encoding/binary"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// txn gathers one operation's effects; they join the open batch together or not at all. Evaluator.mu is held for the
// whole life of one. Reads go to e.view, which does not have the txn's own effects yet: an operation that touches an
// inode twice has to carry the changed copy along.
type txn struct {
	e       *Evaluator
	effects []effect
	after   []func()
	answer  answer
	files   map[dfs.InodeID]*inodestore.Inode // with aliases, as this txn leaves them; nil: gone
	dirs    map[dfs.InodeID]int               // how many directories come into others, or leave them (countSubdirs)
	touched []*proto.DirectoryTime            // directories whose entries change
	fault   error                             // of reading what was needed for effects; it ends the operation
	settled bool                              // all files that are being synced count as read not long ago
}

// putInode sets n at its parent and name. n must not be changed afterwards: the overlay, the store and readers share
// it.
func (t *txn) putInode(n *inodestore.Inode) {
	t.effects = append(t.effects, effect{kind: effectPutInode, inode: n})
}

// deleteInode takes n out of its place. Its records are the caller's to delete; drop does both.
func (t *txn) deleteInode(n *inodestore.Inode) {
	t.effects = append(t.effects, effect{kind: effectDeleteInode, parent: n.Parent, name: n.Name})
}

// putRecord sets a record. Key and value must not be changed afterwards; a nil value would read as a deletion, so an
// empty one is []byte{}.
func (t *txn) putRecord(table inodestore.Table, key, value []byte) {
	t.effects = append(t.effects, effect{kind: effectPutRecord, table: table, key: key, value: value})
}

// deleteRecord deletes a record, which need not be there.
func (t *txn) deleteRecord(table inodestore.Table, key []byte) {
	t.effects = append(t.effects, effect{kind: effectDeleteRecord, table: table, key: key})
}

// then runs f on the leader once the effects are applied. f runs before the callers are answered, in batches' order of
// being noticed, without any lock of the evaluator. It does not run when the leadership ends first, so only soft state
// may rest on it. It must not use t, which is another operation's by then.
func (t *txn) then(f func()) { t.after = append(t.after, f) }

// newID gives out the next inode, session or mount id, reserving a range in the log first. Ids are never used again,
// also when the operation that took one fails: gaps cost nothing, and a worker may know the id already.
func (t *txn) newID() uint64 {
	e := t.e
	if e.nextID >= e.reserved {
		e.reserved = e.nextID + idReservation
		t.putRecord(inodestore.TableMeta, metaNextID, binary.BigEndian.AppendUint64(nil, e.reserved))
	}
	id := e.nextID
	e.nextID++
	return id
}

// commit joins the open batch. Evaluator.mu is held.
// Nothing of an operation can fail from here on. An operation without effects that has a sequence is logged for its
// answer alone.
func (t *txn) commit(r Request) *Ticket {
	e := t.e
	b := e.open
	if r.Intended {
		t.deleteRecord(inodestore.TableIntent, intentKey(r.Session, r.Sequence))
	}
	if n := len(t.effects); n > 0 {
		t.effects[n-1].last = true
	}
	first := len(b.effects)
	for i := range t.effects {
		e.view.note(&t.effects[i], b.sequence)
		if t.effects[i].table == inodestore.TableLock {
			e.locks.note(&t.effects[i])
		}
		b.bytes += t.effects[i].size()
	}
	if first+len(t.effects) > cap(b.effects) {
		b.effects = slices.Grow(b.effects, 2*first) // append grows long lists by a quarter, and so copies each effect four times
	}
	b.effects = append(b.effects, t.effects...)
	end := len(b.effects)
	b.after = append(b.after, t.after...)
	t.answer.sequence = r.Sequence
	if r.Session != 0 && r.Sequence != 0 {
		s := b.answers[r.Session]
		if s == nil {
			s = &sessionAnswers{session: r.Session, answers: make([]answer, 0, 1+r.More)}
			b.answers[r.Session] = s
		}
		// A client cannot have the answer of what it asks now: a larger claim would drop this answer at once, and a
		// restarted replica would not know that it did.
		s.ackedBelow = max(s.ackedBelow, min(r.AckedBelow, r.Sequence))
		s.answers = append(s.answers, t.answer)
		e.pending[pendingKey{r.Session, r.Sequence}] = pendingAnswer{t.answer, b}
	}
	if b.empty() {
		if e.idleLocked() {
			return &Ticket{answer: t.answer, e: e} // nothing to do, and nothing pending that it could rest on
		}
		b.effects = append(b.effects, e.markEffect())
	}
	if r.More == 0 {
		b.due.Set()
	}
	return &Ticket{batch: b, answer: t.answer, e: e, first: first, end: end, touched: t.touched}
}
