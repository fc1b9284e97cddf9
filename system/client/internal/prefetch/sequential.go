package prefetch

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

const (
	// sequentialBytes is the length from which a run counts as sequential. One page is enough for a
	// run from the start of a file.
	sequentialBytes = 4 << 20
	// slackBytes is how far a read may be from the end of a run to continue it. The kernel reorders
	// its readahead requests, and page faults skip a little.
	slackBytes = 2 << 20
	// rangeBytes is the size of one request to the under store. Block sizes need not be multiples
	// of it.
	rangeBytes = 4 << 20
	// A run's window is windowGrowth times its length, so it grows with each round trip until the
	// reader no longer waits, or the window reaches its limit.
	windowGrowth   = 2
	minWindowBytes = 2 * rangeBytes

	maxRunsPerFile = 16
	maxFiles       = 1024 // at this number, all runs are forgotten
	maxReadaheads  = 128
)

// run is a sequence of nearly contiguous reads of a file. A file has several runs if several
// programs, or threads, read it.
type run struct {
	end       int64 // of the furthest read
	bytes     int64 // the total length of the reads
	fromStart bool
	requested int64 // the offset up to which readahead has been requested
	// cold is set by a cache miss, and cleared when readahead finds its range cached or fails.
	cold bool
}

// readSequential adds a read to its run, and extends the run's readahead. p.mu is held.
func (p *Prefetcher) readSequential(c Cluster, file *dfs.FileStatus, offset, length int64, cached bool) {
	runs := p.runs[file.File()]
	i := slices.IndexFunc(runs, func(r *run) bool { return offset <= r.end+slackBytes && offset >= r.end-slackBytes })
	if i < 0 && cached {
		return
	} else if i < 0 {
		if p.runs == nil || len(p.runs) >= maxFiles {
			p.runs = map[dfs.FileVersion][]*run{}
		}
		runs = append(runs[max(len(runs)+1-maxRunsPerFile, 0):], &run{end: offset, fromStart: offset == 0})
		p.runs[file.File()], i = runs, len(runs)-1
	}

	r := runs[i]
	if offset+length > r.end {
		r.end, r.bytes = offset+length, r.bytes+min(length, offset+length-r.end)
	}

	r.cold = r.cold || !cached
	if !r.cold || (r.bytes <= sequentialBytes && (!r.fromStart || r.bytes < dfs.PageSizeBytes)) {
		return
	}

	window := min(max(windowGrowth*r.bytes, minWindowBytes), p.maxWindowBytes)
	if capacity := c.CacheBytes(); capacity > 0 {
		window = min(window, capacity/4) // A larger window would evict itself.
	}

	r.requested = max(r.requested, r.end)
	for r.requested < min(r.end+window, file.Length) && p.readaheads < maxReadaheads {
		from, blockBytes := r.requested, max(file.BlockSize, 1)
		r.requested = min(from-from%rangeBytes+rangeBytes, from-from%blockBytes+blockBytes, file.Length)
		p.readAhead(c, file, r, from, r.requested-from)
	}
}

// readAhead prefetches a range in the background. p.mu is held.
func (p *Prefetcher) readAhead(c Cluster, file *dfs.FileStatus, r *run, offset, length int64) {
	p.readaheads++
	p.h.Go("readahead", func() {
		fetched, err := c.Prefetch(p.ctx, file, offset, length, pb.PrefetchReason_PREFETCH_READAHEAD)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.readaheads--
		// A range next to the reader proves nothing, because the reader itself may have fetched it.
		if err != nil || fetched > 0 || offset > r.end+minWindowBytes {
			r.cold = err == nil && fetched > 0
		}
	})
}
