package blockio

import "sync"

// maxSkipExponent limits the calls that are skipped in a row to 2^10-1.
const maxSkipExponent = 10

// callBackoff makes optional calls rare while they are useless. Each useless call to a target
// doubles the number of calls that are skipped afterwards. It is safe for concurrent use.
type callBackoff[T comparable] struct {
	mu    sync.Mutex
	skips map[T]*skipState // the targets whose last call was useless
}

type skipState struct {
	refusals int
	skip     int // calls to skip before the next one
}

// worthAsking reports whether to make a call now. Otherwise it counts the call as skipped.
func (b *callBackoff[T]) worthAsking(target T) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	switch s := b.skips[target]; {
	case s == nil:
	case s.skip > 0:
		s.skip--
		return false
	case s.refusals == maxSkipExponent:
		s.skip = 1<<maxSkipExponent - 1 // Concurrent callers must not all try a hopeless target.
	}
	return true
}

// record updates the backoff with the outcome of a call.
func (b *callBackoff[T]) record(target T, useful bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if useful {
		delete(b.skips, target)
		return
	}

	if b.skips == nil {
		b.skips = make(map[T]*skipState)
	}
	s := b.skips[target]
	if s == nil {
		s = &skipState{}
		b.skips[target] = s
	}

	s.refusals = min(s.refusals+1, maxSkipExponent)
	s.skip = 1<<s.refusals - 1
}
