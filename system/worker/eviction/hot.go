package eviction

// hotKeys is the state with which Epoch resists scans.
//
// A key is hot if it was reread before other rereads had covered half of the cache, and stays hot
// until they have. Only rereads advance that measure, so a scan of any length cools no key. A data
// set that fills the cache cools its own keys, and leaves almost none hot at the end of an epoch.
//
// The measure is a generation number, which advances when the distinct keys that were reread in
// the generation add up to a fixed part of the capacity. An entry has the generation of its
// insertion or last reread, and its field uses is one of the constants below. Generations wrap,
// which at worst keeps a key for a little longer.
//
// To become hot, a key must also be reread before a whole cache of new data has arrived. Otherwise
// the part of a repeated scan that happened to stay would be hot. The turnover measures new data
// in the same steps as the generation.
type hotKeys[K comparable] struct {
	capacityBytes int64
	generation    uint8
	rereadBytes   int64 // in the current generation
	turnover      uint8
	addedBytes    int64 // since turnover last advanced
	// spared holds the hot keys that were due for eviction, until their next access. That keeps
	// later evictions from visiting them again.
	spared queue[K]
}

const (
	generationsPerCache = 8
	hotGenerations      = generationsPerCache / 2

	inEpoch, inSpared, inNewest         = 0, 1, 2
	neverReread, rereadLate, rereadSoon = 0, 1, 2
)

// hasRoom reports whether further bytes may be spared. The limit leaves room for new keys when the
// capacity has shrunk.
func (h *hotKeys[K]) hasRoom(bytes int64) bool {
	return h.spared.bytes+bytes <= h.capacityBytes/generationsPerCache*(hotGenerations+1)
}

// countAdded advances the turnover.
func (h *hotKeys[K]) countAdded(bytes int64) {
	if h.capacityBytes == 0 {
		return
	}

	h.addedBytes += max(bytes, 0)
	if h.addedBytes >= h.capacityBytes/generationsPerCache {
		h.turnover++
		h.addedBytes = 0
	}
}

// SetCapacity implements ScanResistant.
func (e *Epoch[K]) SetCapacity(bytes int64) { e.hot.capacityBytes = bytes }

// Reread implements ScanResistant.
func (e *Epoch[K]) Reread(key K) {
	h := &e.hot
	i, ok := e.a.find(key)
	if !ok || h.capacityBytes == 0 {
		return
	}

	n := e.a.At(i)
	if n.uses == neverReread || n.generation != h.generation {
		h.rereadBytes += n.bytes
	}

	recent := n.uses == rereadSoon || h.turnover-n.turnover <= generationsPerCache
	n.uses = rereadLate
	if recent && h.generation-n.generation <= hotGenerations {
		n.uses = rereadSoon
	}
	n.generation = h.generation
	n.turnover = h.turnover

	if h.rereadBytes >= h.capacityBytes/generationsPerCache {
		h.generation++
		h.rereadBytes = 0
	}
}

// Hot implements ScanResistant.
func (e *Epoch[K]) Hot(key K) bool {
	i, ok := e.a.find(key)
	return ok && e.isHot(i)
}

// Spare implements ScanResistant.
func (e *Epoch[K]) Spare(key K) bool {
	i, ok := e.a.find(key)
	return ok && e.spare(i)
}

func (e *Epoch[K]) isHot(i int32) bool {
	n := e.a.At(i)
	return n.uses == rereadSoon && e.hot.generation-n.generation <= hotGenerations
}

// spare moves an entry to the spared queue if it is hot and fits, and reports whether to keep it.
func (e *Epoch[K]) spare(i int32) bool {
	n := e.a.At(i)
	switch {
	case !e.isHot(i):
		return false
	case n.queue == inSpared:
		return true
	case !e.hot.hasRoom(n.bytes):
		return false
	}

	e.unlink(i)
	n.queue = inSpared
	e.hot.spared.push(i)
	return true
}

func (e *Epoch[K]) queueOf(i int32) *queue[K] {
	if e.a.At(i).queue == inSpared {
		return &e.hot.spared
	}
	return &e.q
}

// evictSpared evicts the key that was spared first. It is the last resort.
func (e *Epoch[K]) evictSpared(evictable func(K) bool) (K, bool) {
	for i := e.hot.spared.tail; i != none; i = e.a.At(i).prev {
		if key := e.a.At(i).key; evictable(key) {
			e.Remove(key)
			return key, true
		}
	}
	var zero K
	return zero, false
}
