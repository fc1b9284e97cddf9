package hitratio

import (
	"container/heap"
	"fmt"
	"math"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/system/worker/missratio"
)

// Optimum names Belady's algorithm, which evicts the object whose next access is furthest in the
// future. It is optimal for equally sized objects, and an approximate bound otherwise.
const Optimum = "optimum"

// Result holds one policy's hits at one cache size. First accesses always miss, so no ratio reaches
// 1.
type Result struct {
	Trace      string  `json:"trace"`
	Policy     string  `json:"policy"`
	CacheShare float64 `json:"cacheShare"` // fraction of the total size of all objects
	CacheBytes int64   `json:"cacheBytes"`
	Accesses   int     `json:"accesses"`
	Hits       int     `json:"hits"`
	HitRatio   float64 `json:"hitRatio"`
	BytesRatio float64 `json:"byteHitRatio"` // hit ratio weighted by size
}

// Measure replays a trace against a policy, which is one of eviction.Names or Optimum, in a modeled
// cache without overhead or watermarks. Each object is a file with one block.
func Measure(t *Trace, policy string, cacheBytes int64) (Result, error) {
	p := eviction.New(policy)
	if policy == Optimum {
		b, err := newBelady(t)
		if err != nil {
			return Result{}, err
		}
		p = b
	} else if p == nil || policy == "" {
		return Result{}, fmt.Errorf("unknown policy %q: want one of %v", policy, append(eviction.Names(), Optimum))
	}

	r := Result{Trace: t.Name, Policy: policy, CacheBytes: cacheBytes, Accesses: t.Len()}
	cache := missratio.NewCache(p, missratio.Capacity{HighBytes: float64(cacheBytes), LowBytes: float64(cacheBytes)})
	read := 0.0
	found := 0.0
	err := t.each(func(object int32) error {
		if b, ok := p.(*belady); ok {
			b.now++
		}

		bytes := t.Bytes[object]
		read += float64(bytes)
		if cache.Read(missratio.Range{Block: blockOf(int(object)), BlockBytes: bytes, To: bytes}).Bytes == 0 {
			r.Hits++
			found += float64(bytes)
		}

		if cache.Overfull() {
			return fmt.Errorf("bug in policy %s: Evict did not return a cached object", policy)
		}
		return nil
	})

	r.HitRatio, r.BytesRatio = float64(r.Hits)/float64(max(r.Accesses, 1)), found/max(read, 1)
	return r, err
}

func blockOf(object int) eviction.Key {
	return eviction.Key{File: dfs.FileVersion{Inode: dfs.InodeID(object)}}
}

func objectOf(key eviction.Key) int { return int(key.File.Inode) }

// Compare measures each policy at each cache size, given as a fraction of the total size of all
// objects. The results are ordered by policy and then by size.
func Compare(t *Trace, policies []string, shares []float64) ([]Result, error) {
	var all []Result
	total := t.Total()
	for _, policy := range policies {
		for _, share := range shares {
			r, err := Measure(t, policy, int64(math.Round(share*float64(total))))
			if err != nil {
				return nil, err
			}
			r.CacheShare = share
			all = append(all, r)
		}
	}
	return all, nil
}

// belady implements Belady's algorithm as an eviction.Policy. The caller sets now to the current
// access's index before each call.
type belady struct {
	next   []int32 // for each access, the index of the next one to the same object, or never
	now    int
	cached map[int]int // maps cached objects to their next access
	order  beladyHeap  // one entry per cached object, plus stale entries
}

// never is an index after every access.
const never = math.MaxInt32

// newBelady precomputes the next access for every access in the trace.
func newBelady(t *Trace) (*belady, error) {
	if t.Len() > MaxAccesses {
		return nil, fmt.Errorf("the policy %s takes at most %d accesses: leave it out", Optimum, MaxAccesses)
	}

	b := &belady{next: make([]int32, 0, t.Len()), now: -1, cached: map[int]int{}}
	last := slices.Repeat([]int32{never}, len(t.Bytes))
	return b, t.each(func(object int32) error {
		now := int32(len(b.next))
		if last[object] != never {
			b.next[last[object]] = now
		}

		last[object] = now
		b.next = append(b.next, never)
		return nil
	})
}

func (b *belady) recordAccess(key int) {
	b.cached[key] = int(b.next[b.now])
	heap.Push(&b.order, nextAccess{key, b.cached[key]})
	if len(b.order) > 2*len(b.cached) {
		b.order = slices.DeleteFunc(b.order, func(a nextAccess) bool { return a.at <= b.now })
		heap.Init(&b.order)
	}
}

func (b *belady) Add(key eviction.Key, _ int64) { b.recordAccess(objectOf(key)) }
func (b *belady) Touch(key eviction.Key)        { b.recordAccess(objectOf(key)) }
func (b *belady) Remove(key eviction.Key)       { delete(b.cached, objectOf(key)) }
func (b *belady) Len() int                      { return len(b.cached) }

// Evict removes the object whose next access is latest. It skips stale heap entries, which is
// cheaper than removing them on each access.
func (b *belady) Evict(func(eviction.Key) bool) (eviction.Key, bool) {
	for len(b.order) > 0 {
		last := heap.Pop(&b.order).(nextAccess)
		if at, ok := b.cached[last.key]; ok && at == last.at {
			delete(b.cached, last.key)
			return blockOf(last.key), true
		}
	}
	return eviction.Key{}, false
}

// nextAccess is an object and the index of its next access.
type nextAccess struct{ key, at int }

// beladyHeap is a max-heap by next access, with ties broken by the lowest key.
type beladyHeap []nextAccess

func (h beladyHeap) Len() int { return len(h) }
func (h beladyHeap) Less(i, j int) bool {
	return h[i].at > h[j].at || (h[i].at == h[j].at && h[i].key < h[j].key)
}
func (h beladyHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *beladyHeap) Push(x any)   { *h = append(*h, x.(nextAccess)) }
func (h *beladyHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
