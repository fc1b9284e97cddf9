package inodestore

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"slices"
)

// writeList is sets and deletions of keys. It holds no pointers but its slices, which are used again after reset: a write allocates
// nothing and costs the collector nothing. The zero value is empty.
type writeList struct {
	data   []byte // keys, each followed by its value
	writes []write
}

// write is where a key and its value lie in writeList.data.
// Offsets of 32 bits are enough, since a list has the entries of one Apply, and a set bufferLimitBytes more.
type write struct {
	key, value, end uint32
	deleted         bool
}

func (l *writeList) keyOf(w write) []byte   { return l.data[w.key:w.value] }
func (l *writeList) valueOf(w write) []byte { return l.data[w.value:w.end] }

// add copies key and value to the list's end.
func (l *writeList) add(key, value []byte, deleted bool) {
	at := len(l.data)
	l.data = append(append(l.data, key...), value...)
	l.writes = append(l.writes, write{key: uint32(at), value: uint32(at + len(key)), end: uint32(len(l.data)), deleted: deleted})
}

// reset empties the list. Memory that one large entry has grown is let go.
func (l *writeList) reset() {
	if cap(l.data) > 4*bufferLimitBytes {
		*l = writeList{}
	}
	l.data, l.writes = l.data[:0], l.writes[:0]
}

// writeSet is a writeList with only the last write of each key, which it can find. The bytes of earlier ones stay until reset.
type writeSet struct {
	writeList
	buckets []uint32     // open addressing, a power of two and at most half used: a place in writes + 1, or 0
	touched [ranges]bool // by rangeOf the keys
}

// ranges is how many directories and tables a writeSet tells apart.
const ranges = 4096

// rangeOf is the same for all keys that one scan can find: those of a directory, or of a table. It is seldom the same for others.
func rangeOf(key []byte) int {
	if key[0] != prefixInode {
		return int(key[0])
	}
	const tables = 256
	return tables + int(binary.BigEndian.Uint64(key[1:])%(ranges-tables-1)) // an odd number, for ids in even steps
}

var writeSeed = maphash.MakeSeed()

// bucket is the one that has key, or the free one that would.
func (s *writeSet) bucket(key []byte) *uint32 {
	mask := uint64(len(s.buckets) - 1)
	for i := maphash.Bytes(writeSeed, key); ; i++ {
		if b := &s.buckets[i&mask]; *b == 0 || bytes.Equal(s.keyOf(s.writes[*b-1]), key) {
			return b
		}
	}
}

// set copies key and value in, in place of what key had.
func (s *writeSet) set(key, value []byte, deleted bool) {
	if 2*len(s.writes) >= len(s.buckets) {
		s.buckets = make([]uint32, max(2*len(s.buckets), smallestIndex))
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

// get tells whether key was written, and gives a copy of its value: nil for a deletion, and never nil otherwise.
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

// sorted puts the writes into dst's memory, in the order of their keys.
// The set itself keeps its order, which its buckets refer to: lookups go on beside this.
func (s *writeSet) sorted(dst []write) []write {
	dst = append(dst[:0], s.writes...)
	slices.SortFunc(dst, func(a, b write) int { return bytes.Compare(s.keyOf(a), s.keyOf(b)) })
	return dst
}

// reset empties the set. Buckets that are far too many are let go: sets of a few keys must not pay for clearing them.
func (s *writeSet) reset() {
	if len(s.buckets) > 16*len(s.writes) {
		s.buckets = nil
	}
	clear(s.buckets)
	clear(s.touched[:])
	s.writeList.reset()
}
