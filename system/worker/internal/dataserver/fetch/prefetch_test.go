package fetch_test

import (
	"context"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/tier"
)

// cachedBytes returns how many bytes of the file are cached.
func (f *fixture) cachedBytes() (n int64) {
	f.Helper()
	ref, err := fetch.Ref(f.ref)
	if err != nil {
		f.Fatal(err)
	}

	for at := int64(0); at < f.ref.Length; {
		start, end := ref.PageSpan(at)
		if f.store.Has(ref, start) {
			n += end - start
		}
		at = end
	}
	return n
}

// TestPrefetch checks that the range is cached when Prefetch returns, and that only missing pages
// are fetched.
func TestPrefetch(t *testing.T) { testenv.Virtual(t, testPrefetch) }

func testPrefetch(t *testing.T) {
	const size = 20*mib + 777
	f := setup(t, size, nil)
	f.ok(fetch.Request{Offset: 6 * mib, Length: mib})
	f.waitIdle()

	before := f.cachedBytes()
	for _, test := range []struct{ offset, length, fetched, held int64 }{
		{0, 4 * mib, 4 * mib, 4*mib + before},
		{0, size + 5, size - 4*mib - before, size},
		{0, size, 0, size},
		{size, 10, 0, size},
		{size - 1, 1 << 62, 0, size},
	} {
		n, err := f.fetcher.Prefetch(t.Context(), f.ref, test.offset, test.length)
		if held := f.cachedBytes(); err != nil || n != test.fetched || held != test.held {
			t.Errorf("%d+%d: fetched %d, want %d; %d are held, want %d; %v",
				test.offset, test.length, n, test.fetched, held, test.held, err)
		}
	}

	for page, n := range f.ufs.pages {
		if n != 1 {
			t.Errorf("page %d was read %d times", page, n)
		}
	}
}

// TestPrefetchUsesLongRuns checks that Prefetch uses larger ranged reads than readers do.
func TestPrefetchUsesLongRuns(t *testing.T) { testenv.Virtual(t, testPrefetchUsesLongRuns) }

func testPrefetchUsesLongRuns(t *testing.T) {
	f := setup(t, 30*mib, nil)
	if n, err := f.fetcher.Prefetch(t.Context(), f.ref, 0, 30*mib); n != 30*mib || err != nil ||
		f.ufs.opens.Load() != 1 {
		t.Errorf("prefetched %d bytes with %d ranged reads, want one for all 30 MiB; %v", n, f.ufs.opens.Load(), err)
	}
}

// TestConcurrentPrefetch checks that concurrent prefetches of a range all succeed and fetch each
// page once.
func TestConcurrentPrefetch(t *testing.T) { testenv.Virtual(t, testConcurrentPrefetch) }

func testConcurrentPrefetch(t *testing.T) {
	const size = 12 * mib
	f := setup(t, size, nil)
	f.ufs.delay = 5 * time.Millisecond
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if _, err := f.fetcher.Prefetch(t.Context(), f.ref, 0, size); err != nil || f.cachedBytes() != size {
				t.Errorf("%d of %d bytes are held, %v", f.cachedBytes(), size, err)
			}
		})
	}

	all.Wait()
	for page, n := range f.ufs.pages {
		if n != 1 {
			t.Errorf("page %d was read %d times", page, n)
		}
	}
}

// TestPrefetchErrors checks the errors for a full store, an invalid request, a changed file and an
// unpersisted file.
func TestPrefetchErrors(t *testing.T) { testenv.Virtual(t, testPrefetchErrors) }

func testPrefetchErrors(t *testing.T) {
	const size = 20 * mib
	f := setup(t, size, func(_ *fetch.Config, c *blockstore.Config) {
		c.Tiers = []tier.Config{{Name: "MEM", Dir: "/mem", CapacityBytes: 6 * mib}}
	})
	if n, err := f.fetcher.Prefetch(t.Context(), f.ref, 0, size); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("range larger than the store: %d, %v", n, err)
	}
	if _, err := f.fetcher.Prefetch(t.Context(), f.ref, -1, 5); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("a negative offset: %v", err)
	}
	if _, err := f.fetcher.Prefetch(t.Context(), nil, 0, 5); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("no file: %v", err)
	}

	f.ref.Version, f.ref.Fingerprint = 2, "another"
	if _, err := f.fetcher.Prefetch(t.Context(), f.ref, 0, 5); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("stale fingerprint: %v", err)
	}

	f.ref.Version, f.ref.Persisted = 3, false
	if _, err := f.fetcher.Prefetch(t.Context(), f.ref, 0, 5); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("unpersisted file: %v", err)
	}
}

// firstPageStore serves reads at offset 0. It signals all other reads on a channel and blocks them.
type firstPageStore struct {
	ufs.Store
	asked chan struct{}
}

func (s firstPageStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if offset == 0 {
		return s.Store.Open(ctx, path, offset, length)
	}
	s.asked <- struct{}{}
	return hangingStore{}.Open(ctx, path, offset, length)
}

// TestPrefetchLeavesSlotsForReaders checks that with MaxFetches set to 4, Prefetch runs at most
// three short ranges or one long range at a time, so that an ordinary read can still proceed.
func TestPrefetchLeavesSlotsForReaders(t *testing.T) {
	testenv.Virtual(t, testPrefetchLeavesSlotsForReaders)
}

func testPrefetchLeavesSlotsForReaders(t *testing.T) {
	for _, test := range []struct{ ranges, pages int64 }{{3, 1}, {1, 32}} {
		f := setup(t, 37*mib, func(c *fetch.Config, _ *blockstore.Config) { c.MaxFetches = 4 })
		asked := make(chan struct{}, 8)
		f.ufs.Store = firstPageStore{f.ufs.Store, asked}

		for i := range test.ranges {
			go func() { _, _ = f.fetcher.Prefetch(t.Context(), f.ref, (4+i)*mib, test.pages*mib) }()
			<-asked
		}

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		_, err := f.fetcher.Prefetch(ctx, f.ref, 36*mib, mib)
		cancel()
		if !dfs.IsKind(err, dfs.DeadlineExceeded) || int64(f.fetcher.InFlight()) != test.ranges*test.pages {
			t.Fatalf("%+v: %d pages are in flight: %v", test, f.fetcher.InFlight(), err)
		}
		f.ok(fetch.Request{Length: 10})
	}
}

// TestPrefetchLong checks that a long prefetched range, which is flushed to disk in the background,
// can be read without going to the under store again.
func TestPrefetchLong(t *testing.T) { testenv.Virtual(t, testPrefetchLong) }

func testPrefetchLong(t *testing.T) {
	const size = 33*mib + 5
	f := setup(t, size, nil)
	if n, err := f.fetcher.Prefetch(t.Context(), f.ref, 0, size); n != size || err != nil {
		t.Fatalf("prefetched %d bytes: %v", n, err)
	}
	opens := f.ufs.opens.Load()
	f.ok(fetch.Request{Length: size})
	if f.ufs.opens.Load() != opens {
		t.Error("the under store was read again")
	}
}
