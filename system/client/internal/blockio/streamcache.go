package blockio

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client/internal/readahead"
	"github.com/forebay/forebay/system/host"
)

const (
	// minWindowBytes is how far a read may stream ahead when the readahead budget is exhausted.
	minWindowBytes = 64 << 10
	// streamIdleTime is the interval after which unused streams are closed, so that an idle File
	// holds neither the readahead budget nor the workers' buffers.
	streamIdleTime = 15 * time.Second
)

// maxStreams limits the streams of one File. At the limit, reads do not stream ahead.
var maxStreams = host.NewLimit("blockio.maxStreams", 64, 1)

// streamCache holds the streams of a File that have requested more than has been read. Any read
// can continue any of them. If a read overtakes others, the cache keeps the bytes in between for
// them. It is safe for concurrent use.
type streamCache struct {
	core *engine
	ctx  context.Context // the File's

	mu       sync.Mutex
	streams  []*cachedStream
	skipped  []*skippedBytes // the oldest is first; at most readahead.SlackBytes in all
	expiring bool            // whether the goroutine that runs expire exists
}

// cachedStream is one stream of a streamCache.
type cachedStream struct {
	content *content
	cancel  context.CancelFunc // interrupts reader

	// These fields are guarded by streamCache.mu.
	next, end int64 // the part that no read has consumed
	used      bool  // since the last call of expire
	// stripeTo is the offset up to which stripes should follow this stream, or 0 if it is no
	// stripe.
	stripeTo int64

	mu       *host.Mutex // guards the fields below; held while waiting for data
	reader   *rangeReader
	reserved int64 // the stream's share of the readahead budget
	closed   bool
}

// skippedBytes is data that a stream delivered before any read asked for it.
type skippedBytes struct {
	content  *content
	offset   int64
	data     []byte
	cached   bool
	reserved int64
}

// add offers the cache a reader that has not started, for a read that ends at needed. If the result
// added is true, the caller should call read. Otherwise the caller must read up to end by itself.
// That is the case if the reader would neither read ahead nor be striped, or if a limit is reached.
func (c *streamCache) add(ctx context.Context, r *rangeReader, needed int64) (end int64, added bool) {
	t := r.content
	var replicas []*Worker
	if r.end-r.next >= 2*stripeBytes {
		replicas = t.stripeWorkers(ctx, r.next)
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	// Do not request what another stream has requested.
	if c.find(t, r.next) != nil {
		return 0, true
	}
	for _, s := range c.streams {
		if s.content == t && r.next < s.next && s.next < min(r.end, needed+readahead.SlackBytes) {
			r.end = s.next
		}
	}

	needed = min(needed, r.end)
	core := c.core
	striped := len(replicas) > 1 &&
		(replicas[0].Machine != core.Config.Machine || !core.mayReadLocally(replicas[0].Address, false))
	if (r.end == needed && !striped) || len(c.streams) >= maxStreams.On(c.core.Host) || c.ctx.Err() != nil {
		return needed, false
	}

	stripeTo := int64(0)
	if striped {
		stripeTo = r.end
		r.end = min(r.end, t.stripeEnd(r.next))
		r.preferWorker(replicaAt(replicas, r.next))
	}

	reserved := c.core.readahead.reserve(r.end - r.next)
	if reserved == 0 {
		r.end = min(r.end, r.next+minWindowBytes)
		stripeTo = 0
	}
	if reserved == 0 && r.end <= needed {
		return needed, false
	}

	c.insert(r, reserved, stripeTo)
	return 0, true
}

// insert adds a stream. c.mu must be held.
func (c *streamCache) insert(r *rangeReader, reserved, stripeTo int64) *cachedStream {
	s := &cachedStream{
		content: r.content, next: r.next, end: r.end, used: true, stripeTo: stripeTo,
		mu: host.NewMutex(c.core.Host), reader: r, reserved: reserved,
	}
	r.ctx, s.cancel = c.core.Host.WithCancel(c.ctx)
	c.streams = append(c.streams, s)

	if !c.expiring {
		c.expiring = true
		c.core.Host.Go("expire-streams", func() {
			for c.core.Host.Sleep(c.ctx, streamIdleTime) == nil && c.expire() {
			}
		})
	}
	return s
}

// read copies bytes at offset into p, and reports whether the worker had them cached. It returns 0
// and no error if the cache cannot supply them.
func (c *streamCache) read(ctx context.Context, t *content, p []byte, offset int64) (n int, cached bool, err error) {
	for {
		c.mu.Lock()
		n, cached := c.takeSkipped(t, p, offset)
		s := c.find(t, offset)
		c.mu.Unlock()

		if n > 0 || s == nil {
			return n, cached, nil
		}

		if err := s.mu.Lock(ctx); err != nil {
			return 0, false, err
		}
		if s.closed || offset < s.reader.next { // Another read came first.
			s.mu.Unlock()
			continue
		}

		n, cached, err = c.readStream(ctx, s, p, offset)
		s.mu.Unlock()
		if n > 0 || err != nil {
			return n, cached, err
		}
	}
}

// find returns the stream that reaches offset soonest, or nil if none is near. c.mu must be held.
func (c *streamCache) find(t *content, offset int64) (best *cachedStream) {
	for _, s := range c.streams {
		near := s.content == t && s.next <= offset && offset < s.end && offset-s.next <= readahead.SlackBytes
		if near && (best == nil || s.next > best.next) {
			best = s
		}
	}
	return best
}

// readStream advances s to offset, and reads from it. It drops s at its end and after a failure. It
// returns 0 and no error if the failure is unrelated to this read. s.mu must be held.
func (c *streamCache) readStream(
	ctx context.Context, s *cachedStream, p []byte, offset int64,
) (n int, cached bool, err error) {
	if ctx != c.ctx && ctx.Done() != nil && !s.reader.hasReceived(offset) {
		defer c.cancelWith(ctx, s)()
	}

	c.openStripes(ctx, s)
	if err := c.skipTo(s, offset); err != nil {
		c.drop(s)
		return 0, false, ctx.Err()
	}

	n, cached, err = s.reader.read(p)
	// The File or some read may have canceled the stream.
	if err == errPlaced || (err != nil && s.reader.ctx.Err() != nil) {
		c.drop(s)
		return 0, false, ctx.Err()
	}
	if err != nil {
		c.dropWithStripes(s)
		return 0, false, err
	}

	c.mu.Lock()
	s.next = s.reader.next
	s.used = true
	c.mu.Unlock()

	if s.reader.next == s.reader.end {
		c.drop(s)
	}
	return n, cached, nil
}

// cancelWith cancels s if ctx ends before the result is called.
func (c *streamCache) cancelWith(ctx context.Context, s *cachedStream) (stop func()) {
	done := c.core.Host.NewEvent()
	c.core.Host.Go("read-cancel", func() {
		if done.Wait(ctx) != nil && !done.IsSet() {
			s.cancel()
		}
	})
	return done.Set
}

// skipTo consumes s up to offset, and keeps the bytes as far as the limits allow. s.mu must be
// held.
func (c *streamCache) skipTo(s *cachedStream, offset int64) error {
	r := s.reader
	if r.next == offset {
		return nil
	}

	b := &skippedBytes{content: s.content, offset: r.next, data: make([]byte, offset-r.next)}
	if _, err := r.readFull(b.data); err != nil {
		return err
	}
	b.cached = r.stream.page.Cached
	b.reserved = c.core.readahead.reserve(int64(len(b.data)))

	c.mu.Lock()
	defer c.mu.Unlock()

	s.next = offset
	if b.reserved > 0 {
		c.skipped = append(c.skipped, b)
	}

	held := int64(0)
	for _, b := range c.skipped {
		held += b.reserved
	}
	for held > readahead.SlackBytes || len(c.skipped) > maxStreams.On(c.core.Host) {
		held -= c.skipped[0].reserved
		c.dropSkipped(0)
	}
	return nil
}

// takeSkipped copies skipped bytes at offset into p. c.mu must be held.
func (c *streamCache) takeSkipped(t *content, p []byte, offset int64) (n int, cached bool) {
	for i, b := range c.skipped {
		if b.content != t || offset < b.offset || offset >= b.offset+int64(len(b.data)) {
			continue
		}

		at := int(offset - b.offset)
		n = copy(p, b.data[at:])
		switch {
		case n == len(b.data):
			c.dropSkipped(i)
		case at == 0:
			b.offset += int64(n)
			b.data = b.data[n:]
		case at+n == len(b.data):
			b.data = b.data[:at]
		}
		return n, b.cached
	}
	return 0, false
}

// dropSkipped removes c.skipped[i]. c.mu must be held.
func (c *streamCache) dropSkipped(i int) {
	c.core.readahead.release(&c.skipped[i].reserved)
	c.skipped = slices.Delete(c.skipped, i, i+1)
}

// openStripes opens the stripes that follow s, if s is a stripe that is read for the first time.
// Their data arrives from other replicas, in the streams' flow-control windows, while s is read.
// s.mu must be held.
func (c *streamCache) openStripes(ctx context.Context, s *cachedStream) {
	c.mu.Lock()
	end := s.stripeTo
	s.stripeTo = 0
	c.mu.Unlock()

	t, at := s.content, s.reader.end
	if at >= end {
		return
	}

	replicas := t.stripeWorkers(ctx, at)
	for i := 1; i < workersAtOnce && at < end && len(replicas) > 0; i++ {
		r := t.newRangeReader(c.ctx, at, min(t.stripeEnd(at), end), s.reader.readType)
		r.preferWorker(replicaAt(replicas, at))
		at = r.end

		stripe := c.addStripe(r, end)
		if stripe != nil {
			_ = r.open() // After a failure, the first read of the stripe tries again.
			stripe.mu.Unlock()
		}
	}
}

// addStripe inserts a stripe and returns it locked. It returns nil if the stripe is already
// requested, or a limit is reached.
func (c *streamCache) addStripe(r *rangeReader, stripeTo int64) *cachedStream {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.find(r.content, r.next) != nil || len(c.streams) >= maxStreams.On(c.core.Host) || c.ctx.Err() != nil {
		return nil
	}
	reserved := c.core.readahead.reserve(r.end - r.next)
	if reserved == 0 {
		return nil
	}

	s := c.insert(r, reserved, stripeTo)
	s.mu.TryLock() // No other goroutine has seen s yet.
	return s
}

// drop closes s and removes it. s.mu must be held.
func (c *streamCache) drop(s *cachedStream) {
	s.closed = true
	s.cancel()
	s.reader.close()
	c.core.readahead.release(&s.reserved)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.streams = slices.DeleteFunc(c.streams, func(other *cachedStream) bool { return other == s })
}

// dropWithStripes drops s, and the idle streams that follow it without a gap. s.mu must be held.
func (c *streamCache) dropWithStripes(s *cachedStream) {
	c.drop(s)

	c.mu.Lock()
	following := c.find(s.content, s.end)
	c.mu.Unlock()

	if following != nil && following.mu.TryLock() {
		defer following.mu.Unlock()
		c.dropWithStripes(following)
	}
}

// expire drops the skipped bytes, and the streams that were not used since the last call. It
// reports whether any stream remains.
func (c *streamCache) expire() bool {
	var idle []*cachedStream
	c.mu.Lock()
	for _, s := range c.streams {
		if !s.used && s.mu.TryLock() {
			idle = append(idle, s)
		}
		s.used = false
	}
	c.mu.Unlock()

	for _, s := range idle {
		c.drop(s)
		s.mu.Unlock()
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	for len(c.skipped) > 0 {
		c.dropSkipped(0)
	}
	c.expiring = len(c.streams) > 0
	return c.expiring
}

// close drops everything. c.ctx must have ended, which interrupts the reads that it waits for, and
// keeps streams from being added.
func (c *streamCache) close() {
	c.mu.Lock()
	streams := slices.Clone(c.streams)
	c.mu.Unlock()

	for _, s := range streams {
		_ = s.mu.Lock(context.WithoutCancel(c.ctx)) // It fails only if its context ends.
		c.drop(s)
		s.mu.Unlock()
	}
	c.expire()
}
