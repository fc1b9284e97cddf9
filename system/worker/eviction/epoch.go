package eviction

// Epoch is a policy for ML training, where each epoch reads every file of a data set once in random
// order. If the data set exceeds the cache, LRU evicts files before the next epoch reads them.
// Retaining any fixed subset instead yields hits on that subset in every epoch, which is optimal
// without knowing the order (the MinIO cache of Mohan et al., "Analyzing and mitigating data stalls
// in DNN training", VLDB 2021).
//
// That cache never evicts, so it supports only one data set. Epoch instead detects a new epoch when
// most hits are second accesses in the current one, and evicts in this order:
//
//   - Keys not accessed for a whole epoch, oldest first. They belong to another job or have left
//     the data set.
//   - Keys accessed in the current epoch, newest first, but see window. They are not needed until
//     the next one.
//   - Keys accessed only in the previous epoch, which will be needed soon.
//
// On workloads without epochs, the detected epochs are short, nearly all keys are in the first
// class, and the policy behaves like LRU. In either case it passes over hot keys (see hotKeys).
//
// The queue is ordered by last access. Each entry's stamp is the value of the field clock at the
// entry's last access.
type Epoch[K comparable] struct {
	a      arena[K]
	q      queue[K]
	hot    hotKeys[K]
	window window[K]
	clock  uint32 // access counter; it wraps, so stamps are compared by age
	// current and last are the number of accesses since the current and the previous epoch began.
	current, last uint32
	evictions     int
	// votes is the number of second accesses in the current epoch, less the other hits and a share
	// of the misses, since the clock had the value votingSince. It is never negative.
	votes       int
	votingSince uint32
	misses      uint32 // wraps
}

const (
	// maxInUse is the largest number of latest accesses whose keys may still be in use.
	maxInUse = 64
	// While the current epoch is longer than the previous one, every renewEvery-th eviction takes
	// the least recently used key. Otherwise a cache filled with one data set would never admit the
	// next data set or detect its epochs.
	renewEvery = 32
	// maxVotes is the lead of second accesses that starts a new epoch. A single one proves little:
	// the epochs of concurrent readers overlap, and a few samples may be read twice.
	maxVotes = 16
	// missesPerVote misses cancel one vote. Otherwise rare second accesses would add up in a first
	// epoch, which has no other hits.
	missesPerVote = 128
)

// NewEpoch returns an empty Epoch policy.
func NewEpoch[K comparable]() *Epoch[K] {
	e := &Epoch[K]{a: newArena[K](), window: window[K]{oldest: none}}
	e.q = newQueue(&e.a)
	e.hot.spared = newQueue(&e.a)
	return e
}

// tick counts an access and returns the new clock value. The counters e.current and e.last saturate
// at 2^31.
func (e *Epoch[K]) tick() uint32 {
	e.clock++
	e.current, e.last = min(e.current+1, 1<<31), min(e.last+1, 1<<31)
	return e.clock
}

// correlationWindow returns how many other accesses may lie between two accesses to a key for the
// two to count as one. Without it, concurrent readers that interleave their reads of one block
// would appear to start a new epoch.
func (e *Epoch[K]) correlationWindow() uint32 { return uint32(e.Len() / 8) }

// age returns the number of accesses since an entry was last accessed.
func (e *Epoch[K]) age(i int32) uint32 { return e.clock - e.a.At(i).stamp }

// Add implements Policy. Adding a new key counts as its access in the current epoch.
func (e *Epoch[K]) Add(key K, bytes int64) {
	e.hot.countAdded(bytes)
	if i, ok := e.a.find(key); ok {
		e.grow(i, bytes)
		return
	}

	e.window.noteMiss(key)
	e.misses++
	if e.misses%missesPerVote == 0 {
		e.votes = max(e.votes-1, 0)
	}

	i := e.a.alloc(key, bytes)
	e.a.At(i).generation = e.hot.generation
	e.a.At(i).turnover = e.hot.turnover
	e.a.At(i).stamp = e.tick()
	e.push(i)
}

// Touch implements Policy. A key's second access in an epoch is a vote to start the next epoch,
// unless it follows the first access closely (see correlationWindow).
func (e *Epoch[K]) Touch(key K) {
	i, ok := e.a.find(key)
	if !ok || i == e.q.head {
		return
	}

	if age := e.age(i); age >= e.current {
		e.votes = max(e.votes-1, 0)
	} else if age > e.correlationWindow() {
		e.vote()
	}

	e.a.At(i).stamp = e.tick()
	e.unlink(i)
	e.push(i)
}

// vote counts a second access. If that decides the vote, the new epoch began with the first vote.
func (e *Epoch[K]) vote() {
	e.votes++
	if e.votes == 1 {
		e.votingSince = e.clock
	}
	if e.votes > min(maxVotes, e.Len()/128) {
		e.votes, e.current, e.last = 0, min(e.clock-e.votingSince, e.current), e.current
		e.window.departed = e.window.departed[:0]
		e.window.looping = false
	}
}

// Remove implements Policy.
func (e *Epoch[K]) Remove(key K) {
	if i, ok := e.a.find(key); ok {
		if i == e.q.tail && len(e.window.departed) < maxDeparted {
			e.window.departed = append(e.window.departed, key)
		}

		e.unlink(i)
		e.a.Remove(i)
	}
}

// Len implements Policy.
func (e *Epoch[K]) Len() int { return e.q.length + e.hot.spared.length }

// overdue reports whether the current epoch is clearly longer than the previous one, as during a
// scan or the first epoch on a data set.
func (e *Epoch[K]) overdue() bool {
	previous := e.last - e.current
	return e.current > previous+previous/8
}

// Evict implements Policy. It calls evictable at most three times per key.
func (e *Epoch[K]) Evict(evictable func(K) bool) (K, bool) {
	if e.Len() == 0 {
		var zero K
		return zero, false
	}

	e.evictions++
	renew := e.overdue() && e.evictions%renewEvery == 0

	// A spared key that has cooled stays, like any other, while the next epoch may need it.
	i := e.hot.spared.tail
	expired := i != none && !e.isHot(i) && (renew || e.age(i) >= e.last)
	if expired || (i != none && !e.hot.hasRoom(0)) {
		if key := e.a.At(i).key; evictable(key) {
			e.Remove(key)
			return key, true
		}
		e.hot.spared.remove(i) // It must not shield the keys behind it.
		e.hot.spared.push(i)
	}

	if e.q.length > 0 && e.age(e.q.tail) < e.last && !renew {
		if key, ok := e.evictNewest(evictable); ok {
			return key, true
		}
	}

	for i := e.q.tail; i != none; {
		key := e.a.At(i).key
		newer := e.a.At(i).prev
		if !e.spare(i) && evictable(key) {
			e.Remove(key)
			return key, true
		}
		i = newer
	}
	return e.evictSpared(evictable)
}

// evictNewest evicts the newest key accessed in the current epoch, or returns false if there is
// none. It first passes over the window, and then only over the keys that may still be in use.
func (e *Epoch[K]) evictNewest(evictable func(K) bool) (K, bool) {
	inUse := min(maxInUse, e.correlationWindow())
	if i := e.behindWindow(); i != e.q.head && inUse > 0 && e.scanning() {
		if key, ok := e.evictFrom(i, inUse, e.current, evictable); ok {
			return key, true
		}
	}

	if key, ok := e.evictFrom(e.q.head, inUse, e.current, evictable); ok {
		return key, true
	}
	return e.evictFrom(e.q.head, 0, min(inUse, e.current), evictable)
}

// evictFrom evicts the newest key from the entry i on whose age is in [minAge, endAge).
func (e *Epoch[K]) evictFrom(i int32, minAge, endAge uint32, evictable func(K) bool) (K, bool) {
	for i != none && e.age(i) < endAge {
		key := e.a.At(i).key
		older := e.a.At(i).next
		if e.age(i) >= minAge && !e.spare(i) && evictable(key) {
			e.Remove(key)
			return key, true
		}
		i = older
	}

	var zero K
	return zero, false
}
