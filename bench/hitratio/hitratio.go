package hitratio

import (
	"container/heap"
	"fmt"
	"math"
	"slices"

	"github.com/forebay/forebay/system/worker/eviction"
)

// Optimum is Belady's: it evicts what is wanted again last, which takes knowing the future. No policy finds more objects when all have
// one size; when they differ it is a good bound and no strict one.
const Optimum = "optimum"

// Result is what one policy found in one cache.
//
// The first access to an object is a miss in every cache: no ratio reaches 1.
type Result struct {
	Trace      string  `json:"trace"`
	Policy     string  `json:"policy"`
	CacheShare float64 `json:"cache_share"` // of the size of all objects
	CacheBytes int64   `json:"cache_bytes"`
	Accesses   int     `json:"accesses"`
	Hits       int     `json:"hits"`
	HitRatio   float64 `json:"hit_ratio"`
	BytesRatio float64 `json:"bytes_hit_ratio"` // bytes found, of those read
}

// Measure runs a policy, one of eviction.Names or Optimum, over a trace with a cache of so many bytes. An object that is larger than the
// cache is never kept.
//
// The policy is asked as by a worker: Touch for what is there, Add for what has come, Evict until there is room. It may
// evict everything, as nothing is pinned or being written.
func Measure(t *Trace, policy string, cacheBytes int64) (Result, error) {
	var p eviction.Policy[int]
	if policy == Optimum {
		p = newBelady(t)
	} else if p = eviction.New[int](policy); p == nil || policy == "" {
		return Result{}, fmt.Errorf("there is no policy %q: want one of %v", policy, append(eviction.Names(), Optimum))
	}
	r := Result{Trace: t.Name, Policy: policy, CacheBytes: cacheBytes, Accesses: len(t.Accesses)}
	cached, used, read, found := make([]bool, len(t.Bytes)), int64(0), 0.0, 0.0
	for at, id := range t.Accesses {
		if b, ok := p.(*belady); ok {
			b.now = at
		}
		bytes := t.Bytes[id]
		read += float64(bytes)
		if cached[id] {
			p.Touch(int(id))
			r.Hits++
			found += float64(bytes)
			continue
		}
		if bytes > cacheBytes {
			continue
		}
		for used+bytes > cacheBytes {
			victim, ok := p.Evict(func(int) bool { return true })
			if !ok || !cached[victim] {
				return Result{}, fmt.Errorf("%s evicted object %d, %v, which was not cached: the policy is broken", policy, victim, ok)
			}
			cached[victim] = false
			used -= t.Bytes[victim]
		}
		p.Add(int(id), bytes)
		cached[id] = true
		used += bytes
	}
	r.HitRatio, r.BytesRatio = float64(r.Hits)/float64(max(r.Accesses, 1)), found/max(read, 1)
	return r, nil
}

// Compare measures policies with caches of some shares of the size of all objects, in this order.
//
// A share of 1 has room for all objects, and shows the most that any policy can find.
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

// belady is the optimum as a policy. Its owner sets now before each call.
//
// Old entries stay in order until they come to its top, so that it holds one for each access at most.
type belady struct {
	next   []int // of each access: the next one to the same object, or never
	now    int
	cached map[int]int // to the object's next access
	order  beladyHeap  // has an entry for each cached object, and old ones whose next access is past
}

// never is later than every access.
const never = math.MaxInt

// newBelady reads the trace from its end, so that each access knows when its key is wanted next.
func newBelady(t *Trace) *belady {
	b := &belady{next: make([]int, len(t.Accesses)), cached: map[int]int{}}
	after := slices.Repeat([]int{never}, len(t.Bytes))
	for i := len(t.Accesses) - 1; i >= 0; i-- {
		b.next[i], after[t.Accesses[i]] = after[t.Accesses[i]], i
	}
	return b
}

func (b *belady) note(key int) {
	b.cached[key] = b.next[b.now]
	heap.Push(&b.order, wanted{key, b.next[b.now]})
}

func (b *belady) Add(key int, _ int64) { b.note(key) }
func (b *belady) Touch(key int)        { b.note(key) }
func (b *belady) Remove(key int)       { delete(b.cached, key) }
func (b *belady) Len() int             { return len(b.cached) }

// Evict gives up the key that is wanted latest. The heap has an entry for each time that a key was touched, of which only the last one counts: the others are
// passed over here, which is cheaper than to look for them each time.
func (b *belady) Evict(func(int) bool) (int, bool) {
	for len(b.order) > 0 {
		last := heap.Pop(&b.order).(wanted)
		if at, ok := b.cached[last.key]; ok && at == last.at {
			delete(b.cached, last.key)
			return last.key, true
		}
	}
	return 0, false
}

// wanted is an object and its next access.
type wanted struct{ key, at int }

// beladyHeap has what is wanted last on top; of what is never wanted again, the first object.
type beladyHeap []wanted

func (h beladyHeap) Len() int { return len(h) }
func (h beladyHeap) Less(i, j int) bool {
	return h[i].at > h[j].at || h[i].at == h[j].at && h[i].key < h[j].key
}
func (h beladyHeap) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *beladyHeap) Push(x any)   { *h = append(*h, x.(wanted)) }
func (h *beladyHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
