package hitratio

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/forebay/forebay/system/worker/eviction"
)

// TestByHand checks hit counts that were worked out by hand from each policy's paper. The first
// trace is the one from Belady's anomaly.
func TestByHand(t *testing.T) {
	for _, test := range []struct {
		accesses string
		cache    int64
		want     map[string]int
	}{
		{"1 2 3 4 1 2 5 1 2 3 4 5", 3, map[string]int{"lru": 2, "sieve": 2, "s3-fifo": 2, Optimum: 5}},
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
		trace, err := Read("by hand", strings.NewReader(strings.ReplaceAll(test.accesses, " ", "\n")))
		if err != nil {
			t.Fatal(err)
		}

		for policy, want := range test.want {
			r, err := Measure(trace, policy, test.cache)
			if err != nil || r.Hits != want || r.HitRatio != float64(want)/float64(len(trace.Accesses)) ||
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
			trace.Accesses = append(trace.Accesses, r.Int32N(6))
		}

		want := optimumByForce(trace.Accesses, nil, 3)
		for _, policy := range append(eviction.Names(), Optimum) {
			got, err := Measure(trace, policy, 3)
			if err != nil || got.Hits > want || (policy == Optimum && got.Hits != want) {
				t.Errorf("%v: %s has %d hits, %v; the optimum is %d", trace.Accesses, policy, got.Hits, err, want)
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
			if r.CacheShare == 1 && r.Hits != len(trace.Accesses)-len(trace.Bytes) {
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
	one.Accesses = one.Accesses[:6000]
	first, err := Measure(&one, "epoch", 300)
	if err != nil {
		t.Fatal(err)
	}

	both, err := Measure(&b.trace, "epoch", 300)
	if second := both.Hits - first.Hits; err != nil || second < 900 || first.Hits < 1300 {
		t.Errorf("%d hits on the first set and %d on the second, %v; the optimum is 1500 each", first.Hits, second, err)
	}
}

// TestRead checks valid trace files and the errors for invalid ones.
func TestRead(t *testing.T) {
	for _, test := range []struct {
		text     string
		accesses []int32
		bytes    []int64
		err      string
	}{
		{"a\nb\na\n", []int32{0, 1, 0}, []int64{1, 1}, ""},
		{"key,bytes\n# a remark\n/data/x,100\n\n\"a,b\", 7\n/data/x,9\n", []int32{0, 1, 0}, []int64{100, 7}, ""},
		{"a,1\r\nkey,2\r\n", []int32{0, 1}, []int64{1, 2}, ""},
		{"", nil, nil, "no accesses"},
		{"key,bytes\n", nil, nil, "no accesses"},
		{"a\nb,0\n", nil, nil, `line 2: "b,0"`},
		{"a,many\n", nil, nil, `line 1: "a,many"`},
		{"a\n\nb,1,2\n", nil, nil, "line 3"},
		{"a,-5", nil, nil, "at least 1 byte"},
		{"\"a", nil, nil, "line 1"},
	} {
		trace, err := Read("file", strings.NewReader(test.text))
		if test.err != "" {
			if err == nil || !strings.Contains(err.Error(), test.err) || !strings.Contains(err.Error(), "trace file") {
				t.Errorf("%q: %v", test.text, err)
			}
			continue
		}

		if err != nil || !reflect.DeepEqual(trace.Accesses, test.accesses) ||
			!reflect.DeepEqual(trace.Bytes, test.bytes) {
			t.Errorf("%q: %+v, %v", test.text, trace, err)
		}
	}
}

// TestInvalidArguments checks that unknown names and invalid lengths are rejected with the valid
// values.
func TestInvalidArguments(t *testing.T) {
	trace := &Trace{Accesses: []int32{0}, Bytes: []int64{1}}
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
