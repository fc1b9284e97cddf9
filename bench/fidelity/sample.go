package fidelity

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/sim/model"
)

// Sample is what a workload showed, over its slices: medians, so that one disturbed slice does not count.
//
// The percentiles are of single operations, as their callers saw them.
type Sample struct {
	Workload   Workload      `json:"workload"`
	Throughput float64       `json:"operations_per_second"`
	Median     time.Duration `json:"median_ns"`
	P90        time.Duration `json:"p90_ns"`
	P99        time.Duration `json:"p99_ns"`
	ClientCPU  float64       `json:"client_cpu_us"` // an operation
	MasterCPU  float64       `json:"master_cpu_us"`
	WorkerCPU  float64       `json:"worker_cpu_us"`
	Messages   float64       `json:"metadata_messages"` // an operation
	Entries    float64       `json:"journal_entries"`   // an operation; 0 where it is not counted
	Others     float64       `json:"others"`            // share of the machine that other processes had
	Slices     int           `json:"slices"`
}

// Quiet says which slices are worth something on a machine that others use: those meanwhile they use little.
type Quiet struct {
	Cores  int
	Slices int           // wanted, in which others had less than Others
	Others float64       // share of the machine
	Budget time.Duration // of a workload: then the quietest that there are must do
}

// DefaultQuiet ends soon on a machine of one's own.
var DefaultQuiet = Quiet{Slices: 5, Others: 0.04, Budget: 3 * time.Second}

// tried is one slice with what else is known of it.
type tried struct {
	measured
	entries float64
	others  float64
}

// trial is a workload that is being measured, a slice now and then.
//
// Its slices are kept with all their latencies until the end. Their number is bounded by the budget.
type trial struct {
	w     Workload
	r     *rig
	next  func(ctx context.Context) (job, error)
	all   []tried // the first is never counted: connections, caches and the processes' own memory are being made in it
	quiet int
	spent time.Duration
}

// round runs slices until one more was quiet, or the share of the budget is used up that belongs to so many rounds. Every slice is
// told to raw.
//
// Slices are short, a tenth of a second or so, because neighbours on a shared machine come and go by the second: among
// many short slices some are quiet, while one long run never is.
func (t *trial) round(ctx context.Context, done int, q Quiet, raw io.Writer) error {
	budget := q.Budget * time.Duration(done) / time.Duration(q.Slices)
	for began, before := time.Now(), t.spent; t.quiet < done && (len(t.all) < 2 || t.spent < budget); t.spent = before + time.Since(began) {
		if err := t.slice(ctx, q, raw); err != nil {
			return fmt.Errorf("%s: %w", t.w.Name(), err)
		}
	}
	return nil
}

// slice runs one.
func (t *trial) slice(ctx context.Context, q Quiet, raw io.Writer) error {
	j, err := t.next(ctx)
	if err != nil {
		return err
	}
	before := t.r.entries(ctx)
	m, err := t.r.measure(ctx, t.w.Callers, j)
	if err != nil {
		return err
	}
	x := tried{m, float64(t.r.entries(ctx) - before), m.others(q.Cores)}
	if t.all = append(t.all, x); len(t.all) > 1 && x.others <= q.Others {
		t.quiet++
	}
	_, err = fmt.Fprintf(raw, "%q,%d,%d,%d,%d,%d,%d,%d,%d,%.4f\n", t.w.Name(), len(t.all), m.Ops, m.Wall, m.client, m.master, m.worker, m.Metadata, int64(x.entries), x.others)
	return err
}

// RawHeader names the columns of what slice tells. Times are in nanoseconds.
const RawHeader = "workload,slice,operations,wall_ns,client_cpu_ns,master_cpu_ns,worker_cpu_ns,metadata_messages,journal_entries,others\n"

// entries is how many entries the journal has.
func (r *rig) entries(ctx context.Context) uint64 { return r.cluster.CommitIndex(ctx) }

// summarize takes the quietest slices.
// Latencies of all slices that count are put together before quantiles are taken: the 99th percentile of a short slice is nearly
// its longest operation.
//
// At least two slices are taken when there are two, also where the budget ended with none that was quiet. The share of
// others is told beside the figures, and the simulated machine gets neighbours that take as much.
//
// It sorts the list that it is given.
func summarize(w Workload, all []tried, q Quiet) Sample {
	slices.SortStableFunc(all, func(a, b tried) int { return cmp.Compare(a.others, b.others) })
	all = all[:min(len(all), max(q.Slices, 2))]
	per := func(of func(t tried) float64) float64 { return medianOf(all, of) }
	ops := float64(w.Ops)
	s := Sample{Workload: w, Slices: len(all)}
	s.Throughput = per(func(t tried) float64 { return ops / t.Wall.Seconds() })
	s.ClientCPU = per(func(t tried) float64 { return micros(t.client) / ops })
	s.MasterCPU = per(func(t tried) float64 { return micros(t.master) / ops })
	s.WorkerCPU = per(func(t tried) float64 { return micros(t.worker) / ops })
	s.Messages = per(func(t tried) float64 { return float64(t.Metadata) / ops })
	s.Entries = per(func(t tried) float64 { return t.entries / ops })
	s.Others = per(func(t tried) float64 { return t.others })
	var latencies []time.Duration
	for _, t := range all {
		latencies = append(latencies, t.Latencies...)
	}
	s.Median, s.P90, s.P99 = record.Quantile(latencies, 0.5), record.Quantile(latencies, 0.9), record.Quantile(latencies, 0.99)
	return s
}

func micros(d time.Duration) float64 { return float64(d) / 1e3 }

// medianOf is the middle one; of an even number the lower.
func medianOf[T any](all []T, of func(T) float64) float64 {
	var values []float64
	for _, x := range all {
		values = append(values, of(x))
	}
	slices.Sort(values)
	if len(values) == 0 {
		return 0
	}
	return values[(len(values)-1)/2]
}

// simulate is the sample of a workload in the simulator, beside other processes with a share of the machine.
// Each seed gives a slice.
func simulate(m *model.Model, w Workload, others float64, seeds ...uint64) (Sample, error) {
	var all []tried
	for _, seed := range seeds {
		p, err := predict(m, w, others, seed)
		if err != nil {
			return Sample{}, err
		}
		all = append(all, tried{measured: measured{p.slice, p.used}, entries: float64(p.entries)})
	}
	return summarize(w, all, Quiet{Slices: len(all)}), nil
}
