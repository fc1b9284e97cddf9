package hitratio

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/workloads/trace"
)

// TestByHand checks hit counts that were derived step by step from each policy's paper. The first
// trace is the one from Belady's anomaly.
func TestByHand(t *testing.T) {
	for _, test := range []struct {
		accesses string
		cache    int64
		want     map[string]int
	}{
		{"1 2 3 4 1 2 5 1 2 3 4 5", 3, map[string]int{"lru": 2, "sieve": 2, "s3-fifo": 3, Optimum: 5}},
		{"1 2 3 4 1 2 5 1 2 3 4 5", 4, map[string]int{"lru": 4, Optimum: 6}},
		// Object a is accessed twice before a scan. S3-FIFO would keep a only after three accesses.
		{"a a b c d e a", 3,
			map[string]int{"lru": 1, "s3-fifo": 1, "sieve": 2, "w-tinylfu": 2, "epoch": 2, Optimum: 2}},
		{"a a a b c d e a", 3,
			map[string]int{"lru": 2, "s3-fifo": 3, "sieve": 3, "w-tinylfu": 3, "epoch": 3, Optimum: 3}},
		// Three epochs read the objects in the same order, so LRU never hits.
		{"1 2 3 4 1 2 3 4 1 2 3 4", 2, map[string]int{"lru": 0, "epoch": 3, Optimum: 3}},
		{"1 1 1", 0, map[string]int{"lru": 0, Optimum: 0}}, // the object is larger than the cache
	} {
		trace, err := read(t, strings.ReplaceAll(test.accesses, " ", "\n"))
		if err != nil {
			t.Fatal(err)
		}

		for policy, want := range test.want {
			r, err := Measure(trace, policy, test.cache)
			if err != nil || r.Hits != want || r.HitRatio != float64(want)/float64(trace.Len()) ||
				r.BytesRatio != r.HitRatio {
				t.Errorf("%s, %s with %d: %+v, %v; want %d hits", test.accesses, policy, test.cache, r, err, want)
			}
		}
	}
}

// optimumByForce returns the maximum number of hits by trying every choice of victims.
func optimumByForce(accesses []int32, cached map[int32]bool, capacity int) int {
	if len(accesses) == 0 {
		return 0
	}

	first, rest := accesses[0], accesses[1:]
	if cached[first] {
		return 1 + optimumByForce(rest, cached, capacity)
	}

	with := func(without int32) int {
		next := map[int32]bool{first: true}
		for key := range cached {
			if key != without {
				next[key] = true
			}
		}
		return optimumByForce(rest, next, capacity)
	}

	if len(cached) < capacity {
		return with(-1)
	}

	best := 0
	for victim := range cached {
		best = max(best, with(victim))
	}
	return best
}

// TestOptimum checks that Belady's algorithm matches an exhaustive search, and that no policy
// exceeds it.
func TestOptimum(t *testing.T) {
	r := rand.New(rand.NewPCG(4, 4))
	for range 60 {
		trace := &Trace{Bytes: []int64{1, 1, 1, 1, 1, 1}}
		for range 14 {
			trace.accesses = append(trace.accesses, r.Int32N(6))
		}

		want := optimumByForce(trace.accesses, nil, 3)
		for _, policy := range append(eviction.Names(), Optimum) {
			got, err := Measure(trace, policy, 3)
			if err != nil || got.Hits > want || (policy == Optimum && got.Hits != want) {
				t.Errorf("%v: %s has %d hits, %v; the optimum is %d", trace.accesses, policy, got.Hits, err, want)
			}
		}
	}
}

// TestGenerated checks that synthetic traces are deterministic and rank the policies as expected.
func TestGenerated(t *testing.T) {
	ratios := map[string]float64{}
	for _, name := range Generators {
		trace, err := Generate(name, 40_000, 3)
		if err != nil {
			t.Fatal(err)
		}

		if again, _ := Generate(name, 40_000, 3); !reflect.DeepEqual(trace, again) {
			t.Errorf("%s: the same seed produced two different traces", name)
		}
		if other, _ := Generate(name, 40_000, 4); reflect.DeepEqual(trace, other) {
			t.Errorf("%s: two different seeds produced the same trace", name)
		}

		results, err := Compare(trace, append(eviction.Names(), Optimum), []float64{.1, 1})
		if err != nil {
			t.Fatal(err)
		}

		for _, r := range results {
			if r.CacheShare == 1 && r.Hits != trace.Len()-len(trace.Bytes) {
				t.Errorf("%s, %s: %d hits in a cache that holds all", name, r.Policy, r.Hits)
			}
			if r.CacheShare < 1 {
				ratios[name+" "+r.Policy] = r.HitRatio
			}
		}
	}

	for _, order := range []string{
		"zipf lru < zipf sieve", "zipf lru < zipf s3-fifo", "zipf lru < zipf w-tinylfu", "zipf s3-fifo < zipf optimum",
		"scans lru < scans s3-fifo", "scans lru < scans sieve", "epochs lru < epochs s3-fifo",
		"epochs w-tinylfu < epochs epoch",
		"epochs epoch < epochs optimum", "olap lru < olap optimum",
	} {
		less, more, _ := strings.Cut(order, " < ")
		if !(ratios[less] < ratios[more]) {
			t.Errorf("not %s: %.4f and %.4f", order, ratios[less], ratios[more])
		}
	}

	if got := ratios["epochs epoch"]; got < .08 {
		// The cache holds a tenth of the files and the first of ten epochs always misses, so the
		// best possible hit ratio is 0.09.
		t.Errorf("the epoch policy's hit ratio is %.4f, want nearly .09", got)
	}
}

// TestEpochsOfAnotherSet checks that the epoch policy adapts to a new data set within a few epochs.
func TestEpochsOfAnotherSet(t *testing.T) {
	b := newBuilder[int]("two sets")
	r := rand.New(rand.NewPCG(1, 1))
	for epoch := range 12 {
		for _, file := range r.Perm(1000) {
			b.add(epoch/6*1000+file, 1)
		}
	}

	one := b.trace
	one.accesses = one.accesses[:6000]
	first, err := Measure(&one, "epoch", 300)
	if err != nil {
		t.Fatal(err)
	}

	both, err := Measure(&b.trace, "epoch", 300)
	if second := both.Hits - first.Hits; err != nil || second < 900 || first.Hits < 1300 {
		t.Errorf("%d hits on the first set and %d on the second, %v; the optimum is 1500 each", first.Hits, second, err)
	}
}

// read returns the trace in text.
func read(t *testing.T, text string) (*Trace, error) {
	log, err := trace.Load(t.Context(), []string{"-"}, trace.Options{Stdin: strings.NewReader(text)})
	if err != nil {
		return nil, err
	}
	return FromLog("test", log)
}

// TestFromLog checks that only reads count, and that an object keeps its first size.
func TestFromLog(t *testing.T) {
	got, err := read(t, "op,key,size\nput,c,5\nget,a,100\nget,b,\nget,a,900\nhead,a,100")
	if err != nil || got.Len() != 3 || !reflect.DeepEqual(got.Bytes, []int64{100, 1}) {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := read(t, "op,key\nput,a"); err == nil {
		t.Error("a trace without reads was accepted")
	}
}

// TestInvalidArguments checks that unknown names and invalid lengths are rejected with the valid
// values.
func TestInvalidArguments(t *testing.T) {
	trace := &Trace{accesses: []int32{0}, Bytes: []int64{1}}
	for _, policy := range []string{"", "LRU", "fifo"} {
		if _, err := Compare(trace, []string{policy}, []float64{1}); err == nil ||
			!strings.Contains(err.Error(), fmt.Sprintf("%q", policy)) || !strings.Contains(err.Error(), "sieve") {
			t.Errorf("%q: %v", policy, err)
		}
	}

	if _, err := Generate("random", 1000, 1); err == nil || !strings.Contains(err.Error(), "olap") {
		t.Error(err)
	}

	for _, accesses := range []int{-1, 0, 99, MaxAccesses + 1} {
		if _, err := Generate("zipf", accesses, 1); err == nil {
			t.Errorf("a trace of %d accesses was accepted", accesses)
		}
	}
}

// TestS3FIFOMatchesLibCacheSim checks the exact hits that libCacheSim 0.3.5 has with its default
// parameters. The loop depends on the number of ghosts, and on how the empty cache is filled.
func TestS3FIFOMatchesLibCacheSim(t *testing.T) {
	for name, want := range map[string][]int{
		"loop": {437, 3420, 8892, 10052}, "skew": {3864, 11200, 15993, 17735},
		"scan": {2951, 8383, 11996, 13057}, "shift": {1685, 12401, 17928, 18429},
	} {
		b := newBuilder[int](name)
		x := 1
		for i := range 20_000 {
			x = x * 48271 % (1<<31 - 1) // This generator is easy to repeat in any language.
			switch {
			case name == "loop":
				b.add(i%1000, 1)
			case name == "shift":
				b.add(i/2500*150+x%300, 1)
			case name == "scan" && i%4000 >= 3000:
				b.add(10_000+i, 1)
			default:
				b.add((x%2000)*(x/2000%2000)*(x/4_000_000%500)/1_000_000, 1)
			}
		}

		for i, objects := range []int64{25, 200, 520, 800} {
			if r, err := Measure(&b.trace, "s3-fifo", objects); err != nil || r.Hits != want[i] {
				t.Errorf("%s with %d objects: %d hits, %v; want %d", name, objects, r.Hits, err, want[i])
			}
		}
	}
}
