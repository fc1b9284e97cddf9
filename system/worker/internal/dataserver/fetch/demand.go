package fetch

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file has the rule for random reads: a page that misses repeatedly is fetched whole, and a
// file whose pages do is fetched ahead, one extent at a time.
//
// A scan of some columns also misses a page several times, but in one visit, while a reader of
// shuffled records keeps returning. Misses count for more if the client knows that no footer has
// been read, and most if they may be page faults, whose program expects memory.
const (
	// A visit is the misses of a page within visitTime of the first.
	visitTime     = time.Second
	maxPageVisits = 2
	// A page may have maxPageFragments misses, but only maxDenseFragments from a reader that has
	// read no footer, or that reads backward.
	maxPageFragments  = 16
	maxDenseFragments = 3
	// Without a footer, the pages in a file's first headBytes are fetched whole.
	headBytes = 2 * dfs.PageSizeBytes
	// A file's demand is forgotten after this time without another.
	demandLifetime = 10 * time.Minute

	// An extent is an aligned part of a block. It is in demand once 1/repeatedShare of it has
	// missed repeatedly.
	extentBytes   = 64 << 20
	repeatedShare = 8

	// All extents of a file are in demand once possible page faults have asked for 1/faultedShare
	// of it. Unless it has at most smallMappedBytes, that also takes minFaultedBytes and minJumps.
	minFaultBytes    = 64 << 10
	faultedShare     = 32
	smallMappedBytes = 16 << 20
	minFaultedBytes  = 6 << 20
	minJumps         = 4

	// An extent is fetched in ranges of this size, or in pages if its file is small.
	aheadRangeBytes = 4 << 20
)

var probeFetchedAhead = host.NewProbe("random reads cause an extent to be fetched")

// fileDemand is the history of the misses in one file. It is guarded by the fetcher's mu.
type fileDemand struct {
	lastMiss time.Time
	extents  map[int64]*extentDemand // by start; only those with a repeated miss or a fetch

	lastRepeated int64 // the start of the last page that has missed repeatedly
	inRow        bool  // the one before was next to it

	faultedBytes, lastFault int64
	jumps                   int

	aheadBytes int64 // of the extents that have been queued
}

type extentDemand struct {
	repeatedBytes int64
	queuedRanges  int
}

// demand returns the history of the reader's file, and counts the present as its last miss. The
// caller must hold mu.
func (r *reader) demand() *fileDemand {
	now := r.f.h.Now()
	d := r.f.demands.Get(r.ref.File)
	if d == nil || now.Sub(d.lastMiss) > demandLifetime {
		d = &fileDemand{extents: map[int64]*extentDemand{}}
	}

	d.lastMiss = now
	r.f.demands.Put(r.ref.File, d)
	return d
}

func (d *fileDemand) extent(start int64) *extentDemand {
	if d.extents[start] == nil {
		d.extents[start] = &extentDemand{}
	}
	return d.extents[start]
}

// extentSpan returns the extent that contains r.next.
func (r *reader) extentSpan() (start, end int64) {
	block := r.next - r.next%r.ref.BlockSize
	start = r.next - (r.next-block)%extentBytes
	return start, start + min(extentBytes, r.ref.BlockSize-(start-block), r.ref.Length-start)
}

// noteMiss records a miss at r.next, and fetches its extent if that is in demand. It reports
// whether the whole page is wanted.
func (r *reader) noteMiss() (wholePage bool) {
	if r.ref.Length <= dfs.PageSizeBytes {
		return true
	}

	page, _ := r.ref.PageSpan(r.next)
	start, end := r.extentSpan()
	capacity := r.f.c.Store.CapacityBytes()

	r.f.mu.Lock()
	defer r.f.mu.Unlock()

	d := r.demand()
	wholePage = r.q.NoFooter && page < headBytes
	if page > 0 && r.q.NoFooter && r.q.FromKernel && r.isPartialMiss(page) { // Some read only a header.
		d.noteFault(r.next, r.end-r.next)
	}

	switch {
	case wholePage || !r.isPartialMiss(page):
	case d.inRow && d.isNextToRepeated(page): // as when tar skips from header to header
		d.lastRepeated = page
		wholePage = true
	case r.isRepeated(r.partialPageAt(page), d.lastMiss):
		d.inRow = d.isNextToRepeated(page)
		d.lastRepeated = page
		d.extent(start).repeatedBytes += dfs.PageSizeBytes
		wholePage = true
	}

	// In a file that the cache cannot keep, extents would only displace each other.
	if d.isHigh(start, end, r.ref.Length) && d.aheadBytes+end-start <= capacity/2 {
		r.fetchAhead(d, start, end)
		return true
	}
	return wholePage
}

// isPartialMiss reports whether the reader needs only a part of a page that is not being fetched.
func (r *reader) isPartialMiss(page int64) bool {
	return r.f.inFlight[pageKey{r.ref.File, page}] == nil && r.wantsPartOfPage()
}

// isRepeated reports whether a miss at r.next repeats those of its page p, which may be nil.
func (r *reader) isRepeated(p *partialPage, now time.Time) bool {
	if p == nil || len(p.fragments) == 0 {
		return false
	}

	evicted := slices.ContainsFunc(p.fragments, func(g *fragment) bool {
		return g.start < r.end && r.next < g.end && g.data == nil && g.ready.IsSet()
	})
	returns := p.visits >= maxPageVisits && now.Sub(p.visitStart) >= visitTime
	backward := r.next < p.fragments[0].start && p.fragments[0].start <= r.end
	dense := (len(p.fragments) >= maxDenseFragments && (r.q.NoFooter || backward)) ||
		(r.q.NoFooter && r.end-r.next >= minFaultBytes)
	return evicted || returns || dense || len(p.fragments) >= maxPageFragments
}

func (d *fileDemand) isNextToRepeated(page int64) bool {
	return len(d.extents) > 0 && distance(page, d.lastRepeated) == dfs.PageSizeBytes
}

func distance(a, b int64) int64 { return max(a-b, b-a) }

func (d *fileDemand) noteFault(offset, length int64) {
	if length < minFaultBytes { // The kernel reads around a fault.
		return
	}
	if d.faultedBytes > 0 && distance(offset, d.lastFault) > maxPartialReadBytes {
		d.jumps++
	}

	d.faultedBytes += length
	d.lastFault = offset
}

// isHigh reports whether all of an extent is likely to be read, in a file of the given length.
func (d *fileDemand) isHigh(start, end, length int64) bool {
	if e := d.extents[start]; e != nil && e.repeatedBytes >= max((end-start)/repeatedShare, 2*dfs.PageSizeBytes) {
		return true
	}
	scattered := d.faultedBytes >= minFaultedBytes && d.jumps >= minJumps
	return d.faultedBytes > length/faultedShare && (scattered || length <= smallMappedBytes)
}

// fetchAhead queues the fetches of an extent, unless they are queued already. It begins at r.next
// and wraps around, because reads tend to go forward. The caller must hold mu.
func (r *reader) fetchAhead(d *fileDemand, start, end int64) {
	f := r.f
	file := r.q.File
	ref := *r.ref
	e := d.extent(start)
	if e.queuedRanges > 0 {
		return
	}

	step := int64(aheadRangeBytes)
	if ref.Length <= smallMappedBytes {
		step = dfs.PageSizeBytes
	}

	var guesses []Guess
	for at := start; at < end; at += step {
		guesses = append(guesses, func() bool {
			_, _ = f.speculate(f.ctx, file, &ref, at, min(step, end-at)) // A reader meets an error itself.

			f.mu.Lock()
			defer f.mu.Unlock()
			e.queuedRanges--
			return false // Long ranges keep their first limit, because their latency depends on bandwidth.
		})
	}

	own := (r.next - start) / step
	if f.enqueueLocked(queueKey{ref.Mount, true}, slices.Concat(guesses[own:], guesses[:own])) == nil {
		probeFetchedAhead.Reached(f.h)
		e.queuedRanges = len(guesses)
		d.aheadBytes += end - start
	}
}
