package fetch

import (
	"slices"
	"time"
)

// Fetcher.memory limits the bytes buffered for readers. On a cache miss, a reader
// acquires enough bytes for one ranged read of the under store, and releases them after the client
// has received the last page. A client that keeps its stream open without reading would hold that
// memory indefinitely, and MaxBytes/MaxRunBytes such clients (32 by default) would block all cold
// reads.
//
// So while any reader waits for memory, a goroutine reclaims the buffers of stalled readers. When a
// stalled client resumes, its reader finds the pages in the store or fetches them again. Closing
// the stream instead would require an interruptible send and would penalize clients that are merely
// slow.

// acquire reserves want bytes of buffer memory for r, but no more than MaxBytes. It blocks until
// the memory is available or r.ctx ends. A peer's request goes on without memory instead.
func (f *Fetcher) acquire(r *reader, want int64) error {
	if !f.memory.TryAcquire(r.ref.Mount, want) {
		if r.q.Role == ForPeer {
			return nil
		}

		f.mu.Lock()
		f.waiting++
		watch := !f.reclaiming
		f.reclaiming = true
		f.mu.Unlock()

		if watch {
			f.startReclaimer()
		}

		err := f.memory.Acquire(r.ctx, r.ref.Mount, want)
		f.mu.Lock()
		f.waiting--
		f.mu.Unlock()

		if err != nil {
			return err
		}
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	r.held = min(want, f.c.MaxBytes)
	f.holders = append(f.holders, r)
	return nil
}

// release releases r's memory, if any. Only r's goroutine may call it, and not during consume.
func (f *Fetcher) release(r *reader) {
	f.mu.Lock()
	held := f.removeHolder(r)
	f.mu.Unlock()
	if held > 0 {
		f.memory.Release(r.ref.Mount, held)
	}
}

// removeHolder removes r from holders and returns the bytes that the caller must release. The
// caller must hold mu.
func (f *Fetcher) removeHolder(r *reader) (held int64) {
	held, r.held = r.held, 0
	if i := slices.Index(f.holders, r); i >= 0 {
		f.holders = slices.Delete(f.holders, i, i+1)
	}
	return held
}

// beginConsume and endConsume bracket a call of r.consume, which sends data to the client. Only
// between them may reclaim take r's memory.
func (f *Fetcher) beginConsume(r *reader) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r.consumingSince = f.h.Now()
}

func (f *Fetcher) endConsume(r *reader) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r.consumingSince = time.Time{}
}

// startReclaimer runs reclaim periodically until no reader is waiting for memory. It uses a
// separate goroutine, because a waiting reader would lose its place in the semaphore's queue if it
// stopped waiting to call reclaim.
func (f *Fetcher) startReclaimer() {
	err := f.group.Go(f.ctx, "reclaim memory", func() error {
		for f.h.Sleep(f.ctx, f.c.StallTimeout/2) == nil {
			f.reclaim()
			f.mu.Lock()
			done := f.waiting == 0
			if done {
				f.reclaiming = false
			}
			f.mu.Unlock()
			if done {
				return nil
			}
		}
		return nil
	})
	if err != nil { // The fetcher is closed.
		f.mu.Lock()
		f.reclaiming = false
		f.mu.Unlock()
	}
}

// reclaim releases all memory and pending fetches of readers that have been stalled for
// StallTimeout.
func (f *Fetcher) reclaim() {
	f.mu.Lock()
	now := f.h.Now()
	var flights []*pageFetch
	var stalled []*reader
	for _, r := range f.holders {
		if !r.consumingSince.IsZero() && now.Sub(r.consumingSince) >= f.c.StallTimeout {
			stalled = append(stalled, r)
		}
	}

	held := make([]int64, len(stalled))
	for i, r := range stalled {
		held[i] = f.removeHolder(r)
		flights = append(flights, r.fetches...)
		r.fetches = nil
	}
	f.mu.Unlock()

	if len(stalled) == 0 {
		return
	}

	for _, pf := range flights {
		f.removeWaiter(pf)
	}

	var bytes int64
	for i, r := range stalled {
		f.memory.Release(r.ref.Mount, held[i])
		bytes += held[i]
	}

	f.Counters.ReclaimedBytes.Add(bytes)
	f.c.Logger.Warn("reclaimed the buffers of stalled readers because other readers are waiting for memory",
		"readers", len(stalled), "bytes", bytes)
}
