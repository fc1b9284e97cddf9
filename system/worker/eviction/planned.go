package eviction

import (
	"math"

	"github.com/forebay/forebay/system/ordered"
)

// Planned extends a policy with knowledge of future accesses. Among the keys whose next use is
// known, it evicts the one that is needed last, which is optimal (Belady, "A study of replacement
// algorithms for a virtual-storage computer", 1966). The base policy manages all other keys.
//
// Finished keys are evicted first. Those of the base policy are next, because they have no known
// use. But they keep a share of the cache that equals their share of the recent accesses, up to a
// half, so that one program's plan does not starve the others.
type Planned[K comparable] struct {
	ScanResistant[K] // of the base policy

	base    Policy[K]
	nextUse func(K) (at int64, known bool)

	keys      map[K]*plannedKey[K]
	byUse     ordered.Set[*plannedKey[K]]
	added     uint64  // counts insertions, to order keys with the same next use
	unplanned float64 // moving average of the share of accesses that go to the base policy
}

type plannedKey[K comparable] struct {
	key       K
	at, bytes int64
	sequence  uint64
}

// Finished is the first of the times of next use that mark keys which will not be used again.
const Finished = math.MaxInt64 / 2

const (
	maxUnplannedShare = 0.5
	shareSmoothing    = 1.0 / 128 // the weight of one access in Planned.unplanned
)

// NewPlanned returns a policy that takes ownership of base. nextUse returns the time of a key's
// next use in any unit. When that time changes for a key that the policy has, the caller must call
// Reschedule.
func NewPlanned[K comparable](base Policy[K], nextUse func(K) (at int64, known bool)) *Planned[K] {
	return &Planned[K]{ScanResistant: ResistanceOf(base), base: base, nextUse: nextUse, keys: map[K]*plannedKey[K]{},
		byUse: ordered.NewSet(func(a, b *plannedKey[K]) bool {
			return a.at < b.at || (a.at == b.at && a.sequence < b.sequence)
		})}
}

// Add implements Policy.
func (p *Planned[K]) Add(key K, bytes int64) {
	if k := p.keys[key]; k != nil {
		k.bytes += bytes
		return
	}

	at, known := p.nextUse(key)
	p.count(known)
	if !known {
		p.base.Add(key, bytes)
		return
	}

	p.base.Remove(key)
	p.added++
	p.keys[key] = &plannedKey[K]{key: key, at: at, bytes: bytes, sequence: p.added}
	p.byUse.Set(p.keys[key])
}

// Reschedule asks again for the next use of a key, which has the given size.
func (p *Planned[K]) Reschedule(key K, bytes int64) {
	share := p.unplanned
	p.Remove(key)
	p.Add(key, bytes)
	p.unplanned = share // Rescheduling does not count as an access.
}

// Touch implements Policy.
func (p *Planned[K]) Touch(key K) {
	planned := p.keys[key] != nil
	p.count(planned)
	if !planned {
		p.base.Touch(key)
	}
}

func (p *Planned[K]) count(planned bool) {
	p.unplanned *= 1 - shareSmoothing
	if !planned {
		p.unplanned += shareSmoothing
	}
}

// Remove implements Policy.
func (p *Planned[K]) Remove(key K) {
	if k := p.keys[key]; k != nil {
		p.byUse.Delete(k)
		delete(p.keys, key)
	} else {
		p.base.Remove(key)
	}
}

// Len implements Policy.
func (p *Planned[K]) Len() int { return p.base.Len() + len(p.keys) }

// Evict implements Policy.
func (p *Planned[K]) Evict(evictable func(K) bool) (K, bool) {
	if key, ok := p.EvictFinished(evictable); ok {
		return key, true
	}

	first, second := p.base.Evict, p.evictPlanned
	if float64(p.base.Len()) <= min(p.unplanned, maxUnplannedShare)*float64(p.Len()) {
		first, second = second, first
	}
	if key, ok := first(evictable); ok {
		return key, true
	}
	return second(evictable)
}

// EvictFinished is like Evict, but considers only the finished keys.
func (p *Planned[K]) EvictFinished(evictable func(K) bool) (K, bool) {
	return p.evictNeededFrom(Finished, evictable)
}

func (p *Planned[K]) evictPlanned(evictable func(K) bool) (K, bool) {
	return p.evictNeededFrom(math.MinInt64, evictable)
}

// evictNeededFrom is like Evict, but considers only the keys whose next use is known and not before
// the given time.
func (p *Planned[K]) evictNeededFrom(from int64, evictable func(K) bool) (key K, found bool) {
	p.byUse.Reverse(func(k *plannedKey[K]) bool {
		if k.at < from {
			return false
		}

		found = evictable(k.key)
		if found {
			key = k.key
		}
		return !found
	})

	if found {
		p.Remove(key)
	}
	return key, found
}
