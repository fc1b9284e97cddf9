package eviction

// Sieve implements the algorithm of Zhang et al., "SIEVE is simpler than LRU" (NSDI 2024). Keys
// stay in insertion order. A hand moves from the oldest to the newest, clears the visited bit of
// accessed keys and evicts the first key without it.
//
// hand is an entry of the queue, or none to start at the tail.
type Sieve[K comparable] struct {
	a    arena[K]
	q    queue[K]
	hand int32
}

// NewSieve returns an empty Sieve policy.
func NewSieve[K comparable]() *Sieve[K] {
	s := &Sieve[K]{a: newArena[K](), hand: none}
	s.q = newQueue(&s.a)
	return s
}

// Add implements Policy.
func (s *Sieve[K]) Add(key K, bytes int64) {
	if i, ok := s.a.find(key); ok {
		s.q.grow(i, bytes)
		return
	}
	s.q.push(s.a.alloc(key, bytes))
}

// Touch implements Policy. It only sets the visited bit.
func (s *Sieve[K]) Touch(key K) {
	if i, ok := s.a.find(key); ok {
		s.a.At(i).uses = 1
	}
}

// Remove implements Policy.
func (s *Sieve[K]) Remove(key K) {
	if i, ok := s.a.find(key); ok {
		if s.hand == i {
			s.hand = s.a.At(i).prev
		}
		s.q.remove(i)
		s.a.Remove(i)
	}
}

// Evict implements Policy. The hand skips keys that are not evictable. Two passes suffice, because
// the first clears all visited bits.
func (s *Sieve[K]) Evict(evictable func(K) bool) (K, bool) {
	for range 2 * s.q.length {
		if s.hand == none {
			s.hand = s.q.tail
		}

		e := s.a.At(s.hand)
		if e.uses == 0 && evictable(e.key) {
			key := e.key
			s.Remove(key)
			return key, true
		}

		e.uses = 0
		s.hand = e.prev
	}

	var zero K
	return zero, false
}

// Len implements Policy.
func (s *Sieve[K]) Len() int { return s.q.length }
