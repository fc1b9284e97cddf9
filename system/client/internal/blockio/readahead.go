package blockio

import (
	"errors"
	"io"
	"sync"

	"github.com/forebay/forebay/system/dfs"
)

const (
	// streamBytes is the most that a stream buffers: its flow-control window plus one chunk.
	streamBytes = 8<<20 + dfs.PageSizeBytes
	// minWindowBytes is the smallest range requested when the readahead budget is exhausted.
	minWindowBytes = 64 << 10
)

// readaheadBudget limits the readahead of all Files of a client to Config.ReadBufferBytes. It
// counts requested bytes, because the received bytes sit in gRPC's buffers, where they cannot be
// counted.
//
// Readers never wait for the budget, since idle open files may hold it indefinitely. A reader whose
// reservation is refused requests at most one page at a time.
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

// readAhead returns a reader for the next readahead window. A long window is striped across the
// block's replicas, and the result is then the reader for the first stripe. f.readMu must be held.
func (f *File) readAhead(t *content, wanted int64) *rangeReader {
	window := max(f.window, wanted)
	r := t.newRangeReader(f.ctx, f.pos, f.pos+window, f.o.ReadType)
	if len(f.stripes) > 0 || r.end-r.next >= 2*stripeBytes {
		f.openStripes(t, r.end)
		if len(f.stripes) > 0 {
			r, f.stripes = f.stripes[0], f.stripes[1:]
			return r
		}
	}

	r.reserved = f.c.core.readahead.reserve(r.end - r.next)
	if r.reserved == 0 {
		r.end = min(r.end, r.next+min(max(wanted, minWindowBytes), dfs.PageSizeBytes))
	}
	return r
}

// openStripes opens streams for the next stripes before end, within the current block. The data
// arrives in the streams' flow-control windows while earlier stripes are read. With one replica it
// does nothing, because one long stream is cheaper. f.readMu must be held.
func (f *File) openStripes(t *content, end int64) {
	replicas := t.stripeWorkers(f.ctx, f.pos)
	at := f.pos
	if n := len(f.stripes); n > 0 {
		at = f.stripes[n-1].end
	}

	for len(replicas) > 1 && len(f.stripes) < workersAtOnce && at < end {
		r := t.newRangeReader(f.ctx, at, t.stripeEnd(at), f.o.ReadType)
		r.reserved = f.c.core.readahead.reserve(r.end - at)
		if r.reserved == 0 {
			return
		}
		r.stream, _ = t.openRange(f.ctx, replicaAt(replicas, at), r.request())
		// Setting progress makes the reader try all workers, without backoff, if this one fails.
		r.progress = true
		f.stripes, at = append(f.stripes, r), r.end
	}
}

// release closes the reader and, unlike close, also frees its reservation in the readahead budget.
func (r *rangeReader) release() {
	r.close()
	r.content.c.core.readahead.release(&r.reserved)
}

// Read implements io.Reader.
func (f *File) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	if err := f.readMu.Lock(f.ctx); err != nil {
		return 0, dfs.Wrap(err, "read", string(f.Status().Path))
	}
	defer f.readMu.Unlock()

	if n := f.readLocalAtPos(p); n > 0 {
		return n, nil
	}
	if _, err := f.peek(int64(len(p))); err != nil {
		return 0, err
	}

	n := f.ahead.copyTo(p)
	f.pos += int64(n)
	return n, nil
}

// WriteTo implements io.WriterTo. It holds f.readMu throughout.
func (f *File) WriteTo(w io.Writer) (written int64, err error) {
	if err := f.readMu.Lock(f.ctx); err != nil {
		return 0, dfs.Wrap(err, "read", string(f.Status().Path))
	}
	defer f.readMu.Unlock()

	for {
		here, err := f.writeLocal(w)
		written += here
		if err != nil {
			return written, err
		}

		_, err = f.peek(f.c.core.Config.ReadaheadBytes)
		if errors.Is(err, io.EOF) {
			return written, nil
		}
		if err != nil {
			return written, err
		}

		data := f.ahead.stream.whole()
		n, err := w.Write(data)
		written += int64(n)
		f.advance(n)
		if err != nil {
			return written, err
		}
		if n < len(data) {
			return written, io.ErrShortWrite
		}
	}
}

// Seek implements io.Seeker.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	if err := f.readMu.Lock(f.ctx); err != nil {
		return 0, dfs.Wrap(err, "seek", string(f.Status().Path))
	}
	defer f.readMu.Unlock()

	switch whence {
	case io.SeekCurrent:
		offset += f.pos
	case io.SeekEnd:
		offset += f.Size()
	}

	if offset < 0 || whence < io.SeekStart || whence > io.SeekEnd {
		return 0, dfs.Errorf(dfs.InvalidArgument, "seek", string(f.Status().Path), "offset %d, whence %d",
			offset, whence)
	}

	if offset != f.pos {
		f.dropAhead()
		f.window = firstWindowBytes
		f.pos = offset
	}
	return f.pos, nil
}

// peek returns at least one byte at the current position, or io.EOF. wanted is how many the caller
// can use. f.readMu must be held.
func (f *File) peek(wanted int64) ([]byte, error) {
	for {
		t, err := f.begin("read", f.pos)
		if err != nil {
			return nil, err
		}
		if f.pos >= t.status.Length {
			return nil, io.EOF
		}

		f.ensureReadahead(t, wanted)
		data, err := f.ahead.peek()
		if err == nil && f.deliver(t) {
			return data, nil
		}

		f.dropAhead()
		if err == nil { // The bytes belong to a version that was just replaced.
			continue
		}
		if !f.reopen(f.ctx, t, err) {
			return nil, dfs.Wrap(err, "read", string(t.status.Path))
		}
	}
}

// ensureReadahead makes f.ahead cover the current position. The readahead window doubles each time
// the previous window was read to its end without a seek. f.readMu must be held.
func (f *File) ensureReadahead(t *content, wanted int64) {
	if f.ahead != nil && f.ahead.content == t && f.ahead.next < f.ahead.end {
		return
	}
	if f.ahead != nil {
		f.window = min(2*f.window, f.c.core.Config.ReadaheadBytes)
	}

	if f.ahead != nil && f.ahead.content == t {
		f.ahead.release() // Keep the following stripes.
	} else {
		f.dropAhead()
	}
	f.ahead = f.readAhead(t, wanted)
}

// advance consumes n bytes of what peek returned. f.readMu must be held.
func (f *File) advance(n int) {
	if n == 0 {
		return
	}
	f.ahead.skip(n)
	f.pos += int64(n)
}

// dropAhead closes all readahead streams, which invalidates the result of peek. f.readMu must be
// held.
func (f *File) dropAhead() {
	if f.ahead != nil {
		f.ahead.release()
	}
	for _, r := range f.stripes {
		r.release()
	}
	f.ahead, f.stripes = nil, nil
}
