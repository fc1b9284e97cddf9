package fidelity

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/model"
)

// Sample summarizes several short runs ("slices") of one workload. The percentiles cover individual
// operations, and the other values are medians over the runs.
type Sample struct {
	Workload   Workload      `json:"workload"`
	Throughput float64       `json:"operationsPerSecond"`
	Median     time.Duration `json:"medianNs"`
	P90        time.Duration `json:"p90Ns"`
	P99        time.Duration `json:"p99Ns"`
	ClientCPU  float64       `json:"clientCpuUs"` // CPU time per operation, in microseconds
	MasterCPU  float64       `json:"masterCpuUs"`
	WorkerCPU  float64       `json:"workerCpuUs"`
	Messages   float64       `json:"metadataMessages"` // metadata messages per operation
	Entries    float64       `json:"journalEntries"`   // journal entries per operation; 0 if not counted
	Others     float64       `json:"others"`           // fraction of the machine used by other processes
	Slices     int           `json:"slices"`
}

// Quiet configures how measurements avoid noise from other processes. A workload is repeated in
// short runs ("slices"), and a slice is quiet if other processes used little CPU during it.
type Quiet struct {
	Cores     int
	Slices    int           // number of quiet slices to collect
	Others    float64       // highest fraction of the machine that other processes may use
	TimeLimit time.Duration // time limit per workload, after which the quietest slices are used
}

// DefaultQuiet holds the default noise settings, with which measurements finish quickly on an idle
// machine.
var DefaultQuiet = Quiet{Slices: 5, Others: 0.04, TimeLimit: 3 * time.Second}

// sliceResult holds the results of one short run, the number of journal entries that the run wrote,
// and the fraction of the machine that other processes used meanwhile.
type sliceResult struct {
	measured
	entries float64
	others  float64
}

// trial collects the short runs ("slices") of one workload. Quiet.TimeLimit bounds the time spent
// on them.
type trial struct {
	w     Workload
	r     *rig
	next  func(ctx context.Context) (job, error)
	all   []sliceResult // the first is a warm-up and is not counted
	quiet int
	spent time.Duration
}

// round performs one round of measurements for this workload. The argument done is the number of
// the round, counted from 1. The workload is run repeatedly until the number of its runs with
// little background load, over all rounds, reaches done. The round also ends once the workload has
// used the fraction done/q.Slices of its time limit.
//
// Runs last about 0.1 s, because background load comes and goes within seconds and would disturb
// every long run.
func (t *trial) round(ctx context.Context, done int, q Quiet, raw io.Writer) error {
	budget := q.TimeLimit * time.Duration(done) / time.Duration(q.Slices)
	for start, before := time.Now(), t.spent; t.quiet < done &&
		(len(t.all) < 2 || t.spent < budget); t.spent = before + time.Since(start) {
		if err := t.slice(ctx, q, raw); err != nil {
			return fmt.Errorf("%s: %w", t.w.Name(), err)
		}
	}
	return nil
}

// slice performs one short run of the workload, and writes a CSV line about it to raw.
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

	x := sliceResult{m, float64(t.r.entries(ctx) - before), m.others(q.Cores)}
	t.all = append(t.all, x)
	if len(t.all) > 1 && x.others <= q.Others {
		t.quiet++
	}

	_, err = fmt.Fprintf(raw, "%q,%d,%d,%d,%d,%d,%d,%d,%d,%.4f\n",
		t.w.Name(), len(t.all), m.Ops, m.Wall, m.client, m.master, m.worker, m.Metadata, int64(x.entries), x.others)
	return err
}

// RawHeader is the CSV header for the lines written to Config.Raw.
const RawHeader = "workload,slice,operations,wall_ns,client_cpu_ns,master_cpu_ns,worker_cpu_ns," +
	"metadata_messages,journal_entries,others\n"

// entries returns the journal's commit index.
func (r *rig) entries(ctx context.Context) uint64 { return r.cluster.CommitIndex(ctx) }

// summarize combines the runs with the least background load into a Sample. It uses q.Slices runs,
// or two if that is more, and reorders all. It pools the latencies of these runs before taking
// quantiles, because one short run has too few operations for a 99th percentile.
func summarize(w Workload, all []sliceResult, q Quiet) Sample {
	slices.SortStableFunc(all, func(a, b sliceResult) int { return cmp.Compare(a.others, b.others) })
	all = all[:min(len(all), max(q.Slices, 2))]
	per := func(of func(t sliceResult) float64) float64 { return medianOf(all, of) }
	ops := float64(w.Ops)
	s := Sample{Workload: w, Slices: len(all)}
	s.Throughput = per(func(t sliceResult) float64 { return ops / t.Wall.Seconds() })
	s.ClientCPU = per(func(t sliceResult) float64 { return micros(t.client) / ops })
	s.MasterCPU = per(func(t sliceResult) float64 { return micros(t.master) / ops })
	s.WorkerCPU = per(func(t sliceResult) float64 { return micros(t.worker) / ops })
	s.Messages = per(func(t sliceResult) float64 { return float64(t.Metadata) / ops })
	s.Entries = per(func(t sliceResult) float64 { return t.entries / ops })
	s.Others = per(func(t sliceResult) float64 { return t.others })
	var latencies []time.Duration
	for _, t := range all {
		latencies = append(latencies, t.Latencies...)
	}

	s.Median = harness.Quantile(latencies, 0.5)
	s.P90 = harness.Quantile(latencies, 0.9)
	s.P99 = harness.Quantile(latencies, 0.99)
	return s
}

func micros(d time.Duration) float64 { return float64(d) / 1e3 }

// medianOf returns the median, which for an even count is the mean of the two middle values.
func medianOf[T any](all []T, of func(T) float64) float64 {
	var values []float64
	for _, x := range all {
		values = append(values, of(x))
	}
	slices.Sort(values)
	if len(values) == 0 {
		return 0
	}
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

// simulate runs the workload in the simulator once per seed and summarizes the runs. others is the
// fraction of the simulated machine that background load uses.
func simulate(m *model.Model, w Workload, others float64, seeds ...uint64) (Sample, error) {
	var all []sliceResult
	for _, seed := range seeds {
		p, err := predict(m, w, others, seed)
		if err != nil {
			return Sample{}, err
		}
		all = append(all, sliceResult{measured: measured{p.slice, p.cpuUsage}, entries: float64(p.entries)})
	}
	return summarize(w, all, Quiet{Slices: len(all)}), nil
}
