package fetch_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/internal/dataserver/fetch"
)

// errEnough is returned by a consumer that stops early.
var errEnough = errors.New("enough")

// TestReadersAtRandom runs concurrent readers of all types, some of which stop early, with little
// memory and a small store. It checks that data is correct, no reader hangs and nothing leaks.
func TestReadersAtRandom(t *testing.T) { testenv.Virtual(t, testReadersAtRandom) }

func testReadersAtRandom(t *testing.T) {
	const size, readers, each = 24*mib + 5, 6, 6
	f := setup(t, size, func(fc *fetch.Config, bc *blockstore.Config) {
		fc.MaxBytes = 6 * mib
		fc.MaxRunBytes = 3 * mib
		bc.Tiers[0].CapacityBytes = 10 * mib
	})

	var all sync.WaitGroup
	for who := range readers {
		all.Go(func() {
			rnd := rand.New(rand.NewPCG(uint64(who), 3))
			for range each {
				q := fetch.Request{
					Offset: rnd.Int64N(size), Length: 1 + rnd.Int64N(6*mib),
					ReadType:   []dfs.ReadType{dfs.ReadCache, dfs.ReadCachePromote, dfs.ReadNoCache}[rnd.IntN(3)],
					CachedOnly: rnd.IntN(8) == 0,
				}

				if rnd.IntN(4) > 0 {
					if _, err := f.read(q); err != nil && (!q.CachedOnly || !dfs.IsKind(err, dfs.NotFound)) {
						t.Errorf("%+v: %v", q, err)
					}
					continue
				}

				q.File = f.ref
				ctx, cancel := context.WithCancel(t.Context())
				pieces := rnd.IntN(3)
				err := f.fetcher.Read(ctx, q, func(fetch.Piece) error {
					pieces--
					if pieces >= 0 {
						return nil
					}
					if rnd.IntN(2) == 0 {
						return errEnough
					}
					cancel() // The client disconnected without a send error.
					return nil
				})

				cancel()
				if err != nil && !errors.Is(err, errEnough) && !errors.Is(err, context.Canceled) &&
					!dfs.IsKind(err, dfs.Canceled) && !dfs.IsKind(err, dfs.NotFound) {
					t.Errorf("given up: %v", err)
				}
			}
		})
	}

	all.Wait()
	f.waitIdle()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()

	if err := f.fetcher.Read(ctx, fetch.Request{File: f.ref, Length: size}, func(fetch.Piece) error {
		return nil
	}); err != nil {
		t.Errorf("final read: %v", err)
	}

	f.waitIdle()
	if n := f.fetcher.InFlight(); n != 0 {
		t.Errorf("%d fetches are still in flight", n)
	}
}
