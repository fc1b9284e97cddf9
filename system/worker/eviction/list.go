package eviction

import (
	"hash/maphash"

	"github.com/forebay/forebay/system/worker/internal/slots"
)

const none = slots.None

// entry is a key's node in a queue. The policy defines the meaning of stamp, uses and queue.
type entry[K comparable] struct {
	key        K
	bytes      int64
	prev, next int32
	stamp      uint32
	uses       uint8
	queue      uint8
	generation uint8 // see hotKeys
	turnover   uint8 // see hotKeys
}

// arena stores the entries of all queues of a policy, which are linked by their slots.
type arena[K comparable] struct {
	*slots.Table[entry[K]]
}

// hashSeed differs between processes, but no decision of a policy depends on it.
var hashSeed = maphash.MakeSeed()

func hashKey[K comparable](key K) uint64 { return maphash.Comparable(hashSeed, key) }

func newArena[K comparable]() arena[K] {
	return arena[K]{slots.NewTable(func(e *entry[K]) uint64 { return hashKey(e.key) })}
}

// find returns the entry of a key.
func (a *arena[K]) find(key K) (i int32, ok bool) {
	i = a.First(hashKey(key))
	for i != none && a.At(i).key != key {
		i = a.Next(i)
	}
	return i, i != none
}

// alloc returns a new entry that is not in any queue.
func (a *arena[K]) alloc(key K, bytes int64) int32 { return a.Add(entry[K]{key: key, bytes: bytes}) }

// queue is a doubly linked list of arena entries, with the newest at the head. length and bytes are
// the number and total size of its entries. An entry can be in at most one queue.
type queue[K comparable] struct {
	a          *arena[K]
	head, tail int32
	length     int
	bytes      int64
}

func newQueue[K comparable](a *arena[K]) queue[K] { return queue[K]{a: a, head: none, tail: none} }

// push inserts an entry at the head. The entry must not be in a queue.
func (q *queue[K]) push(i int32) {
	e := q.a.At(i)
	e.prev, e.next = none, q.head
	if q.head != none {
		q.a.At(q.head).prev = i
	} else {
		q.tail = i
	}
	q.head = i
	q.length++
	q.bytes += e.bytes
}

// remove unlinks an entry without freeing it.
func (q *queue[K]) remove(i int32) {
	e := q.a.At(i)
	if e.prev != none {
		q.a.At(e.prev).next = e.next
	} else {
		q.head = e.next
	}

	if e.next != none {
		q.a.At(e.next).prev = e.prev
	} else {
		q.tail = e.prev
	}

	q.length--
	q.bytes -= e.bytes
}

// grow adds bytes, which may be negative, to an entry's size without moving it.
func (q *queue[K]) grow(i int32, bytes int64) {
	q.a.At(i).bytes += bytes
	q.bytes += bytes
}
