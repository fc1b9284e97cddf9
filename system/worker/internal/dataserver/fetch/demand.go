package fetch

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/worker/blockstore"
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
	// Scattered faults that have hit 1/allOverShare of a file's extents have all of them fetched.
	allOverShare = 2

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
	faulted                 map[int64]bool // by the start of an extent
	fetchedWhole            bool

	aheadBytes int64 // of the extents that have been queued
}

type extentDemand struct {
	repeatedBytes int64
	pass          *pass // the latest, or nil
}

// demand returns the history of the reader's file, and counts the present as its last miss. The
// caller must hold mu.
func (r *reader) demand() *fileDemand {
	now := r.f.h.Now()
	d := r.f.demands.Get(r.ref.File)
	if d == nil || now.Sub(d.lastMiss) > demandLifetime {
		d = &fileDemand{extents: map[int64]*extentDemand{}, faulted: map[int64]bool{}}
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

// extentSpan returns the extent that contains an offset.
func (r *reader) extentSpan(offset int64) (start, end int64) {
	block := offset - offset%r.ref.BlockSize
	start = offset - (offset-block)%extentBytes
	return start, start + min(extentBytes, r.ref.BlockSize-(start-block), r.ref.Length-start)
}

// noteMiss records a miss at r.next, and fetches its extent if that is in demand. It reports
// whether the whole page is wanted.
func (r *reader) noteMiss() (wholePage bool) {
	if r.ref.Length <= dfs.PageSizeBytes {
		return true
	}

	page, _ := r.ref.PageSpan(r.next)
	start, end := r.extentSpan(r.next)
	capacity := r.f.c.Store.CapacityBytes()

	r.f.mu.Lock()
	defer r.f.mu.Unlock()

	d := r.demand()
	wholePage = r.q.NoFooter && page < headBytes
	if page > 0 && r.q.NoFooter && r.q.FromKernel && r.isPartialMiss(page) { // Some read only a header.
		d.noteFault(start, r.next, r.end-r.next)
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
	switch {
	case !d.fetchedWhole && d.isReadAllOver(r.ref) && r.ref.Length <= capacity/2:
		r.fetchWhole(d)
	case d.isHigh(start, end, r.ref.Length) && d.aheadBytes+end-start <= capacity/2:
		r.fetchAhead(d, r.next)
	default:
		return wholePage
	}
	return true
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

func (d *fileDemand) noteFault(extent, offset, length int64) {
	if length < minFaultBytes { // The kernel reads around a fault.
		return
	}
	if d.faultedBytes > 0 && distance(offset, d.lastFault) > maxPartialReadBytes {
		d.jumps++
	}

	d.faulted[extent] = true
	d.faultedBytes += length
	d.lastFault = offset
}

// isHigh reports whether all of an extent is likely to be read, in a file of the given length.
func (d *fileDemand) isHigh(start, end, length int64) bool {
	if e := d.extents[start]; e != nil && e.repeatedBytes >= max((end-start)/repeatedShare, 2*dfs.PageSizeBytes) {
		return true
	}
	faulted := d.faultedBytes > length/faultedShare && (d.isScattered() || length <= smallMappedBytes)
	return faulted || d.fetchedWhole
}

func (d *fileDemand) isScattered() bool {
	return d.faultedBytes >= minFaultedBytes && d.jumps >= minJumps
}

// isReadAllOver reports whether a program takes the file for memory. Each fault would then cost it
// a round trip, in which the link could bring a whole extent.
func (d *fileDemand) isReadAllOver(ref *blockstore.Ref) bool {
	return d.isScattered() && int64(len(d.faulted))*allOverShare*min(extentBytes, ref.BlockSize) >= ref.Length
}

// fetchWhole queues the fetches of all extents, as far as there is room. The caller must hold mu.
func (r *reader) fetchWhole(d *fileDemand) {
	d.fetchedWhole = true
	for at := int64(0); at < r.ref.Length && r.f.guesses[r.ref.Mount] < maxGuesses/2; _, at = r.extentSpan(at) {
		r.fetchAhead(d, at)
	}
}

// fetchAhead queues the fetches of the extent at an offset, unless they are queued already. It
// begins there and wraps around, because reads tend to go forward. The caller must hold mu.
func (r *reader) fetchAhead(d *fileDemand, offset int64) {
	start, end := r.extentSpan(offset)
	e := d.extent(start)
	if e.pass != nil && e.pass.runs > 0 {
		return
	}

	step := int64(aheadRangeBytes)
	if r.ref.Length <= smallMappedBytes {
		step = dfs.PageSizeBytes
	}

	own := offset - (offset-start)%step
	e.pass = r.f.newPass(r.f.ctx, Range{File: r.q.File, Purpose: Guess}, r.ref) // A reader meets an error itself.
	e.pass.submit(own, end, step)
	e.pass.submit(start, own, step)
	if e.pass.runs > 0 {
		probeFetchedAhead.Reached(r.f.h)
		d.aheadBytes += end - start
	}
}
