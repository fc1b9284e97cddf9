//go:build e2e

package fidelity

import (
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// TestWhy checks that why lists exactly the quantities that differ significantly, with their signs.
func TestWhy(t *testing.T) {
	same := Sample{ClientCPU: 100, MasterCPU: 50, WorkerCPU: 20, Messages: 2, Entries: 1}
	for _, tt := range []struct {
		name      string
		real, sim func(*Sample)
		want      string
	}{
		{"nothing", nil, nil, "CPU time and messages agree: waits (disk, network, queues) do not"},
		{"client CPU", nil, func(s *Sample) { s.ClientCPU = 150 }, "client CPU +50%"},
		{"master CPU", nil, func(s *Sample) { s.MasterCPU = 25 }, "master CPU -50%"},
		{"two at once", nil, func(s *Sample) {
			s.WorkerCPU, s.Entries = 40, 0.5
		}, "worker CPU +100%, journal entries -50%"},
		{"messages", nil, func(s *Sample) { s.Messages = 3 }, "metadata messages +50%"},
		{"small differences", nil, func(s *Sample) {
			s.ClientCPU, s.Messages = 110, 2.2
		}, "CPU time and messages agree: waits (disk, network, queues) do not"},
		{"a worker that did nothing", func(s *Sample) {
			s.WorkerCPU = 0.5
		}, nil, "CPU time and messages agree: waits (disk, network, queues) do not"},
		{"others", func(s *Sample) { s.Others = 0.4 }, nil, "other processes used 40% of the machine"},
	} {
		row := Row{Measured: same, Simulated: same}
		if tt.real != nil {
			tt.real(&row.Measured)
		}
		if tt.sim != nil {
			tt.sim(&row.Simulated)
		}
		if got := row.why(); got != tt.want {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
	}
}

// TestAggregateProperties checks on random rows that about half of the rows lie within each
// reported median error, that Worst holds the largest errors in order, and that ByOperation covers
// every row.
func TestAggregateProperties(t *testing.T) {
	for seed := range uint64(50) {
		rng := rand.New(rand.NewPCG(seed, 6))
		var r Report
		for range 1 + rng.IntN(30) {
			real := Sample{
				Workload:   Workload{Op: []string{opStatus, opMkdir, opWarm}[rng.IntN(3)], Callers: rng.IntN(100)},
				Throughput: 100, Median: time.Millisecond, P99: time.Second,
			}
			sim := real
			sim.Throughput = 200 * rng.Float64()
			sim.Median = time.Duration(2 * rng.Float64() * float64(time.Millisecond))
			r.Rows = append(r.Rows, compare(real, sim))
		}

		r.aggregate()
		within := func(limit float64, of func(Row) float64) (n int) {
			for _, x := range r.Rows {
				if math.Abs(of(x)) <= limit {
					n++
				}
			}
			return n
		}

		half := (len(r.Rows) + 1) / 2
		if n := within(r.ThroughputError, func(x Row) float64 { return x.Throughput }); n < half || n > half+1 {
			t.Errorf("seed %d: %d of %d rows are within the median error of throughput", seed, n, len(r.Rows))
		}
		if n := within(r.LatencyError, func(x Row) float64 { return x.Latency }); n < half || n > half+1 {
			t.Errorf("seed %d: %d of %d rows are within the median error of latency", seed, n, len(r.Rows))
		}

		grouped := 0
		for _, g := range r.ByOperation {
			grouped += g.Rows
		}

		if grouped != len(r.Rows) || len(r.Worst) != min(worstRows, len(r.Rows)) {
			t.Errorf("seed %d: %d of %d rows in groups, %d worst", seed, grouped, len(r.Rows), len(r.Worst))
		}

		if !slices.IsSortedFunc(r.Worst, func(a, b Cause) int {
			return int(math.Copysign(1, math.Abs(b.Error)-math.Abs(a.Error)))
		}) {
			t.Errorf("seed %d: the worst are not in order: %+v", seed, r.Worst)
		}

		minimum := math.Abs(r.Worst[len(r.Worst)-1].Error)
		if n := within(minimum, Row.worst); n < len(r.Rows)-len(r.Worst)+1 {
			t.Errorf("seed %d: %d rows are within %.2f, the smallest error in Worst", seed, n, minimum)
		}
		if lines := strings.Count(r.withModel().Table(), "\n| "); lines != 3+len(r.Rows)+len(r.ByOperation) {
			t.Errorf("seed %d: the table has %d lines", seed, lines)
		}
	}
}

// withModel sets the model, which Table needs.
func (r *Report) withModel() *Report {
	r.Model = testModel()
	return r
}
