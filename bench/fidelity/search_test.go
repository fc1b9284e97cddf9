//go:build e2e

package fidelity

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
)

// TestFitLine checks that fitLine recovers a line with non-negative coefficients, and never returns
// negative, infinite or NaN values.
func TestFitLine(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for range 2000 {
		a, b := 100*rnd.Float64(), 100*rnd.Float64()
		x1, x2 := 0.01+rnd.Float64(), 2+rnd.Float64()
		if ga, gb := fitLine(x1, a*x1+b, x2, a*x2+b); math.Abs(ga-a) > 1e-6 || math.Abs(gb-b) > 1e-6 {
			t.Fatalf("%v x + %v is fitted as %v x + %v", a, b, ga, gb)
		}
		y1, y2 := 200*(rnd.Float64()-0.5), 200*(rnd.Float64()-0.5)
		if ga, gb := fitLine(x1, y1, x2, y2); !(ga >= 0) || !(gb >= 0) || math.IsInf(ga+gb, 0) {
			t.Fatalf("(%v, %v) and (%v, %v) are fitted as %v x + %v", x1, y1, x2, y2, ga, gb)
		}
	}

	if a, b := fitLine(1, 5, 1, 7); a != 0 || b != 7 {
		t.Errorf("two points with the same x are fitted as %v x + %v", a, b)
	}
}

// TestSolveConverges checks that one step at least halves the error within the parameter's bounds,
// and leaves a parameter without effect unchanged.
func TestSolveConverges(t *testing.T) {
	w := Workload{Op: opStatus, Callers: 2, Workers: 1, Ops: 60}
	truth := testModel()
	real, err := simulate(truth, w, 0, 1)
	if err != nil {
		t.Fatal(err)
	}

	for _, start := range []float64{0, 5e3, 80e3} {
		f := &fitter{m: testModel()}
		f.m.LatencyNs = start
		before := math.Abs(medianNs(f.sim(real)) - medianNs(real))
		f.solve(&f.m.LatencyNs, real, medianNs, 1)
		after := math.Abs(medianNs(f.sim(real)) - medianNs(real))
		if f.err != nil || after > before/2 || f.m.LatencyNs < 0 || f.m.LatencyNs > maxParam {
			t.Errorf("from %v: latency %v, off by %v and before by %v: %v", start, f.m.LatencyNs, after, before, f.err)
		}
	}

	f := &fitter{m: testModel()}
	f.m.LatencyNs *= 2
	before := f.m.Store.CommitNs // has no effect on a stat
	f.solve(&f.m.Store.CommitNs, real, medianNs, 1)
	if f.m.Store.CommitNs != before {
		t.Errorf("a parameter without effect changed from %v to %v", before, f.m.Store.CommitNs)
	}

	f.err = errors.New("earlier")
	f.solve(&f.m.LatencyNs, real, medianNs, 1)
	if f.m.LatencyNs != 2*truth.LatencyNs {
		t.Error("solve continued after an error")
	}
}

// TestCopyOf checks that the copy shares no maps with the original.
func TestCopyOf(t *testing.T) {
	a := testModel()
	b := copyOf(a)
	x := b.Methods[streamMethod]
	x.Client.MessageNs++
	b.Methods[streamMethod], b.WakeupNs = x, b.WakeupNs+1
	delete(b.Operations, "status")
	if want := testModel(); a.Methods[streamMethod] != want.Methods[streamMethod] || a.WakeupNs != want.WakeupNs ||
		len(a.Operations) != len(want.Operations) {
		t.Error("changing the copy changed the original")
	}
}

// TestDriverRun checks on a real host that each operation runs once within the concurrency limit,
// and that an error stops the job.
func TestDriverRun(t *testing.T) { testenv.Virtual(t, testDriverRun) }

func testDriverRun(t *testing.T) {
	d := &driver{h: host.NewReal(), counts: &counts{}}
	var done, now, maximum atomic.Int64
	seen := make([]atomic.Int64, 100)
	s, err := d.run(t.Context(), 4, job{100, func(_ context.Context, i int) error {
		maximum.Store(max(maximum.Load(), now.Add(1)))
		defer now.Add(-1)
		seen[i].Add(1)
		done.Add(1)
		time.Sleep(100 * time.Microsecond)
		return nil
	}})
	if err != nil || s.Ops != 100 || done.Load() != 100 || maximum.Load() > 4 || s.Wall <= 0 {
		t.Errorf("%d operations, at most %d at a time, in %v: %v", done.Load(), maximum.Load(), s.Wall, err)
	}

	for i := range seen {
		if n := seen[i].Load(); n != 1 || s.Latencies[i] <= 0 {
			t.Errorf("operation %d was done %d times, and took %v", i, n, s.Latencies[i])
		}
	}

	broken := errors.New("no")
	done.Store(0)

	_, err = d.run(t.Context(), 2, job{10_000, func(_ context.Context, i int) error {
		done.Add(1)
		if i == 5 {
			return broken
		}
		return nil
	}})
	if !errors.Is(err, broken) || done.Load() == 10_000 {
		t.Errorf("%d operations, and %v", done.Load(), err)
	}

	if _, err := d.prepare(t.Context(), Workload{Op: "dance"}); err == nil || !strings.Contains(err.Error(), "dance") {
		t.Errorf("unknown operation: %v", err)
	}
}

// TestWorkloadNames checks the format of workload names.
func TestWorkloadNames(t *testing.T) {
	for want, w := range map[string]Workload{
		"status, 4 callers, 1 workers":                 {Op: opStatus, Callers: 4, Workers: 1},
		"list 500 entries, 1 callers, 1 workers":       {Op: opList, Callers: 1, Workers: 1, Entries: 500},
		"read cold 64 KiB, 8 callers, 3 workers":       {Op: opCold, Callers: 8, Workers: 3, Bytes: 64 * kib},
		"write MUST_CACHE 4 MiB, 4 callers, 1 workers": {Op: opWrite, Callers: 4, Workers: 1, Bytes: 4 * mib, Type: 1},
	} {
		if got := w.Name(); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}
