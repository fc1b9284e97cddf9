//go:build e2e

package savings

import (
	"context"
	"errors"
	"fmt"
	"math"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads/trace"
)

func analyze(t *testing.T, text string, c Config) (*Report, error) {
	t.Helper()
	return Analyze(t.Context(), planOf(t, text), c)
}

func planOf(t *testing.T, text string) *trace.Plan {
	t.Helper()
	log, err := trace.Load(t.Context(), []string{"-"}, trace.Options{Stdin: strings.NewReader(text)})
	if err != nil {
		t.Fatal(err)
	}

	plan, err := trace.NewPlan(t.Context(), log)
	if err != nil {
		t.Fatal(err)
	}
	return plan
}

// TestByHand checks the requests and the cost of reading 1 GiB five times in an hour.
func TestByHand(t *testing.T) {
	text := "time,key,size\n"
	for _, second := range []int{0, 900, 1800, 2700, 3599} {
		text += fmt.Sprintf("%d,model,%d\n", second, gigabyte)
	}

	for _, test := range []struct {
		sync     time.Duration
		transfer float64
		heads    int64
		answer   string
	}{{dfs.SyncAuto, 0, 5, "a month more"}, {dfs.SyncNever, 0.09, 1, "would save"}} {
		c := Config{CacheBytes: []int64{2 * gigabyte}, SyncInterval: test.sync, Prices: DefaultPrices}
		c.Prices.Transfer = test.transfer
		r, err := analyze(t, text, c)
		if err != nil {
			t.Fatal(err)
		}

		// There are 4 first and 120 periodic health checks, and the first lookup has a listing.
		want := Traffic{Gets: 257, Heads: test.heads, Lists: 125, Bytes: gigabyte + 125*300}
		cost := 730*(float64(257+test.heads)*0.0004/1000+125*0.005/1000+test.transfer) + 2*0.08
		e := r.Caches[0]
		if e.Store != want || e.HitRatio != 0.8 || math.Abs(e.Cost.Total-cost) > 0.005 ||
			r.NoCache.Store != (Traffic{Gets: 5, Bytes: 5 * gigabyte}) || !strings.Contains(r.Answer, test.answer) {
			t.Errorf("want %+v for $%.2f, got\n%v", want, cost, r)
		}
	}
}

// TestRevalidation checks each clause of the formula, in a bucket of 10 pages.
func TestRevalidation(t *testing.T) {
	// requests returns a request for each of n objects in each of some directories.
	requests := func(second int, op string, dirs, n int) (text string) {
		for i := range dirs * n {
			text += fmt.Sprintf("%d,%s,d%d/%d,1\n", second, op, i%dirs, i/dirs)
		}
		return text
	}

	var others strings.Builder
	for i := range 9500 {
		fmt.Fprintf(&others, "1000,put,other/%d,1\n", i)
	}

	for name, test := range map[string]struct {
		log          string
		sync         time.Duration
		heads, lists int64
	}{
		"few objects":        {requests(0, "get", 1, 3) + requests(5, "get", 1, 3), time.Minute, 3, 3},
		"a second interval":  {requests(0, "get", 1, 3) + requests(60, "get", 1, 3), time.Minute, 6, 3},
		"never":              {requests(0, "get", 1, 3) + requests(900, "get", 1, 3), dfs.SyncNever, 3, 3},
		"always":             {requests(0, "get", 1, 1) + requests(0, "get", 1, 1), 0, 2, 1},
		"auto with pauses":   {"0,get,a,1\n300,get,a,1\n500,get,a,1\n", dfs.SyncAuto, 3, 1},
		"auto after a write": {"0,put,a,1\n5,get,a,1\n5,get,a,1\n5,get,a,1\n", dfs.SyncAuto, 3, 0},
		"auto lists again":   {"0,list,d0,\n1,list,d0,\n", dfs.SyncAuto, 0, 2},
		"a directory":        {requests(0, "get", 1, 100) + requests(60, "get", 1, 100), time.Minute, 8, 6},
		"a listing":          {"0,list,d0,\n" + requests(60, "get", 1, 2), time.Minute, 2, 1},
		"many directories":   {requests(0, "get", 100, 2) + requests(60, "get", 100, 2), time.Minute, 80, 60},
	} {
		r, err := analyze(t, "time,op,key,size\n"+test.log+others.String(),
			Config{CacheBytes: []int64{gigabyte}, SyncInterval: test.sync})
		if err != nil {
			t.Fatal(err)
		}
		if got := r.Caches[0].Metadata; got.Heads != test.heads || got.Lists != test.lists {
			t.Errorf("%s: got %+v, want %d HEADs and %d LISTs", name, got, test.heads, test.lists)
		}
	}
}

// TestShapes checks that reports are deterministic, and that a large cache fetches nothing twice.
func TestShapes(t *testing.T) {
	for _, shape := range Shapes {
		text := string(shape.Generate(30*time.Second, 1))
		c := Config{CacheBytes: []int64{minCacheBytes, gigabyte}, SyncInterval: 10 * time.Second}
		r, err := analyze(t, text, c)
		if again, _ := analyze(t, text, c); err != nil || !reflect.DeepEqual(r, again) {
			t.Fatalf("%s: two reports differ: %v", shape.Name, err)
		}

		small, large := r.Caches[0], r.Caches[1]
		if large.Fetches.Bytes > r.DataBytes || large.HitRatio <= small.HitRatio {
			t.Errorf("%s:\n%v", shape.Name, r)
		}
	}
}

// TestNeedsTimesAndSizes checks that no cost is made up for a trace that cannot have one.
func TestNeedsTimesAndSizes(t *testing.T) {
	for _, text := range []string{"key,size\na,1", "key,time\na,1\na,2"} {
		if _, err := analyze(t, text, Config{}); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

// TestSmallHotSet checks that the default sizes find a cache that pays among terabytes of cold
// data.
func TestSmallHotSet(t *testing.T) {
	text := "time,op,key,size\n0,stat,cold,50000000000000\n"
	for day := range 30 {
		text += fmt.Sprintf("%d,read,hot,%d\n", day*86400, gigabyte)
	}

	c := Config{Prices: DefaultPrices}
	c.Prices.Transfer = 0.09
	if r, err := analyze(t, text, c); err != nil || !r.Saves() {
		t.Errorf("%v\n%v", err, r)
	}
}

// TestCancel checks that a canceled prediction stops.
func TestCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	plan := planOf(t, "key,offset,length\na,1,1000000000")
	e, err := predict(ctx, plan, gigabyte, func() {})
	if !errors.Is(err, context.Canceled) || e.Fetches.Bytes > 0 {
		t.Errorf("fetched %d bytes: %v", e.Fetches.Bytes, err)
	}
}
