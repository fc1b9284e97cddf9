// Package placement decides which workers should cache a block. Clients use it to choose workers
// without asking a master, and the master uses it to keep replicas where clients will look for
// them.
package placement

import (
	"hash/fnv"
	"math"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Worker describes a worker as reported by the master. It is immutable.
type Worker struct {
	ID              dfs.WorkerID
	Address         string
	Machine         string // shared with the clients that reach it without a network
	Zone            string // may be empty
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

// InService reports whether the worker can cache new blocks.
func (w *Worker) InService() bool { return !w.Decommissioning && w.CapacityBytes() > 0 }

func (w *Worker) sum(of func(*Tier) int64) (total int64) {
	for i := range w.Tiers {
		if t := &w.Tiers[i]; !t.Failed {
			total += of(t)
		}
	}
	return total
}

// Ring ranks workers for a block by the scores of a Policy. The ranking does not depend on the
// order of the worker list. A Ring is immutable and safe for concurrent use.
type Ring struct {
	workers   []Worker
	byID      map[dfs.WorkerID]int
	byMachine map[string][]dfs.WorkerID // only workers that can cache new blocks
	policy    Policy
	// rendezvous is set if the policy is Rendezvous. The ring then computes the scores itself, from
	// the seeds and weights that it has prepared.
	rendezvous    bool
	seeds         []uint64  // indexed like workers
	weights       []float64 // indexed like workers
	equalWeights  bool      // rendezvous is set and all weights are equal, so scores need no logarithm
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

// SmallCluster is the number of workers up to which the leader asks all of them where a block is.
const SmallCluster = 16

// NewRing returns a ring of the given workers with the default policy, and retains the slice. A
// worker whose tiers have all failed ranks last for nearly every block. A decommissioning worker
// ranks last for every block.
func NewRing(workers []Worker) *Ring { return newRing(workers, Rendezvous{}) }

func newRing(workers []Worker, p Policy) *Ring {
	r := &Ring{workers: workers, policy: p, byID: make(map[dfs.WorkerID]int, len(workers))}
	_, r.rendezvous = p.(Rendezvous)
	r.equalWeights = r.rendezvous
	r.byMachine = make(map[string][]dfs.WorkerID, len(workers))
	for i := range workers {
		r.seeds, r.weights = append(r.seeds, workerSeed(workers[i].ID)), append(r.weights, weight(&workers[i]))
		r.equalWeights = r.equalWeights && r.weights[i] == r.weights[0]
		r.byID[workers[i].ID] = i
		if w := &workers[i]; w.Machine != "" && w.InService() {
			r.byMachine[w.Machine] = append(r.byMachine[w.Machine], w.ID)
		}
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
	return newRing(append(slices.Clone(r.workers), more...), r.policy)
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
	return mix(mix(uint64(b.File.Inode)+golden) ^ (bits.RotateLeft64(b.File.Version, 32) ^ uint64(b.Index)) + golden)
}

// workerSeed hashes a worker's ID.
func workerSeed(id dfs.WorkerID) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(id))
	return mix(h.Sum64())
}

// weight returns a worker's weight in rendezvous hashing.
func weight(w *Worker) float64 {
	if w.Decommissioning {
		return decommissioningWeight
	}
	return float64(max(w.CapacityBytes(), 1))
}

// uniform maps the seeds of a worker and a block to a pseudorandom number in (0,1).
func uniform(worker, block uint64) float64 { return (float64(mix(worker^block)>>11) + 0.5) / (1 << 53) }

// score returns the score of worker i for b, whose blockSeed is seed.
func (r *Ring) score(i int, b dfs.BlockID, seed uint64) float64 {
	switch {
	case r.equalWeights:
		return uniform(r.seeds[i], seed)
	case r.rendezvous:
		return -r.weights[i] / math.Log(uniform(r.seeds[i], seed))
	case r.workers[i].Decommissioning:
		return math.Inf(-1)
	}
	return r.policy.Score(b, &r.workers[i])
}

// ranked is a worker's index in the ring and its score.
type ranked struct {
	index int
	score float64
}

// before reports whether a ranks before b. Ties are broken by worker ID so that all clients agree.
func (r *Ring) before(a, b ranked) bool {
	return a.score > b.score || (a.score == b.score && r.workers[a.index].ID < r.workers[b.index].ID)
}

// First returns the highest-ranked worker for b, or nil if the ring is empty. It does not allocate.
func (r *Ring) First(b dfs.BlockID) *Worker {
	block := blockSeed(b)
	best := ranked{index: -1}
	for i := range r.workers {
		if one := (ranked{i, r.score(i, b, block)}); best.index < 0 || r.before(one, best) {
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
		return r.computeRank(b, n)
	}

	slot := &r.cache[block%rankCacheSlots]
	if known := slot.Load(); known != nil && known.block == b && known.n == n {
		return known.workers
	}

	workers := r.computeRank(b, n)
	slot.Store(&ranking{b, n, workers})
	return workers
}

// computeRank implements Rank without the cache.
func (r *Ring) computeRank(b dfs.BlockID, n int) []*Worker {
	block := blockSeed(b)
	n = min(n, len(r.workers))
	best := make([]ranked, 0, n+1)
	var threshold uint64 // workers with a lower hash cannot be among the best n
	for i := 0; i < len(r.seeds); i = r.nextCandidate(i+1, block, threshold) {
		one := ranked{i, r.score(i, b, block)}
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
			best = append(best, ranked{i, r.score(i, b, block)})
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

// OnMachine returns the worker that keeps a machine's extra copy of a file, or nil if the machine
// has no worker in service.
func (r *Ring) OnMachine(machine string, file dfs.FileVersion) *Worker {
	ids := r.byMachine[machine]
	if len(ids) == 0 {
		return nil
	}
	return r.RankOnly(dfs.BlockID{File: file}, ids)[0]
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
