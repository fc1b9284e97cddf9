package namespace

import (
	"encoding/binary"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// txn collects the effects of one operation, which join the open batch together or not at all.
// Evaluator.mu is held throughout. Reads of e.view do not see the transaction's own effects, so an
// operation that changes an inode twice must carry the modified copy.
type txn struct {
	e               *Evaluator
	effects         []effect
	after           []func()
	result          result
	files           map[dfs.InodeID]*inodestore.Inode // changed files with hard links; nil means removed
	dirs            map[dfs.InodeID]int               // changes to subdirectory counts
	touched         []*proto.DirectoryTime            // directories whose entries change
	readErr         error                             // a failed read, which aborts the operation
	allRecentlyRead bool                              // all files being synced already count as recently read
}

// putInode writes n, which must not be modified afterwards.
func (t *txn) putInode(n *inodestore.Inode) {
	t.effects = append(t.effects, effect{kind: effectPutInode, inode: n})
}

// deleteInode deletes n but not its records; drop deletes both.
func (t *txn) deleteInode(n *inodestore.Inode) {
	t.effects = append(t.effects, effect{kind: effectDeleteInode, parent: n.Parent, name: n.Name})
}

// putRecord writes a record. key and value must not be modified afterwards. An empty value must be
// non-nil, because nil means deleted.
func (t *txn) putRecord(table inodestore.Table, key, value []byte) {
	t.effects = append(t.effects, effect{kind: effectPutRecord, table: table, key: key, value: value})
}

// deleteRecord deletes a record, which need not exist.
func (t *txn) deleteRecord(table inodestore.Table, key []byte) {
	t.effects = append(t.effects, effect{kind: effectDeleteRecord, table: table, key: key})
}

// then runs f on the leader after the effects are applied and before the callers are woken, without
// holding any lock. f does not run if the epoch ends first, and must not use t.
func (t *txn) then(f func()) { t.after = append(t.after, f) }

// newID returns the next inode, session or mount ID, logging a new reservation if necessary. IDs
// are never reused.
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

// commit adds the transaction to the open batch and cannot fail. An operation without effects is
// still logged if it has a result to record. The caller holds Evaluator.mu.
func (t *txn) commit(r Request) *Proposal {
	e := t.e
	b := e.open
	if r.HasIntent {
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
		// Double the capacity; append would grow a long slice by only a quarter.
		b.effects = slices.Grow(b.effects, 2*first)
	}
	b.effects = append(b.effects, t.effects...)
	end := len(b.effects)
	b.after = append(b.after, t.after...)
	t.result.sequence = r.Sequence
	if r.Session != 0 && r.Sequence != 0 {
		s := b.results[r.Session]
		if s == nil {
			s = &sessionResults{session: r.Session, results: make([]result, 0, 1+r.More)}
			b.results[r.Session] = s
		}
		// A client cannot acknowledge the request that it is sending. Accepting that would drop
		// this result from memory but not from the store.
		s.ackedBelow = max(s.ackedBelow, min(r.AckedBelow, r.Sequence))
		s.results = append(s.results, t.result)
		e.pending[pendingKey{r.Session, r.Sequence}] = pendingResult{t.result, b}
	}
	if b.empty() {
		if e.idleLocked() {
			return &Proposal{result: t.result, e: e} // There is nothing to log or to wait for.
		}
		b.effects = append(b.effects, e.noopEffect())
	}
	if r.More == 0 {
		b.due.Set()
	}
	return &Proposal{batch: b, result: t.result, e: e, first: first, end: end, touched: t.touched}
}
