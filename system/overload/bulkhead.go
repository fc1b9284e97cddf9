package overload

import (
	"container/list"
	"context"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/host"
)

// Bulkhead is a weighted semaphore that no key can exhaust. A key may hold half of what the other
// keys leave, which is the dynamic threshold of Choudhury and Hahne (IEEE/ACM ToN 1998). So n keys
// that never release anything leave 1/2^n of the pool to the others. It is safe for concurrent use.
type Bulkhead[K comparable] struct {
	h      host.Host
	perKey int64

	mu      sync.Mutex
	free    int64
	shares  map[K]*share // the keys that hold or await something
	blocked []*share     // the shares with waiters, in the order of their first wait
}

// share is the state of one key.
type share struct {
	held    int64
	waiters list.List // of *shareWaiter
}

type shareWaiter struct {
	weight  int64
	granted bool // guarded by Bulkhead.mu
	ready   host.Event
}

// NewBulkhead returns a pool of which a key that is alone can hold perKey. All keys together hold
// at most twice as much. In all methods, a weight above perKey counts as perKey.
func NewBulkhead[K comparable](h host.Host, perKey int64) *Bulkhead[K] {
	return &Bulkhead[K]{h: h, perKey: perKey, free: 2 * perKey, shares: map[K]*share{}}
}

// TryAcquire acquires weight for key if that needs no wait, and reports whether it did.
func (b *Bulkhead[K]) TryAcquire(key K, weight int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	s := b.shareLocked(key)
	defer b.forgetLocked(key)
	return s.waiters.Len() == 0 && b.takeLocked(s, min(weight, b.perKey))
}

// Acquire blocks until key gets weight, or returns ctx.Err() with nothing held. The waiters of one
// key are served in order. Available weight is acquired even if ctx has ended.
func (b *Bulkhead[K]) Acquire(ctx context.Context, key K, weight int64) error {
	weight = min(weight, b.perKey)
	b.mu.Lock()
	s := b.shareLocked(key)
	if s.waiters.Len() == 0 {
		if b.takeLocked(s, weight) {
			b.mu.Unlock()
			return nil
		}
		b.blocked = append(b.blocked, s)
	}

	w := &shareWaiter{weight: weight, ready: b.h.NewEvent()}
	element := s.waiters.PushBack(w)
	b.mu.Unlock()

	err := w.ready.Wait(ctx)
	if err == nil {
		return nil
	}

	b.mu.Lock()
	if w.granted { // It was granted just as ctx ended.
		b.mu.Unlock()
		return nil
	}

	b.dequeueLocked(s, element)
	b.forgetLocked(key)
	b.grantAndUnlock()
	return err
}

// Release returns weight that key holds. It panics if key holds less.
func (b *Bulkhead[K]) Release(key K, weight int64) {
	weight = min(weight, b.perKey)
	b.mu.Lock()
	s := b.shareLocked(key)
	if s.held < weight {
		b.mu.Unlock()
		panic("overload: a key released more than it acquired")
	}

	s.held -= weight
	b.free += weight
	b.forgetLocked(key)
	b.grantAndUnlock()
}

// HeldBy returns the weight that key holds.
func (b *Bulkhead[K]) HeldBy(key K) int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	if s := b.shares[key]; s != nil {
		return s.held
	}
	return 0
}

// Held returns the weight that all keys hold.
func (b *Bulkhead[K]) Held() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	return 2*b.perKey - b.free
}

func (b *Bulkhead[K]) shareLocked(key K) *share {
	s := b.shares[key]
	if s == nil {
		s = new(share)
		b.shares[key] = s
	}
	return s
}

// forgetLocked drops the share of key if it neither holds nor awaits anything.
func (b *Bulkhead[K]) forgetLocked(key K) {
	if s := b.shares[key]; s.held == 0 && s.waiters.Len() == 0 {
		delete(b.shares, key)
	}
}

// fitsLocked reports whether s may take weight. A key that holds nothing may take whatever is free,
// or a heavy request could wait for as long as another key hangs.
func (b *Bulkhead[K]) fitsLocked(s *share, weight int64) bool {
	if s.held == 0 {
		return weight <= b.free
	}
	return s.held+weight <= b.free-weight
}

func (b *Bulkhead[K]) takeLocked(s *share, weight int64) bool {
	if !b.fitsLocked(s, weight) {
		return false
	}
	s.held += weight
	b.free -= weight
	return true
}

func (b *Bulkhead[K]) dequeueLocked(s *share, e *list.Element) {
	s.waiters.Remove(e)
	if s.waiters.Len() == 0 {
		b.blocked = slices.DeleteFunc(b.blocked, func(other *share) bool { return other == s })
	}
}

// nextLocked returns the share that holds the least among those whose first waiter fits, or nil.
func (b *Bulkhead[K]) nextLocked() (next *share) {
	for _, s := range b.blocked {
		fits := b.fitsLocked(s, s.waiters.Front().Value.(*shareWaiter).weight)
		if fits && (next == nil || s.held < next.held) {
			next = s
		}
	}
	return next
}

// grantAndUnlock serves the waiters that fit, and unlocks b.mu.
func (b *Bulkhead[K]) grantAndUnlock() {
	var granted []*shareWaiter
	for s := b.nextLocked(); s != nil; s = b.nextLocked() {
		w := s.waiters.Front().Value.(*shareWaiter)
		w.granted = b.takeLocked(s, w.weight)
		b.dequeueLocked(s, s.waiters.Front())
		granted = append(granted, w)
	}
	b.mu.Unlock()

	for _, w := range granted {
		w.ready.Set()
	}
}
