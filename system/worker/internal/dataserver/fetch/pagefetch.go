package fetch

import (
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/tracing"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// pageKey identifies a page by file version and start offset.
type pageKey struct {
	file  dfs.FileVersion
	start int64
}

// pageFetch is an in-flight read of one page from a peer or the store. It is guarded by the
// fetcher's mu, and stays in Fetcher.inFlight until the page has been cached or caching has failed.
//
// Once the page has arrived, its buffer has one reference for the inFlight entry and one for each
// waiting reader. The complete method adds the references for readers that are already waiting, and
// addWaiter adds those for later readers. Both hold mu, so each reader gets exactly one reference.
type pageFetch struct {
	key          pageKey
	end          int64
	source       *proto.FileRef // may be read without mu once ready is set
	cachedByPeer bool           // likewise
	depth        int            // the number of ancestors that it may be fetched from
	ready        host.Event
	done         bool
	waiters      int
	wantedBytes  int64 // how much of the page readers have asked for
	buffer       *rpc.PageBuffer
	err          error
	unregistered host.Event // set on removal from inFlight; allocated on demand
}

// InFlight returns the number of pages being fetched or cached, for metrics and tests.
func (f *Fetcher) InFlight() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.inFlight)
}

// newPageFetch registers a fetch. The caller must hold mu, and must later start or fail the fetch.
func (f *Fetcher) newPageFetch(key pageKey, end int64) *pageFetch {
	pf := &pageFetch{key: key, end: end, ready: f.h.NewEvent()}
	f.inFlight[key] = pf
	return pf
}

// addWaiter registers a reader of the page. The caller must hold mu.
func (pf *pageFetch) addWaiter() {
	if pf.done {
		pf.buffer.Ref()
		return
	}
	pf.waiters++
}

// wait blocks until the page arrives and returns its buffer, which the caller must free. After an
// error there is no buffer, and the caller is no longer a waiter.
func (f *Fetcher) wait(ctx context.Context, pf *pageFetch) (*rpc.PageBuffer, error) {
	if err := f.await(ctx, pf.ready); err != nil {
		f.removeWaiter(pf)
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return pf.buffer, pf.err
}

// stallCheckInterval is how often a reader that waits for a fetch checks for a stalled tier.
const stallCheckInterval = time.Second

// errTierStalled means that a fetch may be stuck on a tier's disk.
var errTierStalled = errors.New("a tier is stalled")

// await waits for an event that a fetch sets. A fetch also writes to the tiers, so await gives up
// with errTierStalled while one of them is stalled.
func (f *Fetcher) await(ctx context.Context, e host.Event) error {
	for !e.IsSet() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if f.c.Store.Stalled() != nil {
			return errTierStalled
		}

		bounded, cancel := f.h.WithTimeout(ctx, stallCheckInterval)
		_ = e.Wait(bounded) // The loop examines the outcome.
		cancel()
	}
	return nil
}

// removeWaiter undoes addWaiter.
func (f *Fetcher) removeWaiter(pf *pageFetch) {
	f.mu.Lock()
	landed := pf.done
	if !landed {
		pf.waiters--
	}
	f.mu.Unlock()
	if landed {
		pf.buffer.Free()
	}
}

// complete delivers the page or an error to all waiters. A failed fetch is unregistered
// immediately, so that the next read retries.
func (f *Fetcher) complete(pf *pageFetch, buffer *rpc.PageBuffer, err error) {
	f.mu.Lock()
	pf.done = true
	pf.buffer = buffer
	pf.err = err
	var unregistered host.Event
	if err != nil {
		f.removeLocked(pf)
		unregistered = pf.unregistered
	} else {
		for range pf.waiters {
			buffer.Ref()
		}
	}
	f.mu.Unlock()

	pf.ready.Set()
	if unregistered != nil {
		unregistered.Set()
	}
}

// publish passes a page to its waiters and then caches it, so they do not wait for the disk.
// If the page shows that the file is damaged, its waiters get that error instead.
func (f *Fetcher) publish(
	ctx context.Context, m *proto.FileRef, ref *blockstore.Ref, pf *pageFetch, buffer *rpc.PageBuffer,
) {
	cached, err := f.checkHash(ctx, m, ref, pf.key.start, buffer.Bytes())
	if err != nil {
		buffer.Free()
		f.complete(pf, nil, f.fetchError(err))
		return
	}

	f.complete(pf, buffer, nil)
	f.c.Store.Fill(ctx, ref, pf.key.start, buffer.Bytes())
	cached()
	f.unregister(ref, pf)
}

// removeLocked removes a fetch from inFlight, unless another one has superseded it.
func (f *Fetcher) removeLocked(pf *pageFetch) {
	if f.inFlight[pf.key] == pf {
		delete(f.inFlight, pf.key)
	}
}

// unregister removes a successful fetch from inFlight after the attempt to cache its page. Waiters
// keep their references to the buffer.
func (f *Fetcher) unregister(ref *blockstore.Ref, pf *pageFetch) {
	f.mu.Lock()
	f.removeLocked(pf)
	if pf.wantedBytes > 0 {
		f.c.Store.MarkFetchRead(ref, pf.key.start)
		f.c.Store.AddReadVolume(ref, pf.key.start, min(pf.wantedBytes, pf.end-pf.key.start))
	}

	f.fragments.pages.Delete(pf.key)
	unregistered := pf.unregistered
	f.mu.Unlock()
	pf.buffer.Free()
	if unregistered != nil {
		unregistered.Set()
	}
}

// start fetches a run of contiguous pages for a reader, in a new goroutine. It uses the trace span of
// request but ignores its cancellation, so canceling one reader does not affect others that wait
// for the same pages.
func (f *Fetcher) start(request context.Context, m *proto.FileRef, ref *blockstore.Ref, run []*pageFetch, from origin) {
	own := *ref
	traced := tracing.Continue(f.ctx, request)
	err := f.group.Go(f.ctx, "fetch", func() error {
		f.fetchRun(traced, m, &own, run, from)
		return nil
	})
	if err != nil {
		f.failRun(run, stoppingError())
	}
}

// fetchRun fetches a run from peers, and what they lack from the under store. It completes every
// fetch of the run, with a page or an error.
func (f *Fetcher) fetchRun(ctx context.Context, m *proto.FileRef, ref *blockstore.Ref, run []*pageFetch, from origin) {
	for _, pf := range run {
		if from.only == "" { // Otherwise a failure says nothing about the object.
			pf.source = m
		}
	}

	run = f.fetchFromPeers(ctx, m, ref, run, from)
	if len(run) == 0 {
		return
	}

	stream := from.stream
	if stream == nil {
		var err error
		if stream, err = f.c.Scheduler(ref.Mount).Down.Begin(f.ctx); err != nil {
			f.failRun(run, stoppingError())
			return
		}
		defer stream.End()
	}

	ctx, cancel := f.h.WithTimeout(ctx, f.c.Timeout)
	defer cancel()
	f.fetch(ctx, m, ref, run, stream)
}

// stoppingError returns the error for reads on a closed fetcher. Unavailable makes clients try
// another worker.
func stoppingError() error {
	return dfs.Errorf(dfs.Unavailable, "fetch", "", "the worker is stopping: use another worker")
}

// failRun completes every page fetch in run with an error.
func (f *Fetcher) failRun(run []*pageFetch, err error) {
	err = f.fetchError(err)
	for _, pf := range run {
		f.complete(pf, nil, err)
	}
}

// fetchError returns what readers are told about a failed fetch. A timeout is reported as an
// outage of the under store, because it is unrelated to the readers' deadlines.
func (f *Fetcher) fetchError(err error) error {
	switch k := dfs.KindOf(err); {
	case f.ctx.Err() != nil: // The fetcher was closed.
		return stoppingError()
	case k == dfs.DeadlineExceeded || k == dfs.Canceled:
		return dfs.Errorf(dfs.StoreUnavailable, "fetch", "", "it did not respond within %v", f.c.Timeout)
	}
	return err
}
