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

// shortRead reads a range, and checks how many bytes that fetches, including those fetched ahead.
func (f *fixture) shortRead(offset, length, want int64) {
	f.Helper()
	f.fetches(fetch.Request{Offset: offset, Length: length}, want)
}

// fault is like shortRead for a page fault.
func (f *fixture) fault(offset, want int64) {
	f.Helper()
	f.fetches(fetch.Request{Offset: offset, Length: faultBytes, NoFooter: true, FromKernel: true}, want)
}

const faultBytes = 256 << 10

func (f *fixture) fetches(q fetch.Request, want int64) {
	f.Helper()
	before := f.fetcher.Counters.BytesFetched.Load()
	if _, err := f.read(q); err != nil {
		f.Fatal(err)
	}

	time.Sleep(time.Millisecond)
	if got := f.fetcher.Counters.BytesFetched.Load() - before; got != want {
		f.Errorf("reading %d+%d fetched %d bytes, want %d", q.Offset, q.Length, got, want)
	}
}

// TestShortReads checks when a short read fetches only its own bytes, and when whole pages.
func TestShortReads(t *testing.T) {
	testenv.RunVirtual(t, "fetched once", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		f.shortRead(mib-100, 300, 300)
		f.shortRead(mib-100, 300, 0)
		f.shortRead(mib+50, 200, 50)
		if opens := f.ufs.opens.Load(); opens != 2 {
			t.Errorf("%d requests, want 2", opens)
		}
	})

	testenv.RunVirtual(t, "most of a page", func(t *testing.T) { setup(t, 8*mib, nil).shortRead(100, 900_000, mib) })
	testenv.RunVirtual(t, "long", func(t *testing.T) { setup(t, 8*mib, nil).shortRead(mib-1, 2*mib+2, 4*mib) })
	testenv.RunVirtual(t, "small file", func(t *testing.T) { setup(t, 4*mib, nil).shortRead(100, 100, mib) })

	testenv.RunVirtual(t, "pinned", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		f.ref.Pinned = true
		f.shortRead(100, 100, mib)
	})

	testenv.RunVirtual(t, "many fragments", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		for i := range int64(16) {
			f.shortRead(i*1000, 10, 10)
		}
		f.shortRead(500_000, 10, mib)
	})

	testenv.RunVirtual(t, "third visit", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		for i, want := range []int64{10, 10, mib, 0} {
			f.shortRead(int64(i)*1000, 10, want)
			time.Sleep(time.Second)
		}
	})

	testenv.RunVirtual(t, "evicted", func(t *testing.T) {
		f := setup(t, 8*mib, func(c *fetch.Config, _ *blockstore.Config) { c.MaxBytes = mib })
		f.shortRead(0, 300_000, 300_000)
		f.shortRead(mib, 300_000, 300_000)
		f.shortRead(0, 300_000, mib)
	})

	testenv.RunVirtual(t, "assembled", func(t *testing.T) {
		f := setup(t, 8*mib, nil)
		for _, quarter := range []int64{0, 1, 2, 3} {
			f.shortRead(mib+quarter*mib/4, mib/4, mib/4)
		}
		testenv.Eventually(t, "the page is cached", func() error {
			_, err := f.read(fetch.Request{Offset: mib, Length: mib, CachedOnly: true})
			return err
		})
	})
}

const largeBlock = 32 * mib

func setupLarge(t *testing.T, length, capacity int64) *fixture {
	f := setup(t, length, func(_ *fetch.Config, s *blockstore.Config) { s.Tiers[0].CapacityBytes = capacity })
	f.ref.BlockSize = largeBlock
	return f
}

// TestFileInDemand checks when random reads cause an extent to be fetched ahead.
func TestFileInDemand(t *testing.T) {
	const length, block = 64 * mib, largeBlock
	testenv.RunVirtual(t, "repeated pages", func(t *testing.T) {
		f := setupLarge(t, length, 4*length)
		for visit, wants := range [][]int64{{10, 10, 10, 10}, {10, 10, 10, 10}, {mib, mib, mib, block - 3*mib}} {
			for i, want := range wants {
				f.shortRead(int64(i*3*mib+visit*1000), 10, want)
			}
			time.Sleep(time.Second)
		}
		f.shortRead(length-100, 10, 10)
	})

	testenv.RunVirtual(t, "two columns, each read by several threads", func(t *testing.T) {
		const groupBytes = mib / 4
		f := setupLarge(t, length, 4*length)
		for _, column := range []int64{50_000, 0} {
			for at := int64(0); at < length; at += 2 * groupBytes {
				f.shortRead(at+groupBytes+column, 10_000, 10_000)
				f.shortRead(at+column, 10_000, 10_000)
			}
			time.Sleep(time.Minute)
		}
	})

	testenv.RunVirtual(t, "scattered faults", func(t *testing.T) {
		f := setupLarge(t, length, 4*length)
		for i := range int64(23) {
			f.fault(block+i*7%32*mib, faultBytes)
		}
		f.fault(3*mib, length)
	})

	testenv.RunVirtual(t, "scattered faults in a part of a file", func(t *testing.T) {
		f := setupLarge(t, 3*block, 8*length)
		for i := range int64(23) {
			f.fault(block+i*7%32*mib, faultBytes)
		}
		f.fault(block+mib/2, block)
	})

	testenv.RunVirtual(t, "a slice", func(t *testing.T) {
		f := setupLarge(t, length, 4*length)
		for _, page := range []int64{60, 10, 50, 15, 40} { // An HDF5 reader finds its way.
			f.fetches(fetch.Request{Offset: page * mib, Length: 4096, NoFooter: true, FromKernel: true}, 4096)
		}
		for page := int64(20); page < 22; page++ {
			f.fault(page*mib, faultBytes)
			f.fault(page*mib+faultBytes, mib)
		}
		f.fault(22*mib, mib)
	})

	testenv.RunVirtual(t, "a small file", func(t *testing.T) { setupLarge(t, 6*mib, length).fault(2*mib, 6*mib) })
	testenv.RunVirtual(t, "a header", func(t *testing.T) { setupLarge(t, 6*mib, length).fault(0, mib) })
	testenv.RunVirtual(t, "a small cache", func(t *testing.T) { setupLarge(t, 6*mib, 10*mib).fault(2*mib, faultBytes) })
}

// TestShortReadOfChangedObject checks that a fragment of another version is neither returned nor
// remembered.
func TestShortReadOfChangedObject(t *testing.T) {
	testenv.Virtual(t, testShortReadOfChangedObject)
}

func testShortReadOfChangedObject(t *testing.T) {
	f := setup(t, 8*mib, nil)
	f.shortRead(0, 100, 100)

	f.content = make([]byte, 8*mib)
	changed := ufstest.Put(t.Context(), t, f.ufs.Store, "dir/file", f.content)
	if _, err := f.read(fetch.Request{Offset: 200, Length: 100}); !dfs.IsKind(err, dfs.Stale) {
		t.Errorf("got %v, want Stale", err)
	}

	f.ref.Fingerprint = changed.Fingerprint
	f.shortRead(0, 300, 300)
}

// TestShortReadersShare checks that concurrent readers of one range cause one request, and that
// readers of any ranges get the right bytes while fragments are evicted.
func TestShortReadersShare(t *testing.T) { testenv.Virtual(t, testShortReadersShare) }

func testShortReadersShare(t *testing.T) {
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

	together(func(*rand.Rand) fetch.Request { return fetch.Request{Offset: 77, Length: 5000} }, 1)
	if opens := f.ufs.opens.Load(); opens != 1 {
		t.Errorf("%d requests, want 1", opens)
	}

	together(func(rng *rand.Rand) fetch.Request {
		return fetch.Request{Offset: rng.Int64N(f.ref.Length), Length: rng.Int64N(300_000)}
	}, 40)
}
