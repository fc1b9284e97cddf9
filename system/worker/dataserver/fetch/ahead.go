package fetch

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// sequence is what is remembered of the last read of a file.
// It is kept by file, not by reader: a file that several read in order at a time looks random, and is then fetched by
// runs.
type sequence struct{ next, window int64 }

// window is how many bytes behind end are worth fetching ahead: what the request says, or twice as much each time that
// reads follow each other.
func (f *Fetcher) window(q *Request, ref *blockstore.Ref, end int64) int64 {
	if q.ReadType == dfs.ReadNoCache || q.CachedOnly || !ref.Persisted || end >= ref.Length {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	last := f.streams[ref.File]
	window := int64(0)
	if q.Offset == last.next && q.Offset > 0 {
		window = min(max(2*last.window, dfs.PageSizeBytes), f.c.MaxWindow)
	}
	if len(f.streams) >= maxRemembered {
		clear(f.streams)
	}
	f.streams[ref.File] = sequence{end, window}
	return min(max(window, q.Prefetch), f.c.MaxWindow)
}

// prefetch fetches what is missing of [from, to) for nobody yet. It does not wait, and does nothing when enough of it
// is under way, or when the store has had no room lately: what is fetched ahead and not kept is fetched twice.
// A prefetch holds a place among MaxPrefetches until it has ended; pages are claimed a run at a time, so a long window
// takes several.
// Nobody waits for its pages, and so it takes no memory of the readers' (memory.go): at most MaxPrefetches runs hold one page
// each. A reader that comes for one of them boards its flight as any other.
func (f *Fetcher) prefetch(m *proto.FileRef, ref *blockstore.Ref, from, to int64) {
	if f.h.Now().UnixNano()-f.refused.Load() < int64(prefetchPause) {
		return
	}
	for from < to && f.ahead.TryAcquire(1) {
		run, next := f.claim(ref, from, to, f.c.MaxRunBytes)
		from = next
		if len(run) == 0 {
			f.ahead.Release(1)
			continue
		}
		f.Counters.PrefetchedPages.Add(int64(len(run)))
		f.start("prefetch", m, ref, run, func() { f.ahead.Release(1) })
	}
}

// claim makes flights for the first run of pages in [from, to) that are neither held nor in flight, of at most most bytes. next is
// where to look for more.
//
// It stops at the first page that is there or under way, and not behind it: one ranged read would fetch that page again,
// and two would be two requests to the under store.
func (f *Fetcher) claim(ref *blockstore.Ref, from, to, most int64) (run []*flight, next int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	bytes := int64(0)
	for at := from; at < to; {
		start, end := ref.PageSpan(at)
		key := pageKey{ref.File, start}
		if f.flights[key] != nil || f.c.Store.Has(ref, start) {
			if len(run) > 0 {
				return run, at
			}
			at = end
			continue
		}
		if bytes += max(end-start, minFlightBytes); bytes > most && len(run) > 0 {
			return run, at
		}
		run = append(run, f.newFlight(key, end))
		at = end
	}
	return run, to
}

// Used notes that so many cached bytes of the block at offset were read. The block moves up if the reader asks for that, or if it has become
// hot. Reads that are to leave the cache alone, such as those that persist a file, count for nothing.
func (f *Fetcher) Used(ref *blockstore.Ref, readType dfs.ReadType, offset, bytes int64) {
	asked := readType == dfs.ReadCachePromote && f.c.Store.TierOf(ref, offset) > 0
	if asked || readType == dfs.ReadCache && f.c.Store.Warm(ref, offset, bytes) {
		f.promote(*ref, offset)
	}
}

// promote moves the block at offset up, beside the read. At most a few at a time: what finds no place is promoted by a
// later read.
// The reader that asked has its bytes already. A promotion that is not made costs the next reader a slower disk and nothing else.
func (f *Fetcher) promote(ref blockstore.Ref, offset int64) {
	if !f.moves.TryAcquire(1) {
		return
	}
	err := f.tasks.Go(f.ctx, "promote", func() error {
		defer f.moves.Release(1)
		f.c.Store.Promote(&ref, offset)
		return nil
	})
	if err != nil {
		f.moves.Release(1)
	}
}
