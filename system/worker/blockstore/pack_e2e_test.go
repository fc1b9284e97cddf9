//go:build e2e

package blockstore

import (
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/eviction"
)

// TestPackedChurn reads five times the capacity with each policy. It checks the write amplification
// and the disk space, that most of the tier holds live data, and that pinned files stay.
func TestPackedChurn(t *testing.T) { testenv.Virtual(t, testPackedChurn) }

func testPackedChurn(t *testing.T) {
	const capacity, files, pinned = 8 << 20, 10_000, 100
	for _, policy := range eviction.Names() {
		r := newPackRig(t, capacity)
		r.config.Policy = policy
		r.restart()
		rng := rand.New(rand.NewPCG(1, 1))

		for step := range 2 * files {
			i := rng.IntN(1 + rng.IntN(files))
			if step < 10*pinned && step%10 == 0 {
				i = files + step/10
			}
			if r.hits(i, i+1) == 0 {
				r.fill(i, i+1)
			}
			if i >= files {
				r.pin(i, true)
			}
		}

		r.checkAccounts()
		_, allocated := r.onDisk()
		amplification := float64(r.Counters.WrittenBytes.Load()) / float64(r.Counters.AdmittedBytes.Load())
		utilization := float64(r.NumBlocks()*4096) / capacity
		t.Logf("%s: write amplification %.2f, utilization %.2f", policy, amplification, utilization)
		if amplification > 2.6 || utilization < 0.6 || allocated > min(r.tiers[0].Used(), capacity) {
			t.Errorf("%s: out of bounds, with %d bytes on disk", policy, allocated)
		}
		if n := r.restart().hits(files, files+pinned); n != pinned ||
			r.UnevictableBytes()[0] != pinned*packedUsage(4096) {
			t.Errorf("%s: %d pinned files are left, with %v bytes", policy, n, r.UnevictableBytes())
		}
	}
}

// TestPackedConcurrently runs all operations at once on two full tiers, across restarts.
func TestPackedConcurrently(t *testing.T) { testenv.Virtual(t, testPackedConcurrently) }

func testPackedConcurrently(t *testing.T) {
	const files = 600
	r := newPackRig(t, 2<<20, 4<<20)
	r.config.FillWait, r.config.WriteWait = time.Millisecond, time.Millisecond
	r.config.MaxOpenFiles = 4
	r.length = func(i int) int64 { return []int64{1, 700, 4096, 5000, 9000, 21_000, 70_000}[i%7] }

	for round := range uint64(3) {
		r.restart()
		var group sync.WaitGroup
		for client := range uint64(4) {
			group.Go(func() {
				rng := rand.New(rand.NewPCG(round, client))
				for range 2000 {
					r.randomOperation(rng, rng.IntN(1+rng.IntN(files)))
				}
			})
		}
		group.Wait()

		r.checkAccounts()
		if n := r.Counters.BadPages.Load(); n > 0 {
			t.Errorf("%d bad pages without a fault", n)
		}
	}

	r.restart()
	for i := range files {
		r.Free(dfs.InodeID(i+1), 0)
	}
	r.await("the tiers are empty", func() bool { return r.tiers[0].Used()+r.tiers[1].Used() == 0 })
	r.Close()
	if ix := r.index; ix.entries.Len()+ix.lists.Len()+len(ix.packed.originIDs)+ix.packed.segments.Len() > 0 {
		t.Error("an empty store has entries, lists, origins or segments")
	}
}

func TestMemoryPerPackedFile(t *testing.T) { testenv.Virtual(t, testMemoryPerPackedFile) }

func testMemoryPerPackedFile(t *testing.T) {
	if _, bytes := fillTiny(t, 100_000); bytes > 130 {
		t.Errorf("%.0f bytes for each file", bytes)
	}
}
