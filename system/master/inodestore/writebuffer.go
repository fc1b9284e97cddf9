package inodestore

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// Thresholds of a writeBuffer, in bytes of keys and values. 256 KiB is about 3,000 creates.
const (
	bufferDrainBytes = 256 << 10 // at this size, a background goroutine writes the buffer to Pebble
	bufferLimitBytes = 1 << 20   // at this size, Apply itself writes the buffer to Pebble, as backpressure
)

// writeBuffer holds applied writes that are not yet in the database. Inserting into Pebble's
// memtable dominates the cost of Apply, so the buffer defers that to a background goroutine, which
// inserts thousands of sorted, deduplicated keys at once. This is called a drain. Durability is
// unaffected, because the memtable is volatile too.
//
// The buffer has two sets of writes: filling accepts new writes, and draining is being written to
// the database. A lookup checks filling, then draining, then the database; draining is cleared only
// after the database has its writes. The two sets are swapped between calls to Apply, and each is
// written as one batch, so the database never holds part of a journal entry.
//
// The lock order is drainMu, then mu.
type writeBuffer struct {
	mu       sync.RWMutex
	filling  writeSet
	draining writeSet // the writes being moved to the database; modified only under both locks
	err      error    // the first error from writing to the database; never cleared

	drainMu sync.Mutex // held while writes are moved to the database
	order   []write
}

// add atomically adds the writes of one Apply. It returns the size in bytes of the buffered writes
// that are not yet being moved to the database. It fails if an earlier write to the database has
// failed.
func (b *writeBuffer) add(l *writeList) (bytes int, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.err != nil {
		return 0, b.err
	}
	for _, w := range l.writes {
		b.filling.set(l.keyOf(w), l.valueOf(w), w.deleted)
	}
	return len(b.filling.data), nil
}

// get returns the buffered value of key, which is nil for a deletion, and reports whether the
// buffer has a write of key. If it has none, the caller must read the database.
func (b *writeBuffer) get(key []byte) (value []byte, written bool) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	value, written = b.filling.get(key)
	if written {
		return value, true
	}
	return b.draining.get(key)
}

// drainFor prepares db for a scan of the directory or table that contains key. The buffer is
// unordered and cannot be scanned, so drainFor writes it to db if it has any key in that range.
func (b *writeBuffer) drainFor(db *pebble.DB, key []byte) error {
	b.mu.RLock()
	touched := b.filling.touched[rangeOf(key)] || b.draining.touched[rangeOf(key)]
	b.mu.RUnlock()
	if !touched {
		return nil
	}
	return b.drain(db)
}

// drain writes the buffered writes to db, and returns once db has every write added before the
// call. It holds mu only briefly, so Apply and lookups continue meanwhile.
func (b *writeBuffer) drain(db *pebble.DB) error {
	b.drainMu.Lock()
	defer b.drainMu.Unlock()
	b.mu.Lock()
	if b.err != nil || len(b.filling.writes) == 0 {
		defer b.mu.Unlock()
		return b.err
	}
	b.filling, b.draining = b.draining, b.filling
	b.mu.Unlock()

	batch := db.NewBatch()
	defer batch.Close() // only releases memory

	b.order = b.draining.sorted(b.order)
	for _, w := range b.order { // Delete and Set only append to a buffer, and cannot fail.
		if w.deleted {
			_ = batch.Delete(b.draining.keyOf(w), nil)
		} else {
			_ = batch.Set(b.draining.keyOf(w), b.draining.valueOf(w), nil)
		}
	}
	err := db.Apply(batch, pebble.NoSync)

	b.mu.Lock()
	defer b.mu.Unlock()
	b.err = err
	if err == nil {
		b.draining.reset()
	}
	return err
}

// writeList is a list of sets and deletions. Its slices hold no pointers and are reused after
// reset, so a write costs neither an allocation nor GC time. The zero value is empty.
type writeList struct {
	data   []byte // keys, each followed by its value
	writes []write
}

// write holds the offsets of a key and its value in writeList.data. 32 bits suffice, because a list
// holds at most one Apply plus bufferLimitBytes.
type write struct {
	key, value, end uint32
	deleted         bool
}

func (l *writeList) keyOf(w write) []byte   { return l.data[w.key:w.value] }
func (l *writeList) valueOf(w write) []byte { return l.data[w.value:w.end] }

// add appends a copy of key and value.
func (l *writeList) add(key, value []byte, deleted bool) {
	at := len(l.data)
	l.data = append(append(l.data, key...), value...)
	l.writes = append(l.writes,
		write{key: uint32(at), value: uint32(at + len(key)), end: uint32(len(l.data)), deleted: deleted})
}

// reset empties the list, releasing an oversized buffer.
func (l *writeList) reset() {
	if cap(l.data) > 4*bufferLimitBytes {
		*l = writeList{}
	}
	l.data, l.writes = l.data[:0], l.writes[:0]
}

// writeSet is an indexed writeList that keeps only the last write of each key. The bytes of
// overwritten values remain until reset.
type writeSet struct {
	writeList
	buckets []uint32     // a hash table, at most half full; each value is 1 + an index into writes, or 0
	touched [ranges]bool // which key ranges have writes, indexed by rangeOf
}

// ranges is the number of key ranges that a writeSet tracks.
const ranges = 4096

// rangeOf returns the same number for all keys of one directory or table. Different directories
// rarely collide.
func rangeOf(key []byte) int {
	if key[0] != prefixInode {
		return int(key[0])
	}
	const tables = 256
	// An odd modulus distributes directory IDs evenly even if they are spaced by a power of two.
	return tables + int(binary.BigEndian.Uint64(key[1:])%(ranges-tables-1))
}

var writeSeed = maphash.MakeSeed()

// bucket returns the bucket that holds key, or the free bucket where it belongs.
func (s *writeSet) bucket(key []byte) *uint32 {
	mask := uint64(len(s.buckets) - 1)
	for i := maphash.Bytes(writeSeed, key); ; i++ {
		if b := &s.buckets[i&mask]; *b == 0 || bytes.Equal(s.keyOf(s.writes[*b-1]), key) {
			return b
		}
	}
}

// set stores a copy of key and value, replacing any earlier write of key.
func (s *writeSet) set(key, value []byte, deleted bool) {
	if 2*len(s.writes) >= len(s.buckets) {
		s.buckets = make([]uint32, max(2*len(s.buckets), minBuckets))
		for i, w := range s.writes {
			*s.bucket(s.keyOf(w)) = uint32(i + 1)
		}
	}

	s.add(key, value, deleted)
	s.touched[rangeOf(key)] = true

	if b, last := s.bucket(key), len(s.writes)-1; *b == 0 {
		*b = uint32(last + 1)
	} else {
		s.writes[*b-1] = s.writes[last]
		s.writes = s.writes[:last]
	}
}

// get returns a copy of key's value and reports whether key was written. The value is nil for a
// deletion.
func (s *writeSet) get(key []byte) (value []byte, written bool) {
	if len(s.writes) == 0 {
		return nil, false
	}
	b := *s.bucket(key)
	if b == 0 || s.writes[b-1].deleted {
		return nil, b != 0
	}
	return append([]byte{}, s.valueOf(s.writes[b-1])...), true
}

// sorted returns the writes in key order, reusing dst. It does not modify the set.
func (s *writeSet) sorted(dst []write) []write {
	dst = append(dst[:0], s.writes...)
	slices.SortFunc(dst, func(a, b write) int { return bytes.Compare(s.keyOf(a), s.keyOf(b)) })
	return dst
}

// reset empties the set. It releases an oversized bucket array, which would be slow to clear.
func (s *writeSet) reset() {
	if len(s.buckets) > 16*len(s.writes) {
		s.buckets = nil
	}
	clear(s.buckets)
	clear(s.touched[:])
	s.writeList.reset()
}
