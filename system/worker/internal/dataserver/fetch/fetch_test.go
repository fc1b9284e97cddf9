package fetch_test

import (
	"bytes"
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/mem"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
	"github.com/forebay/forebay/system/worker/tier"
	"github.com/forebay/forebay/system/worker/workertest"
)

const mib = workertest.MiB

// countingStore counts ranged reads and the reads of each page.
type countingStore struct {
	ufs.Store
	delay time.Duration
	opens atomic.Int64
	mu    sync.Mutex
	pages map[int64]int
	size  int64 // of the file, beyond which a range has no pages
}

func (c *countingStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	c.opens.Add(1)
	c.mu.Lock()
	for at := offset; at < min(offset+length, c.size); at += mib {
		c.pages[at/mib]++
	}
	c.mu.Unlock()
	time.Sleep(c.delay)
	return c.Store.Open(ctx, path, offset, length)
}

type fixture struct {
	*testing.T
	store   *blockstore.Store
	ufs     *countingStore
	fetcher *fetch.Fetcher
	ref     *proto.FileRef
	content []byte
}

func setup(t *testing.T, size int64, change func(*fetch.Config, *blockstore.Config)) *fixture {
	return setupOn(t, workertest.NewNode(), size, change)
}

func setupOn(t *testing.T, h host.Host, size int64, change func(*fetch.Config, *blockstore.Config)) *fixture {
	counting := &countingStore{Store: mem.New(h), pages: map[int64]int{}, size: size}
	f := &fixture{T: t, ufs: counting, content: make([]byte, size)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(f.content)
	e := ufstest.Put(t.Context(), t, f.ufs.Store, "dir/file", f.content)
	f.ref = &proto.FileRef{Inode: 5, Version: 1, Length: size, BlockSize: 4 * mib, MountId: 1, UfsPath: "dir/file",
		Fingerprint: e.Fingerprint, Persisted: true}
	bc := blockstore.Config{
		Tiers: []tier.Config{{Name: "MEM", Dir: "/mem", CapacityBytes: 64 * mib}}, ScrubBytesPerSecond: -1,
		FillWait: time.Millisecond,
	}
	fc := fetch.Config{Mount: func(context.Context, dfs.MountID) (ufs.Store, error) { return f.ufs, nil }}
	if change != nil {
		change(&fc, &bc)
	}

	store, err := blockstore.Open(t.Context(), h, bc)
	if err != nil {
		t.Fatal(err)
	}

	fc.Store, f.store = store, store
	f.fetcher = fetch.New(h, fc)
	t.Cleanup(func() { f.fetcher.Close(); store.Close() })
	return f
}

// read reads a range, verifies its data and checksums, and returns how many bytes came from the
// cache.
func (f *fixture) read(q fetch.Request) (cached int64, err error) {
	f.Helper()
	q.File = f.ref
	next := q.Offset
	err = f.fetcher.Read(f.Context(), q, func(p fetch.Piece) error {
		if p.Offset != next || crc32.Checksum(p.Data, crc32.MakeTable(crc32.Castagnoli)) != p.CRC32C {
			f.Errorf("piece at %d (want %d) or its checksum is wrong", p.Offset, next)
		}
		if !bytes.Equal(p.Data, f.content[p.Offset:p.Offset+int64(len(p.Data))]) {
			f.Errorf("wrong bytes at %d", p.Offset)
		}

		next += int64(len(p.Data))
		if p.Cached {
			cached += int64(len(p.Data))
		}
		return nil
	})

	if want := min(q.Offset+q.Length, f.ref.Length); err == nil && next < want {
		f.Errorf("%d+%d ended at %d", q.Offset, q.Length, next)
	}
	return cached, err
}

func (f *fixture) ok(q fetch.Request) (cached int64) {
	f.Helper()
	cached, err := f.read(q)
	if err != nil {
		f.Fatal(err)
	}
	return cached
}

// TestColdWarm checks that the first read of a file takes a few ranged reads and that the second is
// served from the cache.
func TestColdWarm(t *testing.T) { testenv.Virtual(t, testColdWarm) }

func testColdWarm(t *testing.T) {
	const size = 20*mib + 777
	f := setup(t, size, nil)
	if cached := f.ok(fetch.Request{Length: size + 1000}); cached != 0 {
		t.Errorf("%d bytes cached in a cold store", cached)
	}
	if n := f.ufs.opens.Load(); n < 3 || n > 6 {
		t.Errorf("%d ranged reads for 21 pages, want about 3", n)
	}

	f.waitIdle()
	if cached := f.ok(fetch.Request{Length: size}); cached != size {
		t.Errorf("%d of %d bytes cached", cached, size)
	}

	for page, n := range f.ufs.pages {
		if n != 1 {
			t.Errorf("page %d was read %d times", page, n)
		}
	}

	for _, q := range []fetch.Request{
		{Offset: 5, Length: 10}, {Offset: mib - 3, Length: 6}, {Offset: size - 1, Length: 50},
		{Offset: size + 5, Length: 1}, {Length: 0},
	} {
		f.ok(q)
	}
}

// waitIdle waits until no fetches are in flight.
func (f *fixture) waitIdle() {
	for f.fetcher.InFlight() > 0 {
		time.Sleep(5 * time.Millisecond)
	}
}

// TestSingleFlight checks that concurrent readers of a cold file fetch each page once.
func TestSingleFlight(t *testing.T) { testenv.Virtual(t, testSingleFlight) }

func testSingleFlight(t *testing.T) {
	f := setup(t, 10*mib, nil)
	f.ufs.delay = 20 * time.Millisecond
	var wg sync.WaitGroup
	for i := range 16 {
		wg.Go(func() {
			from := int64(i%4) * mib
			if _, err := f.read(fetch.Request{Offset: from, Length: 10*mib - from}); err != nil {
				t.Error(err)
			}
		})
	}

	wg.Wait()
	f.waitIdle()

	for page, n := range f.ufs.pages {
		if n != 1 {
			t.Errorf("page %d was read %d times", page, n)
		}
	}

	if len(f.ufs.pages) != 10 || f.fetcher.Counters.SharedPages.Load() == 0 {
		t.Errorf("%d pages read, %d shared", len(f.ufs.pages), f.fetcher.Counters.SharedPages.Load())
	}
}

// TestFullStore checks that a reader fetches each page once even if nothing can be cached.
func TestFullStore(t *testing.T) { testenv.Virtual(t, testFullStore) }

func testFullStore(t *testing.T) {
	f := setup(t, 18*mib, func(_ *fetch.Config, c *blockstore.Config) { c.Tiers[0].CapacityBytes = mib * 3 / 2 })
	w, err := f.store.NewWriter(blockstore.Ref{File: dfs.FileVersion{Inode: 99, Version: 1}, BlockSize: mib})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Abort()

	if err := w.Append(t.Context(), 0, make([]byte, mib)); err != nil {
		t.Fatal(err)
	}

	f.ok(fetch.Request{Length: 18 * mib})
	for page, n := range f.ufs.pages {
		if n != 1 {
			t.Errorf("page %d was read %d times", page, n)
		}
	}
}

// TestNoCache checks that a NO_CACHE read uses cached pages but adds none.
func TestNoCache(t *testing.T) { testenv.Virtual(t, testNoCache) }

func testNoCache(t *testing.T) {
	f := setup(t, 6*mib, nil)
	f.ok(fetch.Request{Offset: 2 * mib, Length: mib})
	f.waitIdle()
	filled := f.store.Counters.Filled.Load()
	if cached := f.ok(fetch.Request{Length: 6 * mib, ReadType: dfs.ReadNoCache}); cached != mib {
		t.Errorf("%d bytes from the cache, want one page", cached)
	}

	f.waitIdle()
	if f.store.Counters.Filled.Load() != filled {
		t.Error("a NO_CACHE read filled the cache")
	}
}

// TestErrorKinds checks the error kinds of reads that cannot be served.
func TestErrorKinds(t *testing.T) { testenv.Virtual(t, testErrorKinds) }

func testErrorKinds(t *testing.T) {
	f := setup(t, 3*mib, nil)
	want := func(what string, kind dfs.Kind, q fetch.Request) {
		t.Helper()
		if _, err := f.read(q); !dfs.IsKind(err, kind) {
			t.Errorf("%s: %v, want %v", what, err, kind)
		}
	}

	want("cached only", dfs.NotFound, fetch.Request{Length: 10, CachedOnly: true})
	want("negative", dfs.InvalidArgument, fetch.Request{Offset: -1, Length: 10})
	f.ref.Persisted = false
	want("not persisted", dfs.NotFound, fetch.Request{Length: 10})
	f.ref.Persisted = true
	f.ref.BlockSize = 0
	want("broken reference", dfs.InvalidArgument, fetch.Request{Length: 10})
	f.ref.BlockSize = 4 * mib
	f.ref.UfsPath = "gone"
	want("gone", dfs.NotFound, fetch.Request{Length: 10})
	f.ref.UfsPath = "dir/file"
	f.ref.Length = 4 * mib
	f.ref.Version = 2
	want("shorter than expected", dfs.Stale, fetch.Request{Offset: 3 * mib, Length: mib})
	f.ref.Length, f.ref.Version = 3*mib, 3
	ufstest.Put(t.Context(), t, f.ufs.Store, "dir/file", make([]byte, 3*mib))
	want("changed", dfs.Stale, fetch.Request{Length: 10})
	want("changed, NO_CACHE", dfs.Stale, fetch.Request{Length: 10, ReadType: dfs.ReadNoCache})
}

// noFingerprintStore hides the fingerprints of an under store's readers.
type noFingerprintStore struct{ ufs.Store }

func (p noFingerprintStore) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	r, err := p.Store.Open(ctx, path, offset, length)
	return struct{ io.ReadCloser }{r}, err
}

// TestFingerprintByStat checks that a changed file is detected through Stat if the under store's
// readers provide no fingerprint.
func TestFingerprintByStat(t *testing.T) { testenv.Virtual(t, testFingerprintByStat) }

func testFingerprintByStat(t *testing.T) {
	f := setup(t, mib, nil)
	f.ufs.Store = noFingerprintStore{f.ufs.Store}
	f.ok(fetch.Request{Length: 10})
	f.ref.Version, f.ref.Fingerprint = 2, "other"
	if _, err := f.read(fetch.Request{Length: 10}); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("got %v", err)
	}
}

// TestLongerObject checks that an object is not served truncated, if its store has reported its
// fingerprint with the size of an earlier version.
func TestLongerObject(t *testing.T) { testenv.Virtual(t, testLongerObject) }

func testLongerObject(t *testing.T) {
	f := setup(t, 576, nil)
	f.ref.Length = 448
	if _, err := f.read(fetch.Request{Length: 448}); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("got %v", err)
	}
}

// TestFaults checks that reads return correct data from a faulty under store wrapped with retries.
func TestFaults(t *testing.T) { testenv.Virtual(t, testFaults) }

func testFaults(t *testing.T) {
	f := setup(t, 12*mib, nil)
	h := host.NewReal()
	f.ufs.Store = ufs.Retry(h,
		ufs.Faults(h, f.ufs.Store, ufs.FaultOptions{Seed: 3, ErrorRate: .2, BrokenReadRate: .05, ShortReadRate: .2}),
		ufs.RetryOptions{Base: time.Microsecond, Attempts: 20, Budget: 1e6})
	f.ok(fetch.Request{Length: 12 * mib})
}

// TestCloseIsNotTheUnderStore checks that a fetch interrupted by Close returns Unavailable, so that
// clients try another worker, rather than UnderStore.
func TestCloseIsNotTheUnderStore(t *testing.T) { testenv.Virtual(t, testCloseIsNotTheUnderStore) }

func testCloseIsNotTheUnderStore(t *testing.T) {
	f := setup(t, 2*mib, nil)
	f.ufs.Store = hangingStore{f.ufs.Store}
	done := make(chan error, 1)
	go func() { _, err := f.read(fetch.Request{Length: mib}); done <- err }()

	for f.ufs.opens.Load() == 0 {
		time.Sleep(time.Millisecond)
	}

	f.fetcher.Close()
	if err := <-done; !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("got %v", err)
	}
}

// hangingStore blocks in Open until the context ends.
type hangingStore struct{ ufs.Store }

func (hangingStore) Open(ctx context.Context, path string, _, _ int64) (io.ReadCloser, error) {
	<-ctx.Done()
	return nil, dfs.Wrap(ctx.Err(), "open", path)
}

// TestFingerprintEachTime checks that Stat is called for every read if the under store's readers
// have no fingerprint.
func TestFingerprintEachTime(t *testing.T) { testenv.Virtual(t, testFingerprintEachTime) }

func testFingerprintEachTime(t *testing.T) {
	f := setup(t, 8*mib, nil)
	inner := f.ufs.Store
	f.ufs.Store = noFingerprintStore{inner}
	f.ok(fetch.Request{Length: 10})
	f.waitIdle()
	ufstest.Put(t.Context(), t, inner, "dir/file", make([]byte, 8*mib))
	if _, err := f.read(fetch.Request{Offset: 7 * mib, Length: 10}); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("got %v", err)
	}
}

// TestCanceledReader checks that a canceled reader does not affect other readers and releases its
// memory.
func TestCanceledReader(t *testing.T) { testenv.Virtual(t, testCanceledReader) }

func testCanceledReader(t *testing.T) {
	f := setup(t, 8*mib, func(c *fetch.Config, _ *blockstore.Config) { c.MaxBytes = 8 * mib })
	f.ufs.delay = 50 * time.Millisecond

	for i := range 5 {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
		err := f.fetcher.Read(ctx, fetch.Request{File: f.ref, Length: 8 * mib}, func(fetch.Piece) error { return nil })
		cancel()
		if i == 0 && !dfs.IsKind(err, dfs.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	}

	err := f.fetcher.Read(t.Context(), fetch.Request{File: f.ref, Length: 8 * mib}, func(fetch.Piece) error {
		return fmt.Errorf("receiver went away")
	})
	if err == nil {
		t.Error("no error from the receiver")
	}

	f.ok(fetch.Request{Length: 8 * mib})
	for page, n := range f.ufs.pages {
		if n != 1 {
			t.Errorf("page %d was read %d times", page, n)
		}
	}
}
