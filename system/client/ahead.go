package client

import (
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// streamBytes is the most that a stream holds, however long its range: package host's flow control window, and the chunk in hand.
	streamBytes = 8<<20 + dfs.PageSizeBytes
	// leastWindowBytes is what a reader gets without the allowance: a request for each of its lines would be too dear.
	leastWindowBytes = 64 << 10
)

// allowance bounds what all Files of a client have asked for ahead of their readers (Config.ReadBufferBytes).
//
// Nobody waits for it: it may be held by files that stay open and are never read again. Who is refused asks for what is wanted now, a page at most.
//
// It counts what a worker may send, not what has come: those bytes lie in gRPC's buffers, where they cannot be seen or refused.
//
// INV-1: held is the sum of the fields named taken, of rangeReaders and patterns, and at most limit.
// INV-2: a File that is closed has taken nothing.
type allowance struct {
	limit int64

	mu                  sync.Mutex
	held, most, refused int64
}

// take takes room for a stream of length bytes, and tells how much; 0: there is none.
func (a *allowance) take(length int64) int64 {
	bytes := min(length, streamBytes)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.held+bytes > a.limit {
		a.refused++
		return 0
	}
	a.held += bytes
	a.most = max(a.most, a.held)
	return bytes
}

// give gives back what take gave, and clears it, so that it may be called again.
func (a *allowance) give(taken *int64) {
	if *taken == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.held -= *taken
	*taken = 0
}

// counts are of one moment, for Stats.
func (a *allowance) counts() (held, most, refused int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.held, a.most, a.refused
}

// readAhead makes the reader of the next window. A long one is shared among the block's replicas, if it has several. The caller holds turn.
// Stripes that were asked for come first, whatever is wanted now: they begin at the position (INV-2 of File). A reader that is refused
// still tells the worker of its whole window, since to fetch ahead from the under store costs the client nothing.
func (f *File) readAhead(t *content, wanted int64) *rangeReader {
	window := max(f.window, wanted)
	r := t.newRangeReader(f.ctx, f.pos, f.pos+window, f.o.readType, window)
	if len(f.stripes) > 0 || r.end-r.next >= 2*stripeBytes {
		if f.openStripes(t, r.end); len(f.stripes) > 0 {
			r, f.stripes = f.stripes[0], f.stripes[1:]
			return r
		}
	}
	if r.taken = f.c.core.ahead.take(r.end - r.next); r.taken == 0 {
		r.end = min(r.end, r.next+min(max(wanted, leastWindowBytes), dfs.PageSizeBytes))
	}
	return r
}

// openStripes asks for the next stripes before end, which lies in the position's block. It takes no tasks: each arrives in its stream's window while
// the ones before it are read. A stripe whose stream fails goes on as any range does. The caller holds turn.
// It stays within the block, whose holders the read needs anyway: bytes that are here must not wait for a question about later ones.
// With one replica it does nothing, since one long stream is cheaper than many short ones.
func (f *File) openStripes(t *content, end int64) {
	replicas, at := t.replicas(f.ctx, f.pos), f.pos
	if n := len(f.stripes); n > 0 {
		at = f.stripes[n-1].end
	}
	for len(replicas) > 1 && len(f.stripes) < workersAtOnce && at < end {
		r := t.newRangeReader(f.ctx, at, t.stripeEnd(at), f.o.readType, 0)
		if r.taken = f.c.core.ahead.take(r.end - at); r.taken == 0 {
			return
		}
		r.stream, _ = f.c.core.openRange(f.ctx, replicaAt(replicas, at), r.request())
		r.progress = true // so that a failure of this one worker begins a search among all, with time of its own
		f.stripes, at = append(f.stripes, r), r.end
	}
}

// release closes a reader for good.
// close alone keeps the allowance, for the stream that follows a failed one.
func (r *rangeReader) release() {
	r.close()
	r.content.c.core.ahead.give(&r.taken)
}
