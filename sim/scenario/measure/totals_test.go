package measure

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
)

// TestTotals checks the sums, peaks and averages of a series, including an empty one.
func TestTotals(t *testing.T) {
	if got := (&Series{}).totals(); got != (Totals{}) {
		t.Errorf("of nothing: %+v", got)
	}

	s := Series{Step: time.Second, Samples: []Sample{
		{At: spec.WarmUp + time.Second, Operations: 10, Failed: 2, Hits: 3, Misses: 1, MasterCores: 0.5, MasterQueue: 4,
			StoreReadBytes: 1, StoreWriteBytes: 2, StoreRequests: 3, StoreFailed: 1},
		{At: spec.WarmUp + 4*time.Second, Operations: 4, Hits: 3, Misses: 1, MasterCores: 1.5, MasterQueue: 3,
			StoreReadBytes: 10, StoreWriteBytes: 20, StoreRequests: 30},
	}}

	want := Totals{
		PerSecond: 3, Hits: 6, Misses: 2, HitRatio: 0.75, MasterCores: 1, MasterPeak: 1.5, MasterQueue: 4,
		StoreRead: 11, StoreWritten: 22, StoreRequests: 33, StoreFailed: 1,
	}
	if got := s.totals(); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}

	s.Samples = s.Samples[:1]
	s.Samples[0].At = spec.WarmUp // the workload has not started
	if got := s.totals(); got.PerSecond != 0 {
		t.Errorf("%v operations per second during the warm-up", got.PerSecond)
	}
}

// TestCounterDelta checks that a decreasing counter is treated as a reset.
func TestCounterDelta(t *testing.T) {
	before := map[*world.Node]int64{}
	a, b := &world.Node{}, &world.Node{}
	for i, step := range []struct {
		n         *world.Node
		now, want int64
	}{{a, 5, 5}, {a, 5, 0}, {b, 2, 2}, {a, 9, 4}, {a, 3, 3}, {a, 0, 0}, {a, 4, 4}, {b, 3, 1}} {
		if got := counterDelta(before, step.n, step.now); got != step.want {
			t.Errorf("step %d: %d, want %d", i, got, step.want)
		}
	}
}

// TestPrintImpacts checks that unobserved values print as a dash and that a long table is
// truncated.
func TestPrintImpacts(t *testing.T) {
	var out bytes.Buffer
	r := &Report{}
	if err := r.printImpacts(&out); err != nil || out.Len() != 0 {
		t.Errorf("without faults: %q, %v", &out, err)
	}

	r.Impacts = []*FaultImpact{
		{Kind: "kill-leader", At: 3 * time.Second, Failed: 2, LastFailure: 1500 * time.Millisecond,
			Serving: 700 * time.Millisecond, Complete: 1234567 * time.Microsecond, Blocks: 9},
	}
	for range maxPrintedImpacts + 4 {
		r.Impacts = append(r.Impacts, &FaultImpact{Kind: "cut-zone"})
	}

	if err := r.printImpacts(&out); err != nil {
		t.Fatal(err)
	}

	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	if len(lines) != 1+maxPrintedImpacts+1 || !strings.Contains(lines[len(lines)-1], "and 5 more") {
		t.Errorf("%d lines, the last %q", len(lines), lines[len(lines)-1])
	}

	if got := strings.Join(strings.Fields(lines[1]), " "); got != "kill-leader 3s 0s 2 1.5s 0s 700ms 1.23s 9" {
		t.Errorf("leader crash: %q", got)
	}
	if got := strings.Join(strings.Fields(lines[2]), " "); got != "cut-zone 0s 0s 0 - 0s - - -" {
		t.Errorf("fault without impact: %q", got)
	}
}

// TestPrintTotals checks that the cache and under-store lines appear only if they were used.
func TestPrintTotals(t *testing.T) {
	for _, tt := range []struct {
		totals       Totals
		cache, store bool
	}{{Totals{PerSecond: 5}, false, false}, {Totals{Misses: 4}, true, false},
		{Totals{StoreRequests: 1, StoreRead: 3e6}, false, true}} {
		var out bytes.Buffer
		(&Report{Totals: tt.totals}).printTotals(&out)
		if strings.Contains(out.String(), "cache hits") != tt.cache ||
			strings.Contains(out.String(), "under store") != tt.store ||
			!strings.Contains(out.String(), "busiest master") {
			t.Errorf("%+v:\n%s", tt.totals, &out)
		}
	}
}
