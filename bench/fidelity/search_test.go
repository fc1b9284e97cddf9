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
)

// TestLine: a fit through two points that lie on a line with costs of nothing or more is that line; through any others neither cost is
// below nothing, and none is no number.
func TestLine(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	for range 2000 {
		a, b := 100*rnd.Float64(), 100*rnd.Float64()
		x1, x2 := 0.01+rnd.Float64(), 2+rnd.Float64()
		if ga, gb := line(x1, a*x1+b, x2, a*x2+b); math.Abs(ga-a) > 1e-6 || math.Abs(gb-b) > 1e-6 {
			t.Fatalf("%v x + %v is fitted as %v x + %v", a, b, ga, gb)
		}
		y1, y2 := 200*(rnd.Float64()-0.5), 200*(rnd.Float64()-0.5)
		if ga, gb := line(x1, y1, x2, y2); !(ga >= 0) || !(gb >= 0) || math.IsInf(ga+gb, 0) {
			t.Fatalf("(%v, %v) and (%v, %v) are fitted as %v x + %v", x1, y1, x2, y2, ga, gb)
		}
	}
	if a, b := line(1, 5, 1, 7); a != 0 || b != 7 {
		t.Errorf("two points above each other are %v x + %v", a, b)
	}
}

// TestSolveMovesTowards: one step brings a metric nearer to what it should be, for figures that have an effect, and leaves those that have none;
// no figure leaves its bounds.
func TestSolveMovesTowards(t *testing.T) {
	w := Workload{Op: opStatus, Callers: 2, Workers: 1, Ops: 60}
	truth := known()
	real, err := simulate(truth, w, 0, 1)
	if err != nil {
		t.Fatal(err)
	}
	for _, start := range []float64{0, 5e3, 80e3} {
		f := &fitting{m: known()}
		f.m.LatencyNs = start
		before := math.Abs(medianNs(f.sim(real)) - medianNs(real))
		f.solve(&f.m.LatencyNs, real, medianNs, 1)
		after := math.Abs(medianNs(f.sim(real)) - medianNs(real))
		if f.err != nil || after > before/2 || f.m.LatencyNs < 0 || f.m.LatencyNs > maxFigure {
			t.Errorf("from %v: latency %v, off by %v and before by %v: %v", start, f.m.LatencyNs, after, before, f.err)
		}
	}
	f := &fitting{m: known()}
	f.m.LatencyNs *= 2
	before := f.m.Store.CommitNs // no status commits anything
	if f.solve(&f.m.Store.CommitNs, real, medianNs, 1); f.m.Store.CommitNs != before {
		t.Errorf("a figure without an effect went from %v to %v", before, f.m.Store.CommitNs)
	}
	f.err = errors.New("earlier")
	if f.solve(&f.m.LatencyNs, real, medianNs, 1); f.m.LatencyNs != 2*truth.LatencyNs {
		t.Error("the search goes on after an error")
	}
}

// TestCopyOf: candidates of a search share nothing that one of them changes.
func TestCopyOf(t *testing.T) {
	a := known()
	b := copyOf(a)
	x := b.Methods[streamMethod]
	x.Client.MessageNs++
	b.Methods[streamMethod], b.WakeupNs = x, b.WakeupNs+1
	delete(b.Operations, "status")
	if want := known(); a.Methods[streamMethod] != want.Methods[streamMethod] || a.WakeupNs != want.WakeupNs || len(a.Operations) != len(want.Operations) {
		t.Error("a change of the copy is one of the model")
	}
}

// TestDriverRun: each operation is done once, by as many callers as were asked for at a time; an error ends the others and is told, and so
// is the end of the caller's time.
func TestDriverRun(t *testing.T) {
	d := &driver{h: host.NewReal(), counts: &counts{}}
	var done, now, most atomic.Int64
	seen := make([]atomic.Int64, 100)
	s, err := d.run(t.Context(), 4, job{100, func(_ context.Context, i int) error {
		most.Store(max(most.Load(), now.Add(1)))
		defer now.Add(-1)
		seen[i].Add(1)
		done.Add(1)
		time.Sleep(100 * time.Microsecond)
		return nil
	}})
	if err != nil || s.Ops != 100 || done.Load() != 100 || most.Load() > 4 || s.Wall <= 0 {
		t.Errorf("%d operations, at most %d at a time, in %v: %v", done.Load(), most.Load(), s.Wall, err)
	}
	for i := range seen {
		if n := seen[i].Load(); n != 1 || s.Latencies[i] <= 0 {
			t.Errorf("operation %d was done %d times, and took %v", i, n, s.Latencies[i])
		}
	}
	broken := errors.New("no")
	done.Store(0)
	_, err = d.run(t.Context(), 2, job{10_000, func(_ context.Context, i int) error {
		if done.Add(1); i == 5 {
			return broken
		}
		return nil
	}})
	if !errors.Is(err, broken) || done.Load() == 10_000 {
		t.Errorf("%d operations, and %v", done.Load(), err)
	}
	if _, err := d.prepare(t.Context(), Workload{Op: "dance"}); err == nil || !strings.Contains(err.Error(), "dance") {
		t.Errorf("an operation that there is not: %v", err)
	}
}

// TestWorkloadNames: what is run can be read, with units.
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
