// Package placement decides which workers should cache a block. Clients use it to choose workers
// without asking a master, and the master uses it to keep replicas where clients will look for
// them.
package placement

import (
	"hash/fnv"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Worker describes a worker as reported by the master. It is immutable.
type Worker struct {
	ID              dfs.WorkerID
	Address         string
	Live            bool
	Registered      bool // the master has received its full block report
	LastHeartbeat   time.Time
	Started         time.Time
	Version         string
	Blocks          int64
	Tiers           []Tier
	Decommissioning bool // it accepts no new blocks and is ranked last
}

// Tier describes one storage tier of a worker. Failed tiers are excluded from a worker's totals.
type Tier struct {
	Name          string
	CapacityBytes int64
	UsedBytes     int64
	Failed        bool
}

// CapacityBytes returns the total capacity of the tiers that have not failed.
func (w *Worker) CapacityBytes() int64 { return w.sum(func(t *Tier) int64 { return t.CapacityBytes }) }

// UsedBytes returns the used space of the tiers that have not failed.
func (w *Worker) UsedBytes() int64 { return w.sum(func(t *Tier) int64 { return t.UsedBytes }) }

func (w *Worker) sum(of func(*Tier) int64) (total int64) {
	for i := range w.Tiers {
		if t := &w.Tiers[i]; !t.Failed {
			total += of(t)
		}
	}
	return total
}

// Ring ranks workers for a block by weighted rendezvous hashing: every worker gets a pseudo-random
// score for the block, and the highest score ranks first. It has these properties:
//
//   - A worker ranks first for a share of the blocks proportional to its capacity.
//   - Adding or removing a worker moves only the blocks for which that worker ranks first.
//   - The ranking does not depend on the order of the worker list.
//
// A Ring is immutable and safe for concurrent use.
type Ring struct {
	workers       []Worker
	byID          map[dfs.WorkerID]int
	seeds         []uint64  // indexed like workers
	weights       []float64 // indexed like workers
	equalWeights  bool      // all weights are equal, so scores need no logarithm
	smallestBytes int64
	cache         []atomic.Pointer[ranking]
}

// ranking is a cached result of Rank.
type ranking struct {
	block   dfs.BlockID
	n       int
	workers []*Worker
}

// Results of Rank are cached in a direct-mapped table of rankCacheSlots entries. With fewer than
// minWorkersToCache workers, recomputing is just as fast.
const (
	rankCacheSlots    = 8192
	minWorkersToCache = 64
	maxCachedRank     = 16 // longer rankings are not cached
)

// NewRing returns a ring of the given workers, and retains the slice.
//
// Workers are weighted by capacity rather than by free space, because placement must not change
// with every block that is written. A worker whose tiers have all failed ranks last for nearly
// every block. A decommissioning worker ranks last for every block.
func NewRing(workers []Worker) *Ring {
	r := &Ring{workers: workers, equalWeights: true, byID: make(map[dfs.WorkerID]int, len(workers))}
	for i := range workers {
		h := fnv.New64a()
		_, _ = h.Write([]byte(workers[i].ID))
		r.seeds = append(r.seeds, mix(h.Sum64()))
		weight := float64(max(workers[i].CapacityBytes(), 1))
		if workers[i].Decommissioning {
			weight = decommissioningWeight
		}
		r.weights = append(r.weights, weight)
		r.equalWeights = r.equalWeights && r.weights[i] == r.weights[0]
		r.byID[workers[i].ID] = i
		if bytes := workers[i].CapacityBytes(); bytes > 0 && (r.smallestBytes == 0 || bytes < r.smallestBytes) {
			r.smallestBytes = bytes
		}
	}
	if len(workers) >= minWorkersToCache {
		r.cache = make([]atomic.Pointer[ranking], rankCacheSlots)
	}
	return r
}

// SmallestCapacityBytes returns the lowest capacity of a worker that has any, or 0.
func (r *Ring) SmallestCapacityBytes() int64 { return r.smallestBytes }

// decommissioningWeight makes a decommissioning worker rank last for every block. A score is the
// weight times a factor that depends on the hash, and these factors differ by less than 10^18
// times. All other weights are at least 1, so no hash can make up for this weight.
const decommissioningWeight = 1e-30

// Union returns a ring with the workers of r and those that only other has. It returns r itself if
// there is nothing to add. other may be nil.
//
// Clients use it while workers are still registering with a new leader. If a worker in other has
// the same address as a different worker in r, it is left out, because two replicas of a block
// could otherwise go to one machine.
func (r *Ring) Union(other *Ring) *Ring {
	var more []Worker
	if other != nil && other != r {
		taken := make(map[string]bool, len(r.workers))
		for _, w := range r.workers {
			taken[w.Address] = true
		}
		for _, w := range other.workers {
			if _, ok := r.byID[w.ID]; !ok && !taken[w.Address] {
				more = append(more, w)
			}
		}
	}
	if len(more) == 0 {
		return r
	}
	return NewRing(append(slices.Clone(r.workers), more...))
}

// mix is the finalizer of splitmix64.
func mix(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}

// blockSeed hashes a block ID.
func blockSeed(b dfs.BlockID) uint64 {
	const golden = 0x9e3779b97f4a7c15
	return mix(mix(uint64(b.File.Inode)+golden) ^ (uint64(b.File.Version)<<32 | uint64(b.Index)) + golden)
}

// score returns the score of worker i for a block: -weight/ln(u), with u uniform in (0,1). A worker
// has the highest score with a probability proportional to its weight (Schindelhauer and Schomaker,
// SPAA 2005).
func (r *Ring) score(i int, block uint64) float64 {
	u := (float64(mix(r.seeds[i]^block)>>11) + 0.5) / (1 << 53)
	if r.equalWeights {
		return u
	}
	return -r.weights[i] / math.Log(u)
}

// ranked is a worker's index in the ring and its score.
type ranked struct {
	index int
	score float64
}

// before reports whether a ranks before b. Ties are broken by worker ID so that all clients agree.
func (r *Ring) before(a, b ranked) bool {
	return a.score > b.score || a.score == b.score && r.workers[a.index].ID < r.workers[b.index].ID
}

// First returns the highest-ranked worker for b, or nil if the ring is empty. It does not allocate.
func (r *Ring) First(b dfs.BlockID) *Worker {
	block := blockSeed(b)
	best := ranked{index: -1}
	for i := range r.workers {
		if one := (ranked{i, r.score(i, block)}); best.index < 0 || r.before(one, best) {
			best = one
		}
	}
	if best.index < 0 {
		return nil
	}
	return &r.workers[best.index]
}

// Rank returns up to n of the highest-ranked workers for b, best first. The result is shared and
// must not be modified.
func (r *Ring) Rank(b dfs.BlockID, n int) []*Worker {
	block := blockSeed(b)
	if r.cache == nil || n > maxCachedRank {
		return r.computeRank(block, n)
	}
	slot := &r.cache[block%rankCacheSlots]
	if known := slot.Load(); known != nil && known.block == b && known.n == n {
		return known.workers
	}
	workers := r.computeRank(block, n)
	slot.Store(&ranking{b, n, workers})
	return workers
}

// computeRank implements Rank without the cache.
func (r *Ring) computeRank(block uint64, n int) []*Worker {
	n = min(n, len(r.workers))
	best := make([]ranked, 0, n+1)
	var threshold uint64 // workers with a lower hash cannot be among the best n
	for i := 0; i < len(r.seeds); i = r.nextCandidate(i+1, block, threshold) {
		one := ranked{i, r.score(i, block)}
		if len(best) == n && (n == 0 || !r.before(one, best[n-1])) {
			continue
		}
		at, _ := slices.BinarySearchFunc(best, one, func(have, want ranked) int {
			if r.before(have, want) {
				return -1
			}
			return 1
		})
		best = slices.Insert(best, at, one)
		best = best[:min(len(best), n)]
		if r.equalWeights && len(best) == n {
			// Convert the n-th best score back to a hash, rounding down so that ties are not
			// skipped.
			threshold = uint64(max(best[n-1].score*(1<<32)-1, 0)) << 32
		}
	}
	return r.workersOf(best)
}

// nextCandidate returns the index of the first worker at or after i whose hash for the block is at
// least threshold, or the number of workers if there is none. It skips most of a large ring without
// computing scores.
func (r *Ring) nextCandidate(i int, block, threshold uint64) int {
	if threshold == 0 {
		return i
	}
	for k, seed := range r.seeds[i:] {
		if mix(seed^block) >= threshold {
			return i + k
		}
	}
	return len(r.seeds)
}

// RankOnly returns those of ids that are in the ring, in the order of Rank. Its cost does not
// depend on the size of the ring.
func (r *Ring) RankOnly(b dfs.BlockID, ids []dfs.WorkerID) []*Worker {
	block := blockSeed(b)
	var best []ranked
	for _, id := range ids {
		if i, ok := r.byID[id]; ok {
			best = append(best, ranked{i, r.score(i, block)})
		}
	}
	slices.SortFunc(best, func(a, b ranked) int {
		if r.before(a, b) {
			return -1
		}
		return 1
	})
	return r.workersOf(best)
}

func (r *Ring) workersOf(best []ranked) []*Worker {
	workers := make([]*Worker, len(best))
	for i := range best {
		workers[i] = &r.workers[best[i].index]
	}
	return workers
}

// Workers returns the ring's workers, which the caller must not modify.
func (r *Ring) Workers() []Worker { return r.workers }
