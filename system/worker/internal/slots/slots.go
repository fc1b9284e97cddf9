// Package slots stores up to two billion small values, and refers to them by 32-bit numbers. Unlike
// a slice or a map, its containers leave almost no capacity unused, and never pause to grow. If the
// values have no pointers, the garbage collector does not scan them. The block store and the
// eviction policies keep their state for each cached file here.
//
// The containers reuse freed slots, never shrink, and are not safe for concurrent use.
package slots

import (
	"math"
	"math/bits"
)

// Slot identifies a value from its addition until its removal.
type Slot = int32

const (
	// None is the slot of no value.
	None Slot = 0
	// MaxLen is the number of values that a container can hold.
	MaxLen = math.MaxInt32 - 1

	chunkLength = 4096
)

// array is a slice that is allocated in chunks.
type array[T any] struct {
	chunks [][]T
	length int32
}

func (a *array[T]) at(i int32) *T { return &a.chunks[uint32(i)/chunkLength][uint32(i)%chunkLength] }

func (a *array[T]) push(v T) {
	chunk := int(a.length / chunkLength)
	switch {
	case chunk < len(a.chunks):
	case chunk == 0: // The first chunk grows gradually, because most arrays stay small.
		a.chunks = append(a.chunks, nil)
	default:
		a.chunks = append(a.chunks, make([]T, 0, chunkLength))
	}

	a.chunks[chunk] = append(a.chunks[chunk][:a.length%chunkLength], v)
	a.length++
}

func (a *array[T]) pop() T {
	a.length--
	return *a.at(a.length)
}

// Pool holds values by slot. The zero value is empty.
type Pool[T any] struct {
	values array[T] // by slot - 1
	free   array[Slot]
}

// Add stores a value. It panics if the pool has MaxLen values.
func (p *Pool[T]) Add(v T) Slot {
	if p.free.length > 0 {
		s := p.free.pop()
		*p.At(s) = v
		return s
	}

	if p.values.length == MaxLen {
		panic("slots: too many values")
	}
	p.values.push(v)
	return p.values.length
}

// At returns the value in a slot from 1 to Last, which is zero if the slot is free. The pointer is
// valid until the next call of Add.
func (p *Pool[T]) At(s Slot) *T { return p.values.at(s - 1) }

// Remove frees a slot that is in use.
func (p *Pool[T]) Remove(s Slot) {
	var zero T
	*p.At(s) = zero
	p.free.push(s)
}

// Len returns the number of values.
func (p *Pool[T]) Len() int { return int(p.values.length - p.free.length) }

// Last returns the highest slot that has ever been used.
func (p *Pool[T]) Last() Slot { return p.values.length }

// Table is a Pool that also finds values by their hashes, at a cost of 8 bytes for each. It grows
// by one bucket at a time (Litwin, "Linear hashing", VLDB 1980). Slots do not depend on hashes.
type Table[T any] struct {
	Pool[T]
	hash    func(*T) uint64
	buckets array[Slot] // the first value of each chain
	next    array[Slot] // by slot - 1
}

// NewTable returns an empty table. The hash of a value must not change while it is in the table.
func NewTable[T any](hash func(*T) uint64) *Table[T] {
	t := &Table[T]{hash: hash}
	t.buckets.push(None)
	return t
}

func (t *Table[T]) bucket(hash uint64) *Slot {
	mask := uint64(1)<<bits.Len32(uint32(t.buckets.length)) - 1
	if hash&mask >= uint64(t.buckets.length) { // That bucket has not been split off yet.
		mask >>= 1
	}
	return t.buckets.at(int32(hash & mask))
}

// First starts a chain that includes all values with the given hash, and a few others. It returns
// None if the chain is empty.
func (t *Table[T]) First(hash uint64) Slot { return *t.bucket(hash) }

// Next returns the slot that follows s in its chain, or None.
func (t *Table[T]) Next(s Slot) Slot { return *t.next.at(s - 1) }

// Add is like Pool.Add. It does not look for an equal value.
func (t *Table[T]) Add(v T) Slot {
	s := t.Pool.Add(v)
	if s > t.next.length {
		t.next.push(None)
		t.split()
	}
	t.link(s)
	return s
}

func (t *Table[T]) link(s Slot) {
	first := t.bucket(t.hash(t.At(s)))
	*t.next.at(s - 1) = *first
	*first = s
}

// split adds a bucket, which takes over some values of an older one.
func (t *Table[T]) split() {
	added := t.buckets.length
	t.buckets.push(None)

	older := t.buckets.at(added - 1<<(bits.Len32(uint32(added))-1))
	s := *older
	*older = None
	for s != None {
		next := t.Next(s)
		t.link(s)
		s = next
	}
}

// Remove is like Pool.Remove.
func (t *Table[T]) Remove(s Slot) {
	link := t.bucket(t.hash(t.At(s)))
	for *link != s {
		link = t.next.at(*link - 1)
	}
	*link = t.Next(s)
	t.Pool.Remove(s)
}
