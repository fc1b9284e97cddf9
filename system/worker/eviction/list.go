package eviction

// none is the nil entry index.
const none = int32(-1)

// entry is a key's node in a queue. The policy defines the meaning of stamp, uses and queue. In a
// free entry, next links the free list.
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

// arena stores the entries of all queues of a policy in one slice, linked by index, which avoids
// per-key allocations and garbage collector work. It never shrinks, and holds up to 2^31 keys.
type arena[K comparable] struct {
	entries []entry[K]
	free    int32
	index   map[K]int32
}

func newArena[K comparable]() arena[K] { return arena[K]{free: none, index: map[K]int32{}} }

// alloc returns a new entry that is not in any queue.
func (a *arena[K]) alloc(key K, bytes int64) int32 {
	i := a.free
	if i != none {
		a.free = a.entries[i].next
	} else {
		i = int32(len(a.entries))
		a.entries = append(a.entries, entry[K]{})
	}
	a.entries[i] = entry[K]{key: key, bytes: bytes, prev: none, next: none}
	a.index[key] = i
	return i
}

// release frees an entry, which must not be in a queue.
func (a *arena[K]) release(i int32) {
	delete(a.index, a.entries[i].key)
	a.entries[i] = entry[K]{next: a.free}
	a.free = i
}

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
	e := &q.a.entries[i]
	e.prev, e.next = none, q.head
	if q.head != none {
		q.a.entries[q.head].prev = i
	} else {
		q.tail = i
	}
	q.head = i
	q.length++
	q.bytes += e.bytes
}

// remove unlinks an entry without freeing it.
func (q *queue[K]) remove(i int32) {
	e := &q.a.entries[i]
	if e.prev != none {
		q.a.entries[e.prev].next = e.next
	} else {
		q.head = e.next
	}

	if e.next != none {
		q.a.entries[e.next].prev = e.prev
	} else {
		q.tail = e.prev
	}

	q.length--
	q.bytes -= e.bytes
}

// grow adds bytes, which may be negative, to an entry's size without moving it.
func (q *queue[K]) grow(i int32, bytes int64) {
	q.a.entries[i].bytes += bytes
	q.bytes += bytes
}
