package fetch

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// readaheadState is the end offset and readahead window of the last read of a file. It is kept per
// file rather than per reader, so several concurrent sequential readers look like random access.
type readaheadState struct{ next, window int64 }

// readaheadWindow returns how many bytes after end to read ahead. The window doubles with each
// sequential read, is at least the request's hint, and is at most MaxWindow.
func (f *Fetcher) readaheadWindow(q *Request, ref *blockstore.Ref, end int64) int64 {
	if q.ReadType == dfs.ReadNoCache || q.CachedOnly || !ref.Persisted || end >= ref.Length {
		return 0
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	last := f.readaheadStates[ref.File]
	window := int64(0)
	if q.Offset == last.next && q.Offset > 0 {
		window = min(max(2*last.window, dfs.PageSizeBytes), f.c.MaxWindow)
	}
	if len(f.readaheadStates) >= maxReadaheadStates {
		clear(f.readaheadStates)
	}
	f.readaheadStates[ref.File] = readaheadState{end, window}
	return min(max(window, q.Readahead), f.c.MaxWindow)
}

// readahead starts fetching the missing pages of [from, to) without blocking. It stops when
// MaxReadaheads ranged reads are in progress. It does nothing if the store was recently full,
// because the pages would be discarded and fetched again.
//
// Readahead does not count against Config.MaxBytes, since each ranged read buffers only one page at
// a time. A reader that needs one of the pages joins the fetch in flight.
func (f *Fetcher) readahead(m *proto.FileRef, ref *blockstore.Ref, from, to int64) {
	if f.h.Now().UnixNano()-f.lastFillFailure.Load() < int64(readaheadPause) {
		return
	}
	for from < to && f.readaheadSlots.TryAcquire(1) {
		run, next := f.registerRun(ref, from, to, f.c.MaxRunBytes)
		from = next
		if len(run) == 0 {
			f.readaheadSlots.Release(1)
			continue
		}
		f.Counters.ReadaheadPages.Add(int64(len(run)))
		f.start("prefetch", m, ref, run, func() { f.readaheadSlots.Release(1) })
	}
}

// registerRun registers fetches for the first contiguous run of pages in [from, to) that are
// neither cached nor in flight, up to limit bytes. It returns the run, which the caller must start,
// and the offset at which to continue.
func (f *Fetcher) registerRun(ref *blockstore.Ref, from, to, limit int64) (run []*pageFetch, next int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	bytes := int64(0)
	for at := from; at < to; {
		start, end := ref.PageSpan(at)
		key := pageKey{ref.File, start}
		if f.inFlight[key] != nil || f.c.Store.Has(ref, start) {
			if len(run) > 0 {
				return run, at
			}
			at = end
			continue
		}
		if bytes += max(end-start, minFetchBytes); bytes > limit && len(run) > 0 {
			return run, at
		}
		run = append(run, f.newPageFetch(key, end))
		at = end
	}
	return run, to
}

// RecordHit records a read of cached bytes at offset. It promotes the block if the read type
// requests that or the block has become hot. NO_CACHE reads are ignored.
func (f *Fetcher) RecordHit(ref *blockstore.Ref, readType dfs.ReadType, offset, bytes int64) {
	asked := readType == dfs.ReadCachePromote && f.c.Store.TierOf(ref, offset) > 0
	if asked || readType == dfs.ReadCache && f.c.Store.RecordRead(ref, offset, bytes) {
		f.promote(*ref, offset)
	}
}

// promote promotes the block at offset in the background. If too many promotions are running it
// does nothing, and a later read tries again.
func (f *Fetcher) promote(ref blockstore.Ref, offset int64) {
	if !f.promotionSlots.TryAcquire(1) {
		return
	}
	err := f.group.Go(f.ctx, "promote", func() error {
		defer f.promotionSlots.Release(1)
		f.c.Store.Promote(&ref, offset)
		return nil
	})
	if err != nil {
		f.promotionSlots.Release(1)
	}
}
