package fetch

import (
	"context"
	"errors"
	"hash/crc32"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
)

var (
	probeShared   = host.NewProbe("two readers share one fetch")
	probeBypassed = host.NewProbe("a read bypasses a stalled tier")
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// reader serves one read request in one goroutine. It never waits for buffer memory while it
// already holds some, so readers cannot deadlock.
type reader struct {
	f         *Fetcher
	ctx       context.Context
	q         *Request
	ref       *blockstore.Ref
	next, end int64
	consume   func(Piece) error
	ancestors []string // in the broadcast tree; see setAncestors

	// fetches are the page fetches that the reader is waiting for. They cover contiguous pages,
	// starting at offset next.
	fetches []*pageFetch
	joined  int64 // end offset of the last page in fetches
	held    int64 // bytes acquired from Fetcher.memory
	bypass  bool  // the next page is cached but unreadable

	// consumingSince is when the current call of consume began. It is zero outside such a call, or
	// if the reader holds no memory. It is guarded by the fetcher's mu. While it is set, mu also
	// guards fetches and held, which reclaim may clear.
	consumingSince time.Time
}

// setAncestors makes the reader fetch its misses from a broadcast tree, as extra copies, unless the
// list is empty.
func (r *reader) setAncestors(ancestors []string) {
	r.ancestors = ancestors
	r.ref.Extra = len(ancestors) > 0
}

// actsAsRoot reports whether the caller relies on this worker to keep the data. An extra copy is
// then no longer extra, as after the failure of the former root.
func (r *reader) actsAsRoot() bool {
	return r.q.Role != AsRelay && len(r.ancestors) == 0 && !r.q.CachedOnly && r.q.ReadType != dfs.ReadNoCache
}

// run serves the range page by page. It checks the context for each page, because cache hits never
// block and would otherwise continue after the client has disconnected.
func (r *reader) run() error {
	for r.next < r.end {
		if err := r.ctx.Err(); err != nil {
			return dfs.Wrap(err, "read", r.q.File.UfsPath)
		}

		if len(r.fetches) == 0 {
			hit, err := r.fromStore()
			if err != nil {
				return err
			}
			if hit {
				continue
			}
			if err := r.miss(); err != nil {
				return err
			}
			continue
		}

		if err := r.fromFetch(); err != nil {
			return err
		}
	}
	return nil
}

// fromStore serves the next piece from the block store. If a persisted page cannot be read, it
// counts as a miss and is fetched again.
func (r *reader) fromStore() (hit bool, err error) {
	if r.q.BeforeLookup != nil {
		if err := r.q.BeforeLookup(r.next); err != nil {
			return false, err
		}
	}

	start, pageEnd := r.ref.PageSpan(r.next)
	end := min(pageEnd, r.end)
	buffer := rpc.NewPageBuffer(int(end - r.next))
	defer buffer.Free()

	crc, hit, err := r.f.c.Store.Read(r.ctx, r.ref, r.next, buffer.Bytes())
	if err != nil && r.ref.Persisted && !r.q.CachedOnly && r.ctx.Err() == nil {
		r.f.c.Logger.Warn("cannot read a cached page; fetching it from the under store", "file",
			r.q.File.UfsPath, "error", err)
		r.bypass = true
		return false, nil
	}

	if err != nil || !hit {
		return false, err
	}

	if r.actsAsRoot() {
		r.f.adopt(r.ref.BlockAt(start))
	}

	r.f.RecordHit(r.ref, r.q.ReadType, start, end-r.next)
	r.f.Counters.BytesCached.Add(end - r.next)
	return true, r.deliver(Piece{Offset: r.next, Data: buffer.Bytes(), Buffer: buffer, CRC32C: crc, Cached: true})
}

// deliver passes a piece to r.consume, which may block indefinitely. If it blocks for long,
// Fetcher.reclaim may clear r.fetches and r.held before deliver returns.
func (r *reader) deliver(p Piece) error {
	r.next = p.Offset + int64(len(p.Data))
	if r.held == 0 {
		return r.consume(p)
	}
	r.f.beginConsume(r)
	err := r.consume(p)
	r.f.endConsume(r)
	return err
}

// deliverFetched delivers the next bytes after a miss. buffer backs data.
func (r *reader) deliverFetched(data []byte, buffer *rpc.PageBuffer, cachedByPeer bool) error {
	return r.deliver(Piece{
		Offset: r.next, Data: data, Buffer: buffer, CRC32C: crc32.Checksum(data, castagnoli),
		CachedByPeer: cachedByPeer,
	})
}

// miss starts fetching the next pages. If the request is CachedOnly or the
// file is unpersisted, it returns NotFound instead, which makes the client try another worker.
func (r *reader) miss() error {
	switch {
	case r.q.CachedOnly:
		return dfs.Errorf(dfs.NotFound, "read", r.q.File.UfsPath, "bytes at %d are not cached on this worker", r.next)
	case !r.ref.Persisted:
		return dfs.Errorf(dfs.NotFound, "read", r.q.File.UfsPath,
			"bytes at %d are not on this worker and the under store does not have "+
				"them yet: read from a worker that has the block", r.next)
	}

	if r.next == 0 {
		r.f.startOver(r.ref.File)
	}
	if r.q.Role != AsRoot {
		return r.missInBroadcast()
	}

	if hit, err := r.fromFragment(); hit || err != nil {
		return err
	}
	if r.f.c.Store.Stalled() != nil { // Fetches that are stuck on the disk may hold all slots.
		probeBypassed.Reached(r.f.h)
		return r.readUncached(r.end)
	}
	if r.q.ReadType == dfs.ReadNoCache {
		return r.readUncached(r.nextCached())
	}
	if wholePage := r.noteMiss(); wholePage {
		return r.fetchPages()
	}
	if fetched, err := r.fetchFragments(); fetched || err != nil {
		return err
	}
	return r.fetchPages()
}

// missInBroadcast is miss for a relay or a peer. It always caches whole pages, because other
// workers are about to ask for them.
func (r *reader) missInBroadcast() error {
	if err := r.f.c.Store.Stalled(); err != nil {
		return dfs.Wrap(err, "read", r.q.File.UfsPath)
	}

	if r.q.Role == AsRelay {
		ancestors, err := r.f.c.Peers.Ancestors(r.ctx, r.ref, r.next)
		if err != nil {
			return err
		}
		r.setAncestors(ancestors)
	}
	return r.fetchPages()
}

// fetchPages makes the reader wait for the next pages.
func (r *reader) fetchPages() error {
	want := min(r.end-r.next+dfs.PageSizeBytes, r.f.c.MaxRunBytes)
	if err := r.f.acquire(r, want); err != nil {
		return dfs.Wrap(err, "read", r.q.File.UfsPath)
	}

	start, end := r.ref.PageSpan(r.next)
	if r.held == 0 { // Any stream may hold one page.
		want = end - start
	}

	r.join(start, want)
	if len(r.fetches) == 0 { // The page was cached in the meantime.
		r.f.release(r)
	}
	return nil
}

// join makes the reader wait for the pages starting at offset at, sharing fetches in flight and
// registering new ones where needed. It stops after limit bytes or at the first cached page. The
// lookups and registrations happen in one critical section. New fetches are started afterwards,
// because starting them may block.
func (r *reader) join(at, limit int64) {
	var runs [][]*pageFetch // new fetches, in contiguous runs
	extendRun := false      // whether the last run can be extended

	r.f.mu.Lock()
	for at < r.end && limit > 0 {
		start, end := r.ref.PageSpan(at)
		key := pageKey{r.ref.File, start}
		pf := r.f.inFlight[key]
		switch {
		case pf != nil && r.mayWaitFor(pf):
			probeShared.Reached(r.f.h)
			r.f.Counters.SharedPages.Add(1)
			extendRun = false
		case !r.bypass && r.f.c.Store.Has(r.ref, start):
			limit = 0
			continue
		default:
			pf = r.f.newPageFetch(key, end)
			pf.depth = len(r.ancestors)
			if !extendRun {
				runs = append(runs, nil)
			}
			runs[len(runs)-1] = append(runs[len(runs)-1], pf)
			extendRun, r.bypass = true, false
		}

		pf.addWaiter()
		pf.wantedBytes += min(end, r.end) - max(start, r.next)
		r.fetches = append(r.fetches, pf)
		limit -= max(end-start, minFetchBytes)
		at, r.joined = end, end
	}
	r.f.mu.Unlock()

	for _, run := range runs {
		r.f.start(r.ctx, r.q.File, r.ref, run, origin{ancestors: r.ancestors})
	}
}

// mayWaitFor reports whether the reader may share a fetch. A peer may not if the fetch is deeper in
// a tree than the peer assumes, because it could be waiting for that peer. The caller must hold mu.
func (r *reader) mayWaitFor(pf *pageFetch) bool {
	return r.q.Role != ForPeer || pf.done || pf.depth <= len(r.ancestors)
}

// fromFetch serves the next piece from the first fetch in r.fetches. It releases the reader's
// memory as soon as no fetches remain. Otherwise it requests more pages once half of MaxRunBytes or
// less is outstanding.
func (r *reader) fromFetch() error {
	pf := r.fetches[0]
	buffer, err := r.f.wait(r.ctx, pf)
	r.fetches = r.fetches[1:]
	if errors.Is(err, errTierStalled) {
		r.close() // The next miss bypasses the cache.
		return nil
	}
	if err != nil && pf.ready.IsSet() && !sameSource(pf.source, r.q.File) {
		r.close() // Another reader's object is gone, but this one's may exist.
		return r.readUncached(min(pf.end, r.end))
	}
	if err != nil {
		return dfs.Wrap(err, "read", r.q.File.UfsPath)
	}
	defer buffer.Free()

	end := min(pf.end, r.end)
	data := buffer.Bytes()[r.next-pf.key.start : end-pf.key.start]
	err = r.deliverFetched(data, buffer, pf.cachedByPeer)
	if err == nil && len(r.fetches) == 0 {
		r.f.release(r)
	}
	if err == nil && r.held > 0 && int64(len(r.fetches))*2*dfs.PageSizeBytes <= r.f.c.MaxRunBytes {
		r.joinMore()
	}
	return err
}

// joinMore requests further pages of a long read, so that fetching stays ahead of the client. It
// uses only the memory that the reader already holds.
func (r *reader) joinMore() {
	limit := r.held - int64(len(r.fetches))*dfs.PageSizeBytes
	if limit >= dfs.PageSizeBytes && r.joined < r.end && !r.f.c.Store.Has(r.ref, r.joined) {
		r.join(r.joined, limit)
	}
}

// nextCached returns the offset of the first cached page after the current one, or r.end.
func (r *reader) nextCached() int64 {
	for at := r.next; at < r.end; {
		_, at = r.ref.PageSpan(at)
		if at < r.end && r.f.c.Store.Has(r.ref, at) {
			return at
		}
	}
	return r.end
}

// readUncached serves a read from holders or the store, up to the offset end. The read is not
// shared with other readers and buffers only one page.
func (r *reader) readUncached(end int64) error {
	if err := r.forwardFromHolders(end); err != nil || r.next == end {
		return err
	}

	body, err := r.f.open(r.ctx, r.q.File, r.next, end-r.next)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()

	for r.next < end {
		_, pageEnd := r.ref.PageSpan(r.next)
		buffer := rpc.NewPageBuffer(int(min(pageEnd, end) - r.next))
		err := r.f.readFull(body, buffer.Bytes(), r.q.File, r.next)
		if err == nil {
			r.f.Counters.BytesFetched.Add(int64(len(buffer.Bytes())))
			err = r.deliverUncached(buffer)
		}

		buffer.Free()
		if err != nil {
			return err
		}
	}
	return nil
}

// deliverUncached serves bytes from the store that will not be cached.
func (r *reader) deliverUncached(buffer *rpc.PageBuffer) error {
	done, err := r.f.checkHash(r.ctx, r.q.File, r.ref, r.next, buffer.Bytes())
	if err != nil {
		return err
	}

	done()
	return r.deliverFetched(buffer.Bytes(), buffer, false)
}

// close stops waiting for the remaining fetches and releases the reader's memory. The fetches
// continue and fill the cache.
func (r *reader) close() {
	for _, pf := range r.fetches {
		r.f.removeWaiter(pf)
	}
	r.fetches = nil
	r.f.release(r)
}
