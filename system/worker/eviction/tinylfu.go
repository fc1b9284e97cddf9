package eviction

import "math"

// TinyLFU implements W-TinyLFU (Einziger, Friedman and Manes, 2017). New keys enter a small LRU
// window. A key leaving the window is admitted to the main cache only if its estimated frequency
// exceeds that of the main cache's victim. The main cache is a segmented LRU: an access moves a key
// from probation to protected, and the overflow of protected returns to probation. Each key is in
// exactly one of the three queues.
//
// The policy is not given a capacity, so it uses the size after the last eviction. Below that size,
// keys leaving the window are admitted unconditionally.
type TinyLFU[K comparable] struct {
	a                            arena[K]
	window, probation, protected queue[K]
	uses                         sketch
	hash                         func(K) uint64
	capacity                     int64 // estimated capacity in bytes
}

const (
	inWindow, inProbation, inProtected = 0, 1, 2
	windowShare                        = 100 // the window has 1/windowShare of the bytes
	protectedShare                     = .8  // fraction of the main cache's bytes
)

// NewTinyLFU returns an empty TinyLFU policy. For reproducible runs, hash must be the same in every
// process.
func NewTinyLFU[K comparable](hash func(K) uint64) *TinyLFU[K] {
	t := &TinyLFU[K]{a: newArena[K](), uses: newSketch(), hash: hash, capacity: math.MaxInt64}
	t.window, t.probation, t.protected = newQueue(&t.a), newQueue(&t.a), newQueue(&t.a)
	return t
}

func (t *TinyLFU[K]) queueOf(i int32) *queue[K] {
	return [...]*queue[K]{&t.window, &t.probation, &t.protected}[t.a.At(i).queue]
}

func (t *TinyLFU[K]) bytes() int64 { return t.window.bytes + t.probation.bytes + t.protected.bytes }

// moveTo puts an entry at the head of a queue.
func (t *TinyLFU[K]) moveTo(i int32, queue uint8) {
	t.queueOf(i).remove(i)
	t.a.At(i).queue = queue
	t.queueOf(i).push(i)
}

// windowFull reports whether the window, the LRU queue for new keys, has reached its share of the
// cached bytes.
func (t *TinyLFU[K]) windowFull() bool {
	return t.window.length > 0 && t.window.bytes*windowShare >= t.bytes()
}

// Add implements Policy. Adding a new key counts as an access in the sketch.
func (t *TinyLFU[K]) Add(key K, bytes int64) {
	if i, ok := t.a.find(key); ok {
		t.queueOf(i).grow(i, bytes)
		return
	}
	t.uses.add(t.hash(key))
	for t.windowFull() && t.bytes() < t.capacity {
		t.moveTo(t.window.tail, inProbation)
	}
	t.window.push(t.a.alloc(key, bytes))
	t.uses.grow(t.Len())
}

// Touch implements Policy.
func (t *TinyLFU[K]) Touch(key K) {
	i, ok := t.a.find(key)
	if !ok {
		return
	}

	t.uses.add(t.hash(key))
	if t.a.At(i).queue == inWindow {
		t.moveTo(i, inWindow)
		return
	}

	t.moveTo(i, inProtected)
	for t.protected.length > 1 &&
		float64(t.protected.bytes) > protectedShare*float64(t.protected.bytes+t.probation.bytes) {
		t.moveTo(t.protected.tail, inProbation)
	}
}

// Remove implements Policy. The sketch retains the key's frequency.
func (t *TinyLFU[K]) Remove(key K) {
	if i, ok := t.a.find(key); ok {
		t.queueOf(i).remove(i)
		t.a.Remove(i)
	}
}

// Len implements Policy.
func (t *TinyLFU[K]) Len() int { return t.window.length + t.probation.length + t.protected.length }

// Evict implements Policy. It compares the oldest key of the window with the oldest key of the main
// cache, and evicts the less frequently used one. On a tie it evicts the window's key, so that a
// scan does not change the main cache. It calls evictable at most once per key.
func (t *TinyLFU[K]) Evict(evictable func(K) bool) (K, bool) {
	candidate := none
	victim := t.oldest(evictable, &t.probation, &t.protected)
	if t.windowFull() || victim == none {
		candidate = t.oldest(evictable, &t.window)
	}

	if candidate != none && victim != none {
		if t.frequency(candidate) > t.frequency(victim) {
			t.moveTo(candidate, inProbation)
		} else {
			victim = candidate
		}
	} else if victim == none {
		victim = candidate
	}

	if victim == none {
		var zero K
		return zero, false
	}

	key := t.a.At(victim).key
	t.Remove(key)
	t.capacity = t.bytes()
	return key, true
}

func (t *TinyLFU[K]) frequency(i int32) uint8 { return t.uses.estimate(t.hash(t.a.At(i).key)) }

// oldest returns the oldest evictable entry of the first queue that has one, or none.
func (t *TinyLFU[K]) oldest(evictable func(K) bool, queues ...*queue[K]) int32 {
	for _, q := range queues {
		for i := q.tail; i != none; i = t.a.At(i).prev {
			if evictable(t.a.At(i).key) {
				return i
			}
		}
	}
	return none
}
