package fetch

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// pageKey identifies a page by file version and start offset.
type pageKey struct {
	file  dfs.FileVersion
	start int64
}

// pageFetch is an in-flight read of one page from the under store. It is guarded by the fetcher's
// mu.
//
// It stays in Fetcher.inFlight until the page has been cached, or caching has failed. Once it is
// done, its buffer has one reference for the map entry and one per waiter. complete takes the
// references of existing waiters and addWaiter those of later ones, both under mu, so each waiter
// gets exactly one.
type flight struct {
	key     pageKey
	end     int64
	landing host.Event
	landed  bool
	waiters int
	buffer  *rpc.PageBuffer
	err     error
	gone    host.Event // set on removal from inFlight; allocated on demand
}

// InFlight returns the number of pages being fetched or cached, for metrics and tests.
func (f *Fetcher) InFlight() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.flights)
}

// newPageFetch registers a fetch. The caller must hold mu, and must later start or fail the fetch.
func (f *Fetcher) newFlight(key pageKey, end int64) *flight {
	fl := &flight{key: key, end: end, landing: f.h.NewEvent()}
	f.flights[key] = fl
	return fl
}

// addWaiter registers a reader of the page. The caller must hold mu.
func (fl *flight) board() {
	if fl.landed {
		fl.buffer.Ref()
		return
	}
	fl.waiters++
}

// wait blocks until the page arrives and returns its buffer, which the caller must free. After an
// error there is no buffer, and the caller is no longer a waiter.
func (f *Fetcher) wait(ctx context.Context, fl *flight) (*rpc.PageBuffer, error) {
	if err := fl.landing.Wait(ctx); err != nil {
		f.leave(fl)
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return fl.buffer, fl.err
}

// removeWaiter undoes addWaiter.
func (f *Fetcher) leave(fl *flight) {
	f.mu.Lock()
	landed := fl.landed
	if !landed {
		fl.waiters--
	}
	f.mu.Unlock()
	if landed {
		fl.buffer.Free()
	}
}

// complete delivers the page or an error to all waiters. A failed fetch is unregistered
// immediately, so that the next read retries.
func (f *Fetcher) land(fl *flight, buffer *rpc.PageBuffer, err error) {
	f.mu.Lock()
	fl.landed, fl.buffer, fl.err = true, buffer, err
	var gone host.Event
	if err != nil {
		delete(f.flights, fl.key)
		gone = fl.gone
	} else {
		for range fl.waiters {
			buffer.Ref()
		}
	}
	f.mu.Unlock()
	fl.landing.Set()
	if gone != nil {
		gone.Set()
	}
}

// unregister removes a successful fetch from inFlight after the attempt to cache its page. Waiters
// keep their references to the buffer.
func (f *Fetcher) retire(fl *flight) {
	f.mu.Lock()
	delete(f.flights, fl.key)
	gone := fl.gone
	f.mu.Unlock()
	fl.buffer.Free()
	if gone != nil {
		gone.Set()
	}
}

// start fetches a run of contiguous pages in a new goroutine, so that a canceled reader does not
// affect others, and then calls after. Every fetch of the run is completed, with a page or an
// error.
func (f *Fetcher) start(name string, m *proto.FileRef, ref *blockstore.Ref, run []*flight, after func()) {
	own := *ref
	err := f.tasks.Go(f.ctx, name, func() error {
		defer after()
		if err := f.slots.Acquire(f.ctx, 1); err != nil {
			f.failRun(run, closing())
			return nil
		}
		defer f.slots.Release(1)
		ctx, cancel := f.h.WithTimeout(f.ctx, f.c.Timeout)
		defer cancel()
		f.fetch(ctx, m, &own, run)
		return nil
	})
	if err != nil {
		f.failRun(run, closing())
		after()
	}
}

// stoppingError returns the error for reads on a closed fetcher. Unavailable makes clients try
// another worker.
func closing() error {
	return dfs.Errorf(dfs.Unavailable, "fetch", "", "the worker is stopping: use another worker")
}

// failRun completes a run with an error. A timeout of the fetch is reported as UnderStore, because
// it is unrelated to the readers' deadlines and another worker would not do better.
func (f *Fetcher) failRun(run []*flight, err error) {
	switch k := dfs.KindOf(err); {
	case f.ctx.Err() != nil: // The fetcher was closed.
		err = closing()
	case k == dfs.DeadlineExceeded || k == dfs.Canceled:
		err = dfs.Errorf(dfs.UnderStore, "fetch", "", "the under store did not respond within %v: try again", f.c.Timeout)
	}
	for _, fl := range run {
		f.land(fl, nil, err)
	}
}
