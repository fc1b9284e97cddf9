package fetch

import (
	"cmp"
	"context"
	"hash/crc32"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/tracing"
	"github.com/forebay/forebay/system/worker/internal/peers"
)

// The block store caches whole pages, but a page is far more than a random read needs: a column of
// a Parquet file may have a few kilobytes in each. So a short read fetches only its own bytes, and
// they stay in memory as fragments, where later reads find them. Fragments that cover a page are
// cached as that page, without another request.

const (
	// minFragmentedFileBytes is the size up to which a file is always fetched in pages.
	minFragmentedFileBytes = 4 << 20
	// maxPartialReadBytes is the length above which a read is always fetched in pages. They are
	// then at most twice as long.
	maxPartialReadBytes = 2 * dfs.PageSizeBytes

	// minFragmentBytes is the least that a fragment counts toward the memory limit.
	minFragmentBytes = 4 << 10
	// maxHistoryEntries is the number of pages, and of files, whose history is kept.
	maxHistoryEntries = 1 << 15
)

var (
	buggifySmallFragments = host.NewBuggify("a small file is fetched in fragments")
	probeFragmentHit      = host.NewProbe("a read is served from a fragment")
)

// fragment is a part of one page. Its fields are guarded by the fetcher's mu.
type fragment struct {
	start, end int64
	ready      host.Event // set when the fetch has ended
	data       []byte     // never modified; nil before the fetch has succeeded, and after eviction
	crc32c     uint32
	err        error // why the fetch failed
}

// partialPage is the history of a page of which fragments were fetched.
type partialPage struct {
	fingerprint string      // of the object that the fragments came from
	fragments   []*fragment // in order of start, including evicted ones
	visits      int         // see visitTime
	visitStart  time.Time
}

// fragmentCache holds a fetcher's fragments and their history. It is guarded by the fetcher's mu.
type fragmentCache struct {
	limit, bytes int64
	queue        []*fragment // the oldest is first, and is evicted when bytes exceeds limit

	pages flow.RecentMap[pageKey, *partialPage]
}

// keep stores a fragment's data, and evicts the oldest fragments that exceed the limit.
func (c *fragmentCache) keep(g *fragment, data []byte, crc32c uint32) {
	g.data, g.crc32c = data, crc32c
	c.queue = append(c.queue, g)
	c.bytes += max(g.end-g.start, minFragmentBytes)

	for c.bytes > c.limit {
		oldest := c.queue[0]
		c.queue = c.queue[1:]
		c.bytes -= max(oldest.end-oldest.start, minFragmentBytes)
		oldest.data = nil
	}
}

// partialPageAt returns the history of the page at offset, or nil. The caller must hold mu.
func (r *reader) partialPageAt(offset int64) *partialPage {
	start, _ := r.ref.PageSpan(offset)
	p := r.f.fragments.pages.Get(pageKey{r.ref.File, start})
	if p == nil || p.fingerprint != r.q.File.Fingerprint {
		return nil
	}
	return p
}

// fromFragment serves the next piece from a fragment, and reports whether it did. It waits for a
// fragment that is being fetched.
func (r *reader) fromFragment() (hit bool, err error) {
	var found *fragment
	r.f.mu.Lock()
	if p := r.partialPageAt(r.next); p != nil {
		for _, g := range p.fragments {
			available := g.data != nil || !g.ready.IsSet()
			if available && g.start <= r.next && r.next < g.end && (found == nil || g.end > found.end) {
				found = g
			}
		}
	}
	r.f.mu.Unlock()

	if found == nil {
		return false, nil
	}

	probeFragmentHit.Reached(r.f.h)
	return r.deliverFragment(found, found.ready.IsSet())
}

// deliverFragment waits for a fragment that contains r.next, and delivers a piece of it. It returns
// false if the fragment has been evicted or fails its checksum.
func (r *reader) deliverFragment(g *fragment, cached bool) (delivered bool, err error) {
	if err := g.ready.Wait(r.ctx); err != nil {
		return false, dfs.Wrap(err, "read", r.q.File.UfsPath)
	}

	data, err := r.f.verified(g)
	if data == nil {
		return false, dfs.Wrap(err, "read", r.q.File.UfsPath)
	}

	data = data[r.next-g.start : min(g.end, r.end)-g.start]
	buffer := rpc.NewPageBuffer(len(data))
	defer buffer.Free()
	copy(buffer.Bytes(), data)

	if cached {
		r.f.Counters.BytesCached.Add(int64(len(data)))
	}
	return true, r.deliver(Piece{
		Offset: r.next, Data: buffer.Bytes(), Buffer: buffer, CRC32C: crc32.Checksum(data, castagnoli), Cached: cached,
	})
}

// verified returns a fragment's data, or nil and the error of its fetch, if any. It evicts data
// that fails its checksum.
func (f *Fetcher) verified(g *fragment) ([]byte, error) {
	f.mu.Lock()
	data := g.data
	sum := g.crc32c
	err := g.err
	f.mu.Unlock()

	if data == nil || crc32.Checksum(data, castagnoli) == sum {
		return data, err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	g.data = nil
	return nil, nil
}

// fetchFragments fetches the next bytes of a short read with one request, and delivers them. It
// returns false if the caller should fetch whole pages instead.
func (r *reader) fetchFragments() (fetched bool, err error) {
	if !r.wantsFragments() {
		return false, nil
	}

	run, raced := r.registerFragments()
	if len(run) == 0 {
		return raced, nil
	}

	// As with pages, the fetch outlives a canceled reader, because others may wait for it.
	f := r.f
	own := &reader{f: f, q: r.q, ref: r.ref}
	traced := tracing.Continue(f.ctx, r.ctx)
	err = f.group.Go(f.ctx, "fetch-fragments", func() error {
		own.fetchRun(traced, run)
		return nil
	})
	if err != nil {
		own.failFragments(run, err)
	}

	for _, g := range run {
		if delivered, err := r.deliverFragment(g, false); !delivered || err != nil {
			return true, err
		}
	}
	return true, nil
}

// wantsPartOfPage reports whether the read is short, and its pages would be much longer.
func (r *reader) wantsPartOfPage() bool {
	first, _ := r.ref.PageSpan(r.q.Offset)
	_, last := r.ref.PageSpan(r.end - 1)
	length := r.end - r.q.Offset
	return length <= maxPartialReadBytes && last-first > length+length/4
}

// wantsFragments reports whether the read and its file are suited to fragments.
func (r *reader) wantsFragments() bool {
	return r.wantsPartOfPage() && !r.ref.Pinned && !r.bypass &&
		(r.ref.Length > minFragmentedFileBytes || buggifySmallFragments.Taken(r.f.h))
}

// registerFragments registers a contiguous run of fragments from r.next, one for each page. It
// stops at a page that is cached, is in flight, or has missed before. The result raced reports that
// another reader has just registered the first bytes.
func (r *reader) registerFragments() (run []*fragment, raced bool) {
	f, c := r.f, &r.f.fragments
	f.mu.Lock()
	defer f.mu.Unlock()

	for at := r.next; at < r.end; {
		start, end := r.ref.PageSpan(at)
		key := pageKey{r.ref.File, start}
		p := cmp.Or(r.partialPageAt(at), &partialPage{fingerprint: r.q.File.Fingerprint})
		if slices.ContainsFunc(p.fragments, func(g *fragment) bool {
			return g.start <= at && at < g.end && (g.data != nil || !g.ready.IsSet())
		}) {
			return run, true
		}

		if f.inFlight[key] != nil || f.c.Store.Has(r.ref, start) || (len(run) > 0 && len(p.fragments) > 0) {
			break
		}

		g := &fragment{start: at, end: min(end, r.end), ready: f.h.NewEvent()}
		if now := f.h.Now(); p.visits == 0 || now.Sub(p.visitStart) >= visitTime {
			p.visits++
			p.visitStart = now
		}

		p.fragments = append(p.fragments, g)
		slices.SortStableFunc(p.fragments, func(a, b *fragment) int { return cmp.Compare(a.start, b.start) })
		c.pages.Put(key, p)
		run = append(run, g)
		at = g.end
	}
	return run, false
}

// fetchRun reads a run of fragments from the block's holders or the under store.
func (r *reader) fetchRun(ctx context.Context, run []*fragment) {
	f := r.f
	t := &peers.Transfer{File: r.q.File, Ref: r.ref, Next: run[0].start, End: run[len(run)-1].end}
	t.Deliver = func(buffer *rpc.PageBuffer, _ bool) error {
		defer buffer.Free()
		r.publishFragment(ctx, run[0], slices.Clone(buffer.Bytes()))
		run = run[1:]
		return nil
	}

	if err := f.readFromHolders(ctx, t); err != nil {
		r.failFragments(run, err)
		return
	}
	if len(run) == 0 {
		return
	}

	stream, err := f.c.Scheduler(r.ref.Mount).Down.Begin(f.ctx)
	if err != nil {
		r.failFragments(run, err)
		return
	}
	defer stream.End()

	ctx, cancel := f.h.WithTimeout(ctx, f.c.Timeout)
	defer cancel()

	body, err := f.open(ctx, r.q.File, run[0].start, run[len(run)-1].end-run[0].start)
	if err != nil {
		r.failFragments(run, err)
		return
	}
	defer func() { _ = body.Close() }()

	for i, g := range run {
		data := make([]byte, g.end-g.start)
		if err := f.readFull(body, data, r.q.File, g.start); err != nil {
			r.failFragments(run[i:], err)
			return
		}
		stream.Moved(len(data))
		f.Counters.BytesFetched.Add(int64(len(data)))
		r.publishFragment(ctx, g, data)
	}
}

// publishFragment passes a fragment to its waiters, and caches its page if that is now complete.
// If the file is damaged, they get that error instead.
func (r *reader) publishFragment(ctx context.Context, g *fragment, data []byte) {
	f := r.f
	if err := f.knownDamage(r.q.File, r.ref); err != nil {
		r.failFragments([]*fragment{g}, err)
		return
	}

	sum := crc32.Checksum(data, castagnoli)
	f.mu.Lock()
	f.fragments.keep(g, data, sum)
	f.mu.Unlock()

	page := r.assemblePage(g.start)
	if page == nil {
		g.ready.Set()
		return
	}
	defer page.Free()

	start, _ := r.ref.PageSpan(g.start)
	cached, err := f.checkHash(ctx, r.q.File, r.ref, start, page.Bytes())
	if err != nil {
		r.failFragments([]*fragment{g}, err)
		return
	}
	defer cached()

	g.ready.Set()
	if f.c.Store.Fill(ctx, r.ref, start, page.Bytes()) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.fragments.pages.Delete(pageKey{r.ref.File, start})
	}
}

// failFragments ends the fetches of a run with an error, and removes them from the history.
func (r *reader) failFragments(run []*fragment, err error) {
	err = r.f.fetchError(err)
	for _, g := range run {
		r.f.mu.Lock()
		g.data, g.err = nil, err
		if p := r.partialPageAt(g.start); p != nil {
			p.fragments = slices.DeleteFunc(p.fragments, func(other *fragment) bool { return other == g })
		}
		r.f.mu.Unlock()
		g.ready.Set()
	}
}

// assemblePage returns the page at offset, which the caller must free, or nil unless its fragments
// cover it.
func (r *reader) assemblePage(offset int64) *rpc.PageBuffer {
	f := r.f
	start, end := r.ref.PageSpan(offset)

	var parts []*fragment
	covered := start

	f.mu.Lock()
	if p := r.partialPageAt(offset); p != nil {
		for _, g := range p.fragments {
			if g.data != nil && g.start <= covered && covered < g.end {
				parts = append(parts, g)
				covered = g.end
			}
		}
	}
	f.mu.Unlock()

	if covered != end {
		return nil
	}

	page := rpc.NewPageBuffer(int(end - start))
	for _, g := range parts {
		data, _ := f.verified(g)
		if data == nil {
			page.Free()
			return nil
		}
		copy(page.Bytes()[g.start-start:], data)
	}
	return page
}
