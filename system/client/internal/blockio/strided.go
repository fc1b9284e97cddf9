package blockio

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Limits for strided prefetching.
const (
	patternRepeats    = 2 // equal strides before prefetching starts
	patternMaxRepeats = 64
	// patternFirst is the number of reads that are prefetched at first. The number doubles each
	// time all prefetched reads were used.
	patternFirst     = 4
	patternMaxRanges = 64 // non-contiguous ranges per request
	patternMaxBytes  = 8 << 20
)

// stridedReader detects ReadAt calls of equal length and constant stride, forwards or backwards. It
// requests the following ranges in one stream and serves the predicted reads from it.
//
// On any misprediction or failure it drops the stream, and the caller falls back to an ordinary
// read. Each misprediction doubles the number of repeats required.
type stridedReader struct {
	readMu *host.Mutex // guards the stream and the fields up to mu
	ctx    context.Context

	content  *content
	stream   *rangeStream
	more     []*pb.Range // requested ranges that follow the one being received
	reserved int64       // the stream's share of the readahead budget

	mu         sync.Mutex
	last       int64 // offset of the last read
	length     int64
	step       int64
	repeats    int // how often in a row the current stride was seen
	needed     int // repeats required to open a stream
	count      int // ranges in the next request
	nextOffset int64
	left       int // predicted reads still to come
}

func newStridedReader(h host.Host, ctx context.Context) *stridedReader {
	return &stridedReader{readMu: host.NewMutex(h), ctx: ctx, needed: patternRepeats, count: patternFirst}
}

// learn records a read and updates the detected stride. predicted reports that the open stream has
// already requested this read. begin reports that the stride has repeated often enough to open a
// stream.
func (p *stridedReader) learn(offset, length int64) (predicted, begin bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	step := offset - p.last
	same := length == p.length && step == p.step && step != 0
	p.last = offset
	p.length = length
	p.step = step
	if p.left > 0 && same && offset == p.nextOffset {
		p.nextOffset += step
		p.left--
		if p.left == 0 {
			p.count, p.needed = 2*p.count, patternRepeats
		}
		return true, false
	}

	if p.left > 0 {
		p.mispredicted()
		same = false
	}
	if !same {
		p.repeats = 0
		return false, false
	}

	p.repeats++
	return false, p.repeats >= p.needed
}

// mispredicted resets the detector. p.mu must be held.
func (p *stridedReader) mispredicted() {
	p.left = 0
	p.repeats = 0
	p.count = patternFirst
	p.needed = min(2*p.needed, patternMaxRepeats)
}

// read serves a read from prefetched data. It either fills all of buffer and returns len(buffer),
// or returns 0 if the caller must read the data itself.
func (p *stridedReader) read(ctx context.Context, t *content, readType dfs.ReadType, buffer []byte, offset int64) int {
	predicted, begin := p.learn(offset, int64(len(buffer)))
	if (!predicted && !begin) || p.readMu.Lock(ctx) != nil {
		return 0
	}
	defer p.readMu.Unlock()

	if begin && !p.open(ctx, t, readType, offset, int64(len(buffer))) {
		return 0
	}
	if p.stream == nil || p.content != t {
		return 0
	}
	if p.stream.next-p.stream.ready() == p.stream.end && len(p.more) > 0 {
		p.stream.next, p.stream.end = p.more[0].Offset, p.more[0].Offset+p.more[0].Length
		p.more = p.more[1:]
	}

	if p.stream.next-p.stream.ready() != offset || !p.fill(ctx, buffer) {
		p.drop()
		p.mu.Lock()
		p.mispredicted()
		p.mu.Unlock()
		return 0
	}

	if len(p.more) == 0 && p.stream.next-p.stream.ready() == p.stream.end {
		// All prefetched data was read. Close the stream now to free its buffer.
		p.drop()
	}
	return len(buffer)
}

// fill fills buffer from the stream. If ctx ends, the stream is canceled.
func (p *stridedReader) fill(ctx context.Context, buffer []byte) bool {
	if ctx != p.ctx && ctx.Done() != nil {
		h, stream := p.stream.c.Host, p.stream
		done := h.NewEvent()
		defer done.Set()
		h.Go("read-cancel", func() {
			if done.Wait(ctx) != nil && !done.IsSet() {
				stream.cancel()
			}
		})
	}

	for n := 0; n < len(buffer); {
		if _, err := p.stream.peek(); err != nil {
			return false
		}
		n += p.stream.copyTo(buffer[n:])
	}
	return true
}

// open starts a stream for the read at offset and for the predicted reads that follow it within the
// same block, and reports whether it did. It tries only the preferred worker, and does not retry.
// p.readMu must be held.
func (p *stridedReader) open(ctx context.Context, t *content, readType dfs.ReadType, offset, length int64) bool {
	p.drop()
	index, blockEnd := t.blockAt(offset)

	p.mu.Lock()
	step := p.step
	count := int(min(int64(p.count), patternMaxBytes/length))
	p.mu.Unlock()

	if step != length { // The reads are not contiguous.
		count = min(count, patternMaxRanges)
	}

	fits := func(at int64) bool {
		if at < 0 || at+length > blockEnd {
			return false
		}
		i, _ := t.blockAt(at)
		return i == index
	}

	var ranges []*pb.Range
	for at := offset; len(ranges) < count && fits(at); at += step {
		ranges = append(ranges, &pb.Range{Offset: at, Length: length})
	}

	if len(ranges) < 2 {
		return false
	}

	candidates, err := t.candidates(ctx, index)
	if err != nil {
		return false
	}

	p.reserved = t.c.core.readahead.reserve(length * int64(len(ranges)))
	if p.reserved == 0 {
		return false
	}

	predicted := len(ranges) - 1
	if step == length {
		ranges = []*pb.Range{{Offset: offset, Length: length * int64(len(ranges))}}
	}

	stream, err := t.openRange(p.ctx, candidates[0],
		&pb.ReadRequest{File: t.fileRef(), Offset: ranges[0].Offset, Length: ranges[0].Length,
			ReadType: pb.ReadType(readType), ExtraRanges: ranges[1:]})
	if err != nil {
		t.c.core.readahead.release(&p.reserved)
		return false
	}

	p.content = t
	p.stream = stream
	p.more = ranges[1:]

	p.mu.Lock()
	defer p.mu.Unlock()

	p.nextOffset, p.left = offset+step, predicted
	return true
}

// drop closes the stream. p.readMu must be held.
func (p *stridedReader) drop() {
	if p.stream != nil {
		p.stream.close()
		p.stream.c.readahead.release(&p.reserved)
		p.stream = nil
		p.content = nil
		p.more = nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.left = 0
}
