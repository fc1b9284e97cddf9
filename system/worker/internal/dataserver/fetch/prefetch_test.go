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

func (f *fixture) prefetch(ctx context.Context, offset, length int64) (int64, error) {
	return f.fetcher.Prefetch(ctx, fetch.Range{File: f.ref, Offset: offset, Length: length})
}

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
		n, err := f.prefetch(t.Context(), test.offset, test.length)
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

// TestPrefetchRunsInParallel checks that the ranged reads of one long range overlap.
func TestPrefetchRunsInParallel(t *testing.T) { testenv.Virtual(t, testPrefetchRunsInParallel) }

func testPrefetchRunsInParallel(t *testing.T) {
	f := setup(t, 30*mib, nil)
	f.ufs.delay = time.Second
	began := time.Now()
	n, err := f.prefetch(t.Context(), 0, 30*mib)
	if n != 30*mib || err != nil || f.ufs.opens.Load() != 4 || time.Since(began) != time.Second {
		t.Errorf("prefetched %d bytes with %d ranged reads in %v; %v", n, f.ufs.opens.Load(), time.Since(began), err)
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
			if _, err := f.prefetch(t.Context(), 0, size); err != nil || f.cachedBytes() != size {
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
	if n, err := f.prefetch(t.Context(), 0, size); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("range larger than the store: %d, %v", n, err)
	}
	if _, err := f.prefetch(t.Context(), -1, 5); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("a negative offset: %v", err)
	}
	if _, err := f.fetcher.Prefetch(t.Context(), fetch.Range{Length: 5}); !dfs.IsKind(err, dfs.InvalidArgument) {
		t.Errorf("no file: %v", err)
	}

	f.ref.Version, f.ref.Fingerprint = 2, "another"
	if _, err := f.prefetch(t.Context(), 0, 5); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("stale fingerprint: %v", err)
	}

	f.ref.Version, f.ref.Persisted = 3, false
	if _, err := f.prefetch(t.Context(), 0, 5); !dfs.IsKind(err, dfs.NotFound) {
		t.Errorf("unpersisted file: %v", err)
	}
}

// lastPageStore hangs in all reads but those of the last page.
type lastPageStore struct {
	ufs.Store
	last int64
}

func (s lastPageStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	if offset == s.last {
		return s.Store.Open(ctx, path, offset, length)
	}
	return hangingStore{}.Open(ctx, path, offset, length)
}

// TestMissOvertakesPrefetches checks that a reader does not wait for a prefetch of its page that is
// queued, and that a prefetch whose caller has left is not fetched later.
func TestMissOvertakesPrefetches(t *testing.T) { testenv.Virtual(t, testMissOvertakesPrefetches) }

func testMissOvertakesPrefetches(t *testing.T) {
	const size = 10 * mib
	f := setup(t, size, func(c *fetch.Config, _ *blockstore.Config) { c.MaxRunBytes = mib })
	f.ufs.Store = lastPageStore{f.ufs.Store, size - mib}

	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	if _, err := f.prefetch(ctx, 0, size); !dfs.IsKind(err, dfs.DeadlineExceeded) || !f.fetcher.Backlogged(1) {
		t.Fatalf("no prefetch is waiting: %v", err)
	}

	began := time.Now()
	f.ok(fetch.Request{Offset: size - mib, Length: mib})
	opens := f.ufs.opens.Load()
	if waited := time.Since(began); waited > 0 {
		t.Errorf("the reader has waited for %v", waited)
	}

	time.Sleep(time.Hour)
	if f.ufs.opens.Load() != opens || f.fetcher.Backlogged(1) {
		t.Errorf("%d further requests were sent", f.ufs.opens.Load()-opens)
	}
}

// TestPrefetchLong checks that a long prefetched range, which is flushed to disk in the background,
// can be read without going to the under store again.
func TestPrefetchLong(t *testing.T) { testenv.Virtual(t, testPrefetchLong) }

func testPrefetchLong(t *testing.T) {
	const size = 33*mib + 5
	f := setup(t, size, nil)
	if n, err := f.prefetch(t.Context(), 0, size); n != size || err != nil {
		t.Fatalf("prefetched %d bytes: %v", n, err)
	}
	opens := f.ufs.opens.Load()
	f.ok(fetch.Request{Length: size})
	if f.ufs.opens.Load() != opens {
		t.Error("the under store was read again")
	}
}
