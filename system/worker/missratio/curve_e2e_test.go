//go:build e2e

package missratio

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/workloads"
)

// TestSampledCurve compares the estimate with unsampled caches, on a working set that forces the
// sampling rate down. On epochs, a model of LRU would be wrong by more than 20 points.
func TestSampledCurve(t *testing.T) {
	const files, capacity, reads = 60_000, 15_000, 300_000
	rng := rand.New(rand.NewPCG(1, 2))
	for name, pick := range map[string]func(i int) int{
		"zipf":   func(int) int { return workloads.Zipf(rng, 0.9, files, 1) },
		"epochs": func(i int) int { return workloads.InEpochs(i, files, 1) },
	} {
		e := NewEstimator("", Capacity{
			PageSpace: func(int64, bool) int64 { return 4096 },
			HighBytes: capacity * 4096, LowBytes: capacity * 4096,
		})
		doubled := eviction.New("")
		cached := map[dfs.BlockID]bool{}
		misses := 0.0
		for i := range reads {
			id := dfs.BlockID{File: dfs.FileVersion{Inode: dfs.InodeID(1 + pick(i))}}
			e.Read(&proto.FileRef{Inode: uint64(id.File.Inode), Length: 100, BlockSize: 1 << 20}, 0, 100, 0)
			if cached[id] {
				doubled.Touch(id)
				continue
			}

			cached[id], misses = true, misses+1
			doubled.Add(id, 4096)
			if len(cached) > 2*capacity {
				victim, _ := doubled.Evict(func(eviction.Key) bool { return true })
				delete(cached, victim)
			}
		}

		curve := e.Curve()
		if got := float64(curve.Points[3].MissedBytes) / float64(curve.ReadBytes); math.Abs(got-misses/reads) > 0.02 {
			t.Errorf("%s: the estimated miss ratio is %.3f, want %.3f", name, got, misses/reads)
		}
		if largest := e.caches[len(e.caches)-1]; e.shift == 0 || largest.policy.Len() > maxBlocks {
			t.Errorf("%s: %d blocks are kept at the rate 1/%d", name, largest.policy.Len(), 1<<e.shift)
		}
	}
}
