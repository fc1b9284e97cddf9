package fetch

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// This file has the rule for random reads: a page that misses repeatedly is fetched whole, and a
// file whose pages do is fetched ahead, a block at each miss.
//
// A scan of one column also misses a page several times, but only ever further on, so such misses
// count for less. Reads that may be page faults count for more: their program expects memory.
const (
	// maxPageFragments is the number of misses that a page may have from a reader that moves on.
	maxPageFragments = 16

	// A file is in demand once 1/repeatedShare of it has missed repeatedly, or 1/faultedShare has
	// been asked for by possible page faults. Those must be at several places, unless the file has
	// at most smallMappedBytes.
	repeatedShare    = 8
	faultedShare     = 64
	smallMappedBytes = 16 << 20

	// A miss in such a file fetches the aligned aheadBytes around it, within its block, in ranges of
	// aheadRangeBytes. A small file has shorter ranges, since its reader is waiting for all of them.
	aheadBytes      = 64 << 20
	aheadRangeBytes = 4 << 20
)

var probeFetchedAhead = host.NewProbe("random reads cause a block to be fetched")

// fileDemand is the history of the misses in one file. It is guarded by the fetcher's mu.
type fileDemand struct {
	repeatedBytes int64 // of the pages that have missed repeatedly
	lastRepeated  int64 // the start of the last such page
	faultedBytes  int64
	lastFault     int64
	scattered     bool    // the faults were not all in one run
	queued        []int64 // the starts of the ranges that are being fetched ahead
}

// demand returns the history of the reader's file, which it creates if necessary. The caller must
// hold mu.
func (r *reader) demand() *fileDemand {
	d := r.f.demands.Get(r.ref.File)
	if d == nil {
		d = &fileDemand{}
	}
	r.f.demands.Put(r.ref.File, d)
	return d
}

// isHigh reports whether the whole of a file with the given length is likely to be read.
func (d *fileDemand) isHigh(length int64) bool {
	return d.repeatedBytes >= max(length/repeatedShare, 2*dfs.PageSizeBytes) ||
		(d.faultedBytes > length/faultedShare && (d.scattered || length <= smallMappedBytes))
}

// isRepeated reports whether a miss at r.next repeats those of its page, whose history may be nil.
// It also does so next to the last repeated page, as when tar skips from header to header.
func (r *reader) isRepeated(d *fileDemand, p *sparsePage) bool {
	start, _ := r.ref.PageSpan(r.next)
	if d.repeatedBytes > 0 && max(start-d.lastRepeated, d.lastRepeated-start) == dfs.PageSizeBytes {
		return true
	}
	return p != nil && len(p.fragments) > 0 && (r.q.MaybeMapped || len(p.fragments) >= maxPageFragments ||
		r.next < p.fragments[len(p.fragments)-1].end)
}

// noteMiss records a miss at r.next, and fetches ahead if the file is in demand. It reports whether
// the whole page is wanted.
func (r *reader) noteMiss() (wholePage bool) {
	if r.ref.Length <= dfs.PageSizeBytes {
		return true
	}

	start, end := r.ref.PageSpan(r.next)
	r.f.mu.Lock()
	d := r.demand()
	switch {
	case r.f.inFlight[pageKey{r.ref.File, start}] != nil:
	case r.q.MaybeMapped && start == 0: // Most programs begin here, and some read only a header.
		wholePage = true
	case r.isShort():
		wholePage = r.isRepeated(d, r.sparsePageAt(start))
		if wholePage {
			d.repeatedBytes += end - start
			d.lastRepeated = start
		}
		if r.q.MaybeMapped {
			d.noteFault(r.next, r.end-r.next)
		}
	}

	high := d.isHigh(r.ref.Length)
	r.f.mu.Unlock()

	// In a file that the cache cannot keep, each miss would displace other parts of it.
	if high && r.ref.Length <= r.f.c.Store.CapacityBytes()/2 {
		r.fetchAhead(d)
		return true
	}
	return wholePage
}

func (d *fileDemand) noteFault(offset, length int64) {
	jump := max(offset-d.lastFault, d.lastFault-offset)
	d.scattered = d.scattered || (d.faultedBytes > 0 && jump > maxShortReadBytes)
	d.faultedBytes += length
	d.lastFault = offset
}

// fetchAhead queues the fetches of what surrounds r.next, unless they are queued already. It starts
// at r.next and wraps around, because reads tend to go forward.
func (r *reader) fetchAhead(d *fileDemand) {
	f := r.f
	file := r.q.File
	ref := *r.ref
	block := r.next - r.next%ref.BlockSize
	first := r.next - (r.next-block)%aheadBytes
	end := min(first+aheadBytes, block+ref.BlockSize, ref.Length)

	f.mu.Lock()
	queued := slices.Contains(d.queued, first)
	if !queued {
		d.queued = append(d.queued, first)
	}
	f.mu.Unlock()

	if queued {
		return
	}

	step := int64(aheadRangeBytes)
	if ref.Length <= smallMappedBytes {
		step = dfs.PageSizeBytes
	}

	left := (end - first + step - 1) / step
	ended := func(ranges int64) {
		f.mu.Lock()
		defer f.mu.Unlock()
		left -= ranges
		if left == 0 {
			d.queued = slices.DeleteFunc(d.queued, func(at int64) bool { return at == first })
		}
	}

	var guesses []Guess
	for at := first; at < end; at += step {
		guesses = append(guesses, func() bool {
			defer ended(1)
			_, _ = f.speculate(f.ctx, file, &ref, at, min(step, end-at)) // A reader meets an error itself.
			return false                                                 // The latency says nothing about small files.
		})
	}

	probeFetchedAhead.Reached(f.h)
	own := (r.next - first) / step
	if f.Enqueue(ref.Mount, slices.Concat(guesses[own:], guesses[:own])) != nil {
		ended(int64(len(guesses)))
	}
}
