package flow

// RecentMap is a map with at most Limit keys. When it is full, it forgets the half that was written
// longest ago. It is not safe for concurrent use.
type RecentMap[K comparable, V any] struct {
	Limit        int
	newer, older map[K]V
}

// Get returns the value of k, or the zero value.
func (m *RecentMap[K, V]) Get(k K) V {
	if v, ok := m.newer[k]; ok {
		return v
	}
	return m.older[k]
}

// Put sets the value of k.
func (m *RecentMap[K, V]) Put(k K, v V) {
	if _, known := m.newer[k]; m.newer == nil || (!known && len(m.newer) >= m.Limit/2) {
		m.newer, m.older = map[K]V{}, m.newer
	}
	m.newer[k] = v
	delete(m.older, k)
}

// Delete removes k.
func (m *RecentMap[K, V]) Delete(k K) {
	delete(m.newer, k)
	delete(m.older, k)
}

// Len returns the number of keys.
func (m *RecentMap[K, V]) Len() int { return len(m.newer) + len(m.older) }

// Clear removes all keys.
func (m *RecentMap[K, V]) Clear() { m.newer, m.older = nil, nil }
