package eviction

// LRU evicts the least recently used key. It is the baseline for the other policies.
type LRU[K comparable] struct {
	a arena[K]
	q queue[K]
}

// NewLRU returns an empty LRU policy.
func NewLRU[K comparable]() *LRU[K] {
	l := &LRU[K]{a: newArena[K]()}
	l.q = newQueue(&l.a)
	return l
}

// Add implements Policy.
func (l *LRU[K]) Add(key K, bytes int64) {
	if i, ok := l.a.find(key); ok {
		l.q.grow(i, bytes)
		return
	}
	l.q.push(l.a.alloc(key, bytes))
}

// Touch implements Policy.
func (l *LRU[K]) Touch(key K) {
	if i, ok := l.a.find(key); ok {
		l.q.remove(i)
		l.q.push(i)
	}
}

// Remove implements Policy.
func (l *LRU[K]) Remove(key K) {
	if i, ok := l.a.find(key); ok {
		l.q.remove(i)
		l.a.Remove(i)
	}
}

// Evict implements Policy. It scans past keys that are not evictable, which is slow when nearly all
// are pinned.
func (l *LRU[K]) Evict(evictable func(K) bool) (K, bool) {
	for i := l.q.tail; i != none; i = l.a.At(i).prev {
		if key := l.a.At(i).key; evictable(key) {
			l.Remove(key)
			return key, true
		}
	}
	var zero K
	return zero, false
}

// Len implements Policy.
func (l *LRU[K]) Len() int { return l.q.length }
