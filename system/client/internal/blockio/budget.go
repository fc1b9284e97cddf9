package blockio

import (
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

// streamBytes is the most that a stream buffers: its flow-control window plus one chunk.
const streamBytes = 8<<20 + dfs.PageSizeBytes

// readaheadBudget limits the readahead of all Files of a client to Config.ReadBufferBytes. It
// counts requested bytes, because the received bytes sit in gRPC's buffers, where they cannot be
// counted.
//
// Readers never wait for the budget, since idle open files may hold it indefinitely. A reader whose
// reservation is refused requests only the bytes that it needs, or minWindowBytes.
type readaheadBudget struct {
	limit int64

	mu                  sync.Mutex
	held, peak, refused int64
}

// reserve reserves space for a stream of length bytes, and returns the amount, or 0 if it is
// refused.
func (a *readaheadBudget) reserve(length int64) int64 {
	bytes := min(length, streamBytes)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.held+bytes > a.limit {
		a.refused++
		return 0
	}
	a.held += bytes
	a.peak = max(a.peak, a.held)
	return bytes
}

// release returns *reserved to the budget and sets it to zero.
func (a *readaheadBudget) release(reserved *int64) {
	if *reserved == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.held -= *reserved
	*reserved = 0
}

// counts returns a snapshot for Stats.
func (a *readaheadBudget) counts() (held, peak, refused int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.held, a.peak, a.refused
}
