package eviction

// S3FIFO implements the algorithm of Yang et al., "FIFO queues are all you need for cache eviction"
// (SOSP 2023). New keys enter a small queue. At its tail, keys accessed more than once move to the
// main queue. The other keys are evicted, but remembered as ghosts. A ghost that is added again
// goes directly to the main queue. At the tail of the main queue, a key with a nonzero access count
// has the count decremented and is reinserted. Scans therefore do not displace the main queue.
//
// A key is in at most one of small, main and ghosts. After an eviction that creates a ghost, there
// are at most max(Len, minGhosts) ghosts.
type S3FIFO[K comparable] struct {
	a           arena[K]
	small, main queue[K]
	ghosts      *LRU[uint64] // hashes of keys, which take less memory; they practically never collide
}

// The access count saturates at maxUses, so that a formerly hot key is evicted after that many
// passes through the main queue.
const (
	inSmall, inMain = 0, 1
	maxUses         = 3
	smallShare      = 10 // the small queue's target is 1/smallShare of the bytes
	minGhosts       = 64
)

// NewS3FIFO returns an empty S3FIFO policy.
func NewS3FIFO[K comparable]() *S3FIFO[K] {
	s := &S3FIFO[K]{a: newArena[K](), ghosts: NewLRU[uint64]()}
	s.small, s.main = newQueue(&s.a), newQueue(&s.a)
	return s
}

func (s *S3FIFO[K]) queueOf(i int32) *queue[K] {
	if s.a.At(i).queue == inMain {
		return &s.main
	}
	return &s.small
}

// Add implements Policy. A key that was recently evicted (a ghost) goes directly to the main queue.
func (s *S3FIFO[K]) Add(key K, bytes int64) {
	if i, ok := s.a.find(key); ok {
		s.queueOf(i).grow(i, bytes)
		return
	}
	i := s.a.alloc(key, bytes)
	if s.isGhost(key) {
		s.ghosts.Remove(hashKey(key))
		s.a.At(i).queue = inMain
	}
	s.queueOf(i).push(i)
}

// Touch implements Policy. It only increments a counter.
func (s *S3FIFO[K]) Touch(key K) {
	if i, ok := s.a.find(key); ok && s.a.At(i).uses < maxUses {
		s.a.At(i).uses++
	}
}

// Remove implements Policy. Unlike Evict, it does not remember the key as recently evicted.
func (s *S3FIFO[K]) Remove(key K) {
	if i, ok := s.a.find(key); ok {
		s.queueOf(i).remove(i)
		s.a.Remove(i)
	}
}

// Len implements Policy.
func (s *S3FIFO[K]) Len() int { return s.small.length + s.main.length }

// Evict implements Policy. A key that is not evictable moves to the head of its queue. Each
// iteration that evicts nothing moves a key to the main queue, decrements its access count or skips
// it, so maxUses+2 iterations per key are enough to consider every key.
func (s *S3FIFO[K]) Evict(evictable func(K) bool) (K, bool) {
	refused := 0
	for range (maxUses + 2) * (s.Len() + 1) {
		i, ok := s.oldest()
		if !ok {
			break
		}

		e := s.a.At(i)
		q := s.queueOf(i)
		q.remove(i)

		switch {
		case e.queue == inSmall && e.uses > 1:
			e.queue, e.uses = inMain, 0
			s.main.push(i)
		case e.queue == inMain && e.uses > 0:
			e.uses--
			s.main.push(i)
		case !evictable(e.key):
			q.push(i)
			refused++
			if refused > s.Len() {
				return s.evictAny(evictable)
			}
		default:
			key, wasSmall := e.key, e.queue == inSmall
			s.a.Remove(i)
			if wasSmall {
				s.addGhost(key)
			}
			return key, true
		}
	}
	return s.evictAny(evictable)
}

// oldest returns the next eviction candidate: the tail of the small queue if that has at least its
// share of the bytes, and otherwise the tail of the main queue.
func (s *S3FIFO[K]) oldest() (int32, bool) {
	smallFirst := s.small.bytes*smallShare >= s.small.bytes+s.main.bytes
	if s.small.length > 0 && (smallFirst || s.main.length == 0) {
		return s.small.tail, true
	}
	return s.main.tail, s.main.length > 0
}

// addGhost remembers key as recently evicted, and forgets the oldest such keys beyond the limit.
func (s *S3FIFO[K]) addGhost(key K) {
	s.ghosts.Add(hashKey(key), 0)
	for s.ghosts.Len() > max(s.Len(), minGhosts) {
		s.ghosts.Evict(func(uint64) bool { return true })
	}
}

func (s *S3FIFO[K]) isGhost(key K) bool {
	_, ok := s.ghosts.a.find(hashKey(key))
	return ok
}

// evictAny evicts the oldest evictable key regardless of its access count. It is the fallback when
// nearly all keys are pinned.
func (s *S3FIFO[K]) evictAny(evictable func(K) bool) (K, bool) {
	for _, q := range []*queue[K]{&s.small, &s.main} {
		for i := q.tail; i != none; i = s.a.At(i).prev {
			if key := s.a.At(i).key; evictable(key) {
				s.Remove(key)
				return key, true
			}
		}
	}
	var zero K
	return zero, false
}
