package client

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// Bounds of a pattern. A stream's flow control window holds the worker back, so that what is ahead of the reader is the smaller of it and
// the window here.
const (
	patternRepeats    = 2 // equal steps before the next ones are asked for
	patternMaxRepeats = 64
	patternFirst      = 4  // ranges asked for at first; twice as many each time that all of them were wanted
	patternMost       = 64 // ranges, when they do not touch
	patternMostBytes  = 8 << 20
)

// pattern is what ReadAt has learned of a File's reader: ranges of one length at equal distances, one behind the other (as of a program
// that reads in order by ReadAt) or with gaps (a column of records, a slice of a tensor), forwards or backwards. It asks the worker for the
// next ones in one request, and serves the reads that were foreseen from its stream.
//
// It is a short cut and never the only way: whatever is unusual, a failure among it, ends the stream, and the read goes the way of all
// others. A reader that breaks its patterns has to repeat itself longer before it is believed again.
//
// INV-1: claimed is the offset at which the next foreseen read begins. Who claims it reads it next from the stream, or ends the stream.
type pattern struct {
	turn *host.Mutex // held by who reads from the stream; guards what it reads
	ctx  context.Context

	content *content
	stream  *rangeStream
	more    []*pb.Range // not begun
	taken   int64       // of the client's allowance, for stream

	mu      sync.Mutex
	last    int64 // where the last read began
	length  int64
	step    int64
	repeats int // of this step
	needed  int // repeats, before a stream is opened
	count   int // ranges in the next request
	claimed int64
	left    int // foreseen reads that nobody claimed yet
}

func newPattern(h host.Host, ctx context.Context) *pattern {
	return &pattern{turn: host.NewMutex(h), ctx: ctx, needed: patternRepeats, count: patternFirst}
}

// learn takes note of a read. foreseen: it can be had from the stream. begin: the stream for it and the next ones is to be opened.
func (p *pattern) learn(offset, length int64) (foreseen, begin bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	step := offset - p.last
	same := length == p.length && step == p.step && step != 0
	p.last, p.length, p.step = offset, length, step
	if p.left > 0 && same && offset == p.claimed {
		p.claimed += step
		if p.left--; p.left == 0 {
			p.count, p.needed = 2*p.count, patternRepeats
		}
		return true, false
	}
	if p.left > 0 {
		p.distrust()
		same = false
	}
	if !same {
		p.repeats = 0
		return false, false
	}
	p.repeats++
	return false, p.repeats >= p.needed
}

// distrust is for what was foreseen and did not happen. The caller holds mu.
func (p *pattern) distrust() {
	p.left, p.repeats, p.count, p.needed = 0, 0, patternFirst, min(2*p.needed, patternMaxRepeats)
}

// read fills buffer from the stream of what was foreseen. 0: it was not, or something is in the way; the caller reads otherwise.
// It gives all of buffer or nothing. A stream that is not at offset, or breaks, is dropped, and the pattern is distrusted.
func (p *pattern) read(ctx context.Context, t *content, readType dfs.ReadType, buffer []byte, offset int64) int {
	foreseen, begin := p.learn(offset, int64(len(buffer)))
	if !foreseen && !begin || p.turn.Lock(ctx) != nil {
		return 0
	}
	defer p.turn.Unlock()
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
		p.distrust()
		p.mu.Unlock()
		return 0
	}
	if len(p.more) == 0 && p.stream.next-p.stream.ready() == p.stream.end { // it would keep its last page for as long as the File is open
		p.drop()
	}
	return len(buffer)
}

// fill reads the whole of buffer. The stream is of the File's context: a read whose own one ends takes the stream with it.
func (p *pattern) fill(ctx context.Context, buffer []byte) bool {
	if ctx != p.ctx && ctx.Done() != nil {
		h, stream := p.stream.c.h, p.stream
		done := h.NewEvent()
		defer done.Set()
		h.Go("read-watch", func() {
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

// open asks for the read at offset and those that should follow, as far as they lie whole in the same block. False when there are none.
// Reads without gaps between them become one range, strided ones a range each. Only the first candidate is asked, once: foresight that fails
// costs the caller a read of its own, which has the retries. The stream has the pattern's context, since it outlives this read. p.turn is held.
func (p *pattern) open(ctx context.Context, t *content, readType dfs.ReadType, offset, length int64) bool {
	p.drop()
	index, blockEnd := t.blockAt(offset)
	p.mu.Lock()
	step := p.step
	count := int(min(int64(p.count), patternMostBytes/length))
	p.mu.Unlock()
	if step != length { // each is a range of its own
		count = min(count, patternMost)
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
	if p.taken = t.c.core.ahead.take(length * int64(len(ranges))); p.taken == 0 {
		return false
	}
	foreseen := len(ranges) - 1
	if step == length {
		ranges = []*pb.Range{{Offset: offset, Length: length * int64(len(ranges))}}
	}
	stream, err := t.c.core.openRange(p.ctx, candidates[0], &pb.ReadRequest{File: t.fileRef(), Offset: ranges[0].Offset, Length: ranges[0].Length,
		ReadType: pb.ReadType(readType), ExtraRanges: ranges[1:]})
	if err != nil {
		t.c.core.ahead.give(&p.taken)
		return false
	}
	p.content, p.stream, p.more = t, stream, ranges[1:]
	p.mu.Lock()
	defer p.mu.Unlock()
	p.claimed, p.left = offset+step, foreseen
	return true
}

// drop ends the stream. The caller holds turn.
func (p *pattern) drop() {
	if p.stream != nil {
		p.stream.close()
		p.stream.c.ahead.give(&p.taken)
		p.stream, p.content, p.more = nil, nil, nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.left = 0
}
