package inodestore

import (
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// Sizes of a writeBuffer, in bytes of keys and values: about 3,000 creates, and four times that.
const (
	bufferDrainBytes = 256 << 10 // from here on a task drains it
	bufferLimitBytes = 1 << 20   // from here on Apply drains it itself, which is the back-pressure
)

// writeBuffer holds what was applied and is not in the database yet. Finding a key's place in Pebble's memtable is most of what applying costs,
// and the callers of an entry would wait for it. From here thousands of keys go in at once, beside Apply and in their order, which a skip list
// takes faster; a key that was written several times meanwhile goes in once. Nothing more is at risk in a crash: the memtable is memory too.
//
// INV-1: a key's value is the first found in filling, in draining, and in the database. draining is emptied only when the database has it.
// INV-2: sets change places between two Applies, and each goes in as one batch, so the database is always at some applied index as a whole.
//
// Lock order: drainMu, then mu.
type writeBuffer struct {
	mu       sync.RWMutex
	filling  writeSet
	draining writeSet // changes under both locks
	failed   error    // of the database, for good

	drainMu sync.Mutex // held while waiting for nothing but the database
	order   []write
}

// add takes the writes of one Apply in one step, and tells how many bytes wait now. After a drain has failed it takes nothing.
func (b *writeBuffer) add(l *writeList) (bytes int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failed != nil {
		return 0, b.failed
	}
	for _, w := range l.writes {
		b.filling.set(l.keyOf(w), l.valueOf(w), w.deleted)
	}
	return len(b.filling.data), nil
}

// get is writeSet.get. What was not written here is the database's to tell, when it is asked afterwards (INV-1).
func (b *writeBuffer) get(key []byte) (value []byte, written bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if value, written = b.filling.get(key); written {
		return value, true
	}
	return b.draining.get(key)
}

// drainFor readies db for a scan from key on: the buffer has no order to scan in. Scans of what nobody is changing do not wait.
// When neither set has a key of the range, the database has all of it (INV-1). What is drained before the scan begins is of whole later
// entries (INV-2), so the scan still sees one state.
func (b *writeBuffer) drainFor(db *pebble.DB, key []byte) error {
	b.mu.RLock()
	touched := b.filling.touched[rangeOf(key)] || b.draining.touched[rangeOf(key)]
	b.mu.RUnlock()
	if !touched {
		return nil
	}
	return b.drain(db)
}

// drain returns when db has all that was applied before the call. It waits when Pebble has to flush first.
// Sorting and inserting happen outside of mu, so that Apply and lookups go on meanwhile; they only read draining. A caller that finds filling
// empty has waited for drainMu, and with it for the drain that took what it needs.
func (b *writeBuffer) drain(db *pebble.DB) error {
	b.drainMu.Lock()
	defer b.drainMu.Unlock()
	b.mu.Lock()
	if b.failed != nil || len(b.filling.writes) == 0 {
		defer b.mu.Unlock()
		return b.failed
	}
	b.filling, b.draining = b.draining, b.filling
	b.mu.Unlock()

	batch := db.NewBatch()
	defer batch.Close() // only gives its memory back
	b.order = b.draining.sorted(b.order)
	for _, w := range b.order { // a batch's errors are always nil: it only grows a buffer
		if w.deleted {
			_ = batch.Delete(b.draining.keyOf(w), nil)
		} else {
			_ = batch.Set(b.draining.keyOf(w), b.draining.valueOf(w), nil)
		}
	}
	err := db.Apply(batch, pebble.NoSync)

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.failed = err; err == nil {
		b.draining.reset()
	}
	return err
}
