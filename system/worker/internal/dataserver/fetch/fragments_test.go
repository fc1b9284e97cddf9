package fetch_test

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/ufs/ufstest"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// sparseRead reads a range sparsely, and checks how many bytes that fetches.
func (f *fixture) sparseRead(offset, length, want int64) {
	f.Helper()
	before := f.fetcher.Counters.BytesFetched.Load()
	if _, err := f.read(fetch.Request{Offset: offset, Length: length, Sparse: true}); err != nil {
		f.Fatal(err)
	}
	if got := f.fetcher.Counters.BytesFetched.Load() - before; got != want {
		f.Errorf("reading %d+%d fetched %d bytes, want %d", offset, length, got, want)
	}
}

// TestSparseReads checks when a sparse read fetches only its own bytes, and when whole pages.
func TestSparseReads(t *testing.T) {
	testenv.RunVirtual(t, "fetched once", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		f.sparseRead(mib-100, 300, 300)
		f.sparseRead(mib-100, 300, 0)
		f.sparseRead(mib+50, 200, 50)
		if opens := f.ufs.opens.Load(); opens != 2 {
			t.Errorf("%d requests, want 2", opens)
		}
	})

	testenv.RunVirtual(t, "most of a page", func(t *testing.T) { setup(t, 8*mib, nil).sparseRead(100, 900_000, mib) })
	testenv.RunVirtual(t, "long", func(t *testing.T) { setup(t, 8*mib, nil).sparseRead(mib-1, 2*mib+2, 4*mib) })
	testenv.RunVirtual(t, "small file", func(t *testing.T) { setup(t, 4*mib, nil).sparseRead(100, 100, mib) })

	testenv.RunVirtual(t, "pinned", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		f.ref.Pinned = true
		f.sparseRead(100, 100, mib)
	})

	testenv.RunVirtual(t, "many fragments", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		for i := range int64(16) {
			f.sparseRead(i*1000, 10, 10)
		}
		f.sparseRead(500_000, 10, mib)
	})

	testenv.RunVirtual(t, "third visit", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		for i, want := range []int64{10, 10, mib, 0} {
			f.sparseRead(int64(i)*1000, 10, want)
			time.Sleep(time.Second)
		}
	})

	testenv.RunVirtual(t, "a third of the file", func(t *testing.T) {
		f := setup(t, 6*mib, nil)
		for page := range int64(5) {
			f.sparseRead(page*mib, 420_000, 420_000)
		}
		f.sparseRead(5*mib, 10, mib)
	})

	testenv.RunVirtual(t, "evicted", func(t *testing.T) {
		f := setup(t, 8*mib, func(c *fetch.Config, _ *blockstore.Config) { c.MaxBytes = mib })
		f.sparseRead(0, 300_000, 300_000)
		f.sparseRead(mib, 300_000, 300_000)
		f.sparseRead(0, 300_000, mib)
	})

	testenv.RunVirtual(t, "assembled", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		for _, quarter := range []int64{2, 0, 3, 1} {
			f.sparseRead(mib+quarter*mib/4, mib/4, mib/4)
		}
		testenv.Eventually(t, "the page is cached", func() error {
			_, err := f.read(fetch.Request{Offset: mib, Length: mib, CachedOnly: true})
			return err
		})
	})
}

// TestSparseReadOfChangedObject checks that a fragment of another version is neither returned nor
// remembered.
func TestSparseReadOfChangedObject(t *testing.T) {
	testenv.Virtual(t, testSparseReadOfChangedObject)
}

func testSparseReadOfChangedObject(t *testing.T) {
	f := setup(t, 8*mib, nil)
	f.sparseRead(0, 100, 100)

	f.content = make([]byte, 8*mib)
	changed := ufstest.Put(t.Context(), t, f.ufs.Store, "dir/file", f.content)
	if _, err := f.read(fetch.Request{Offset: 200, Length: 100, Sparse: true}); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("got %v, want Stale", err)
	}

	f.ref.Fingerprint = changed.Fingerprint
	f.sparseRead(0, 300, 300)
}

// TestSparseReadersShare checks that concurrent readers of one range cause one request, and that
// readers of any ranges get the right bytes while fragments are evicted.
func TestSparseReadersShare(t *testing.T) { testenv.Virtual(t, testSparseReadersShare) }

func testSparseReadersShare(t *testing.T) {
	f := setup(t, 32*mib+5, func(c *fetch.Config, _ *blockstore.Config) { c.MaxBytes = 2 * mib })
	f.ufs.delay = time.Millisecond

	together := func(read func(*rand.Rand) fetch.Request, times int) {
		var wg sync.WaitGroup
		for seed := range uint64(8) {
			wg.Go(func() {
				rng := rand.New(rand.NewPCG(seed, 1))
				for range times {
					if _, err := f.read(read(rng)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		wg.Wait()
	}

	together(func(*rand.Rand) fetch.Request { return fetch.Request{Offset: 77, Length: 5000, Sparse: true} }, 1)
	if opens := f.ufs.opens.Load(); opens != 1 {
		t.Errorf("%d requests, want 1", opens)
	}

	together(func(rng *rand.Rand) fetch.Request {
		return fetch.Request{Offset: rng.Int64N(f.ref.Length), Length: rng.Int64N(300_000), Sparse: true}
	}, 40)
}
