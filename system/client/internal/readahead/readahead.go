// Package readahead detects sequential reads. One Detector sees all reads of a client, whichever
// method, open file or interface they come from, and groups them into runs. For each read it
// decides how far to stream ahead from the worker. While a run misses the cache, it also has
// workers fetch the following ranges in parallel.
//
// Readahead is proportional to what a run has read, so a random reader causes little more to be
// fetched than it reads. The exception is a run from the start of a file, which usually goes on to
// the end. It grows only while the reader has to wait, and the link is not full.
//
// The package buffers no data, and ignores errors, which the read itself then reports. Package
// blockio calls it.
package readahead

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

const (
	// sequentialBytes is the length from which a run is prefetched, unless it is at the start of
	// the file.
	sequentialBytes = 4 << 20
	// The stream of a shorter run doubles up to smallWindowBytes, and then grows slowly to a page.
	smallWindowBytes = 256 << 10
	// kernelAheadBytes is how much of a run a kernel may have read ahead of its program. It does
	// not count toward the window of a run that follows a footer.
	kernelAheadBytes = 2 << 20
	// rangeBytes is the size of one prefetch request to the under store. Block sizes need not be
	// multiples of it.
	rangeBytes = 4 << 20
	// firstWindowBytes is how much is prefetched once the first page of a file has been read.
	firstWindowBytes = 2 * rangeBytes

	// longReadBytes is how much of a single read is prefetched before the reader has waited.
	longReadBytes = 128 << 20
	// SlackBytes is the furthest that a read may be from the end of a run to belong to it. The
	// kernel's readahead requests arrive out of order, and page faults skip a little.
	SlackBytes = 2 << 20

	// A run that begins with a read into a file's last footerBytes reads its footer. A kernel may
	// split that read.
	footerBytes = 256 << 10
	// A reader that has jumped more often reaches those bytes only by chance.
	maxJumpsBeforeFooter = 3

	maxRunsPerFile  = 64  // beyond this number, the least recently used run is forgotten
	generationFiles = 512 // a file is forgotten after one to two times as many others were read
	// At maxPrefetches for an under-store mount, runs wait to extend their windows. A worker takes
	// only a few times as many calls from one client. There is one for each prefetchShareBytes of memory.
	maxPrefetches      = 1024
	prefetchShareBytes = 1 << 20

	// A prefetch is late if it takes lateFactor times as long as the run's fastest, plus lateMargin,
	// or else maxDelay. It has then waited for a link that a larger window would not make faster.
	lateFactor           = 3
	lateMargin, maxDelay = time.Second, 30 * time.Second
)

// Cluster accesses the cluster on behalf of the reader.
type Cluster interface {
	// Prefetch makes a worker cache a range within one block, and returns the number of bytes that
	// were not cached yet. The range ends aheadBytes beyond the reader.
	Prefetch(ctx context.Context, file *dfs.FileStatus, offset, length, aheadBytes int64) (int64, error)
	// CacheBytes returns the capacity of the smallest worker, or 0 if that is unknown. It does not
	// block.
	CacheBytes() int64
}

// Detector holds the runs of one client. It is safe for concurrent use, and never blocks.
type Detector struct {
	h              host.Host
	ctx            context.Context
	maxWindowBytes int64

	mu         sync.Mutex // also guards all histories and runs
	files      flow.RecentMap[dfs.FileVersion, *history]
	prefetches map[dfs.MountID]int // ranges in flight
	fetching   int64               // the runs that have ranges in flight
}

// New returns a Detector that prefetches until ctx ends. maxWindowBytes limits the readahead of one
// run.
func New(ctx context.Context, h host.Host, maxWindowBytes int64) *Detector {
	d := &Detector{h: h, ctx: ctx, maxWindowBytes: maxWindowBytes, prefetches: map[dfs.MountID]int{}}
	d.files.Limit = 2 * generationFiles
	return d
}

// history holds the recent reads of one file.
type history struct {
	runs []*run // the most recently used is last
	// footerRead is set when a run begins with the file's last bytes. Readers of formats such as
	// Parquet and ZIP do that, and then read only parts of the file, which may include its start.
	footerRead bool
	jumps      int // the runs that began in the middle of the file
}

// run is a sequence of nearly contiguous reads. A file has several runs if several programs, or
// threads, read it.
type run struct {
	start, end int64 // the range that spans the reads
	bytes      int64 // how much of that range they requested
	delivered  int64 // the end of the furthest data that they have received
	fromStart  bool
	// afterFooter is set if the file's footer was read first. The run is then likely to be short.
	afterFooter bool

	prefetched int64 // the offset up to which prefetching has been requested
	// cold is set by a cache miss, and cleared when a prefetch finds its range cached or fails.
	cold bool

	windowBytes int64 // how far beyond firstWindowBytes it may be prefetched
	widenedAt   int64 // the value of delivered when the reader last waited
	inFlight    int
	fastest     time.Duration // of its prefetches
	late        bool          // its latest prefetch was
}

// length returns the bytes that the run has read, less those that it has skipped.
func (r *run) length() int64 {
	skipped := r.end - r.start - r.bytes
	return max(r.bytes-skipped, 0)
}

// Advice is the Detector's advice for one read.
type Advice struct {
	// StreamEnd is the offset up to which a new stream should request data. It is at least the end
	// of the read, and at most the end of the file.
	StreamEnd int64
	// AfterFooter reports that the file's footer has been read.
	AfterFooter bool

	d          *Detector
	file       *dfs.FileStatus
	run        *run  // nil if there is nothing to prefetch
	priorBytes int64 // the length of the run before this read
}

// Begin records a read of a nonempty range within a file. The caller then reports the data that
// arrives to Advice.Delivered.
func (d *Detector) Begin(file *dfs.FileStatus, offset, length int64) Advice {
	end := offset + length
	if length == file.Length && length <= dfs.PageSizeBytes {
		return Advice{StreamEnd: end} // Small files would push all others out of the history.
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	h := d.historyOf(file.File())
	r, late := h.match(offset, length)
	if r == nil {
		if offset > 0 && !late {
			h.noteJump(end > file.Length-footerBytes)
		}
		r = &run{
			start: offset, end: offset, delivered: offset, widenedAt: offset,
			fromStart: offset == 0 && !h.footerRead, afterFooter: h.footerRead,
		}
	}
	h.touch(r)

	priorBytes := r.length()
	r.bytes += max(end-max(offset, r.end), 0)
	r.end = max(r.end, end)

	streamEnd := min(r.streamEnd(offset, end, priorBytes), offset+d.maxWindowBytes, file.Length)
	return Advice{
		StreamEnd: max(streamEnd, end), AfterFooter: h.footerRead, d: d, file: file, run: r, priorBytes: priorBytes,
	}
}

// historyOf returns a file's history, which it creates if necessary. d.mu must be held.
func (d *Detector) historyOf(file dfs.FileVersion) *history {
	h := d.files.Get(file)
	if h == nil {
		h = &history{}
	}
	d.files.Put(file, h)
	return h
}

// match credits a read to the runs whose gaps it fills. It returns the longest run that the read
// continues, or nil, and reports whether it fills a gap in a long run.
//
// A read shortly before the end of a run has either arrived late, or is the first of another
// reader. So it fills a gap in that run, but does not continue it.
func (h *history) match(offset, length int64) (continued *run, late bool) {
	for _, r := range h.runs {
		slack := min(max(r.length(), length), SlackBytes)
		switch {
		case offset == r.delivered || (r.end <= offset && offset <= r.end+slack):
			if continued == nil || r.length() >= continued.length() {
				continued = r
			}
		case max(r.start, r.end-SlackBytes) <= offset && offset < r.end:
			r.bytes = min(r.bytes+length, r.end-r.start)
			late = late || r.fromStart || r.length() >= smallWindowBytes
		}
	}
	return continued, late
}

// noteJump records a run that begins after the start of the file. If that reads the footer, a short
// run from the start was only a look at the header.
func (h *history) noteJump(toEnd bool) {
	if !toEnd || h.jumps > maxJumpsBeforeFooter {
		h.jumps++
		return
	}

	h.footerRead = true
	for _, r := range h.runs {
		if r.length() < dfs.PageSizeBytes {
			r.fromStart = false
			r.afterFooter = true
		}
	}
}

// touch makes r the most recently used run.
func (h *history) touch(r *run) {
	if i := slices.Index(h.runs, r); i >= 0 {
		h.runs = slices.Delete(h.runs, i, i+1)
	} else if len(h.runs) == maxRunsPerFile {
		h.runs = slices.Delete(h.runs, 0, 1)
	}
	h.runs = append(h.runs, r)
}

// streamEnd returns how far to stream for the read [offset, end), before which the run's length was
// priorBytes.
func (r *run) streamEnd(offset, end, priorBytes int64) int64 {
	switch {
	case priorBytes == 0:
		return end
	case r.fromStart && end <= dfs.PageSizeBytes:
		return dfs.PageSizeBytes
	case !r.fromStart && priorBytes < sequentialBytes:
		return offset + min(max(priorBytes/2, min(priorBytes, smallWindowBytes)), dfs.PageSizeBytes)
	case r.afterFooter:
		return offset + priorBytes - kernelAheadBytes
	case r.cold:
		// End where a prefetched range ends. The under store then gets the same requests, whether
		// the stream or the prefetch reaches the worker first.
		return rangeEnd(max(offset+priorBytes, end))
	}
	return offset + priorBytes
}

// rangeEnd rounds an offset up to a multiple of rangeBytes.
func rangeEnd(offset int64) int64 { return (offset + rangeBytes - 1) / rangeBytes * rangeBytes }

// Delivered records that the read has received its data up to offset, and whether the last of it
// was cached. It extends the run's prefetching, unless c is nil.
func (a Advice) Delivered(c Cluster, offset int64, cached bool) {
	d, r := a.d, a.run
	if r == nil {
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	r.delivered = max(r.delivered, offset)
	r.cold = r.cold || !cached
	if c == nil || !r.cold {
		return
	}

	if !cached {
		r.widen()
	}

	// One long read is fetched in parallel, however short its run is.
	window := min(max(firstWindowBytes+r.windowBytes, min(r.end-r.delivered, longReadBytes)), d.maxWindowBytes)
	if share := c.CacheBytes() / 4; share > 0 { // Larger windows would evict each other.
		window = min(window, share, max(share/max(d.fetching, 1), firstWindowBytes))
	}

	most := int(min(maxPrefetches, host.MemoryBytes(d.h)/prefetchShareBytes))
	wanted := r.prefetchEnd(a.priorBytes)

	r.prefetched = max(r.prefetched, r.delivered)
	for r.prefetched < min(wanted, r.delivered+window, a.file.Length) && d.prefetches[a.file.MountID] < most {
		from := r.prefetched
		blockBytes := max(a.file.BlockSize, 1)
		r.prefetched = min(from-from%rangeBytes+rangeBytes, from-from%blockBytes+blockBytes, wanted, a.file.Length)
		a.prefetch(c, from, r.prefetched-from)
	}
}

// widen is called when the reader has waited. It triples the window in each round trip.
func (r *run) widen() {
	if !r.late {
		r.windowBytes += 2 * min(r.delivered-r.widenedAt, firstWindowBytes+r.windowBytes)
		r.windowBytes = min(r.windowBytes, 2*r.length())
	}
	r.widenedAt = r.delivered
}

// observe records how long a prefetch of a whole range has taken.
func (r *run) observe(took time.Duration) {
	if r.fastest == 0 || took < r.fastest {
		r.fastest = took
	}

	r.late = took > min(lateFactor*r.fastest+lateMargin, maxDelay)
	if r.late {
		r.windowBytes = max(r.windowBytes-rangeBytes/2, 0)
	}
}

// prefetchEnd returns the offset up to which the run is likely to be read.
func (r *run) prefetchEnd(priorBytes int64) int64 {
	switch {
	case r.fromStart && r.length() >= dfs.PageSizeBytes && r.delivered >= dfs.PageSizeBytes:
		return rangeEnd(max(r.delivered+max(2*min(r.delivered, r.length()), firstWindowBytes), r.end))
	case priorBytes >= sequentialBytes && r.afterFooter:
		return max((r.end+priorBytes-kernelAheadBytes)/rangeBytes*rangeBytes, r.end)
	case priorBytes >= sequentialBytes:
		return rangeEnd(r.end + 2*priorBytes)
	case r.end-r.delivered > rangeBytes:
		return r.end // One long read is fetched in parallel too.
	}
	return 0
}

// prefetch has a range cached in the background. d.mu must be held.
func (a Advice) prefetch(c Cluster, offset, length int64) {
	d := a.d
	r := a.run
	file := a.file
	aheadBytes := offset + length - r.delivered
	d.prefetches[file.MountID]++
	r.inFlight++
	if r.inFlight == 1 {
		d.fetching++
	}

	d.h.Go("readahead", func() {
		began := d.h.Now()
		fetched, err := c.Prefetch(d.ctx, file, offset, length, aheadBytes)

		d.mu.Lock()
		defer d.mu.Unlock()

		if fetched == rangeBytes {
			r.observe(d.h.Now().Sub(began))
		}

		r.inFlight--
		if r.inFlight == 0 {
			d.fetching--
			r.late = false // The next prefetch will tell.
		}

		d.prefetches[file.MountID]--
		if d.prefetches[file.MountID] == 0 {
			delete(d.prefetches, file.MountID)
		}

		// A range next to the reader proves nothing, because the reader itself may have fetched it.
		if err != nil || fetched > 0 || offset > r.delivered+firstWindowBytes {
			r.cold = err == nil && fetched > 0
		}
	})
}
