package scenario

import (
	"slices"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/dfs"
)

// Phase holds the metrics of a part of a run. A metric that does not apply is absent.
type Phase struct {
	Name    string             `json:"name"`
	Metrics map[string]float64 `json:"metrics"`
}

// WholeRun names the phase from Scenario.MeasureFrom to the end of the load.
const WholeRun = "all"

// Metric describes a key of Phase.Metrics.
type Metric struct{ Name, Label string }

// Metrics lists the metrics. docs/guide/experiments.md defines them.
var Metrics = []Metric{
	{"operations_per_s", "operations per second"},
	{"failed_operations", "failed operations"},
	{"p50_ms", "median latency (ms)"},
	{"p99_ms", "99th percentile latency (ms)"},
	{"max_ms", "longest latency (ms)"},
	{"mb_per_s", "read throughput (MB/s)"},
	{"hit_ratio_pct", "hit ratio (%)"},
	{"store_requests", "under-store requests"},
	{"store_read_mb", "read from the under store (MB)"},
	{"master_cores", "busiest master's CPU (cores)"},
	{"worker_cores", "busiest worker's CPU (cores)"},
	{"utilization_pct", "accelerator utilization (%)"},
	{"failover_ms", "time without a leader (ms)"},
	{"repair_s", "time to restore replicas (s)"},
	{"duration_s", "duration (s)"},
}

// counters is a snapshot of the totals from which metrics are computed.
type counters struct {
	at               time.Duration
	read, cached     int64 // bytes that clients read, and the part that workers had cached
	store            store.Counts
	masters, workers []time.Duration // CPU time
}

func (r *run) readCounters() counters {
	c := counters{at: r.w.Sched.Elapsed(), store: r.cluster.Store.Counts()}
	for _, u := range r.users {
		if u.c != nil {
			stats := u.c.Stats()
			c.read, c.cached = c.read+stats.BytesRead, c.cached+stats.BytesFromCache
		}
	}
	for _, n := range r.cluster.Masters {
		c.masters = append(c.masters, n.CPUTime())
	}
	for _, n := range r.cluster.Workers {
		c.workers = append(c.workers, n.CPUTime())
	}
	return c
}

// since returns the metrics for the time between two snapshots, given the operations that finished
// in it and the quantiles of their latencies.
func (c counters) since(
	before counters, succeeded, failed int64, quantile func(float64) time.Duration,
) map[string]float64 {
	seconds := max(c.at-before.at, time.Microsecond).Seconds()
	busiest := func(now, then []time.Duration) (cores float64) {
		for i := range now {
			cores = max(cores, (now[i]-then[i]).Seconds()/seconds)
		}
		return cores
	}
	m := map[string]float64{
		"duration_s": seconds, "operations_per_s": float64(succeeded) / seconds, "failed_operations": float64(failed),
		"store_requests": float64(c.store.Requests - before.store.Requests),
		"store_read_mb":  float64(c.store.ReadBytes-before.store.ReadBytes) / 1e6,
		"master_cores":   busiest(c.masters, before.masters), "worker_cores": busiest(c.workers, before.workers),
	}
	if succeeded+failed > 0 {
		m["p50_ms"], m["p99_ms"], m["max_ms"] = millis(quantile(0.5)), millis(quantile(0.99)), millis(quantile(1))
	}
	if read := float64(c.read - before.read); read > 0 {
		m["mb_per_s"], m["hit_ratio_pct"] = read/1e6/seconds, 100*float64(c.cached-before.cached)/read
	}
	return m
}

func millis(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// measurement accumulates the phase WholeRun.
type measurement struct {
	before            counters
	times             histogram
	succeeded, failed int64
}

// recordOperation adds an operation that started at before, and has just ended, to the statistics.
// It also adds the outcome to the history, so that runs that differ in one result have different
// hashes.
func (r *run) recordOperation(name string, before time.Duration, err error) {
	took := r.w.Sched.Elapsed() - before
	r.report.add(name, took, err)
	r.sampler.add(took, err)
	r.recordImpact(before, err)
	r.w.Sched.MixText(name)
	r.w.Sched.Mix(uint64(dfs.KindOf(err)))
	if m := r.measuring; m != nil {
		if m.times.add(took); err == nil {
			m.succeeded++
		} else {
			m.failed++
		}
	}
}

// endMeasurement adds the phase WholeRun to the report, if it is being measured.
func (r *run) endMeasurement() {
	if r.measuring == nil {
		return
	}
	m := r.readCounters().since(r.measuring.before, r.measuring.succeeded, r.measuring.failed,
		r.measuring.times.quantile)
	r.measuring = nil
	for _, t := range r.report.Impacts {
		if t.leader && t.Serving == 0 { // The longest failover is unknown.
			delete(m, "failover_ms")
			break
		} else if t.leader {
			m["failover_ms"] = max(m["failover_ms"], millis(t.Serving))
		}
	}
	if len(r.report.Impacts) > 0 && !r.report.Impacts[0].leader {
		if took, ok := r.sampler.series.repairTime(r.report.Impacts[0].At); ok {
			m["repair_s"] = took.Seconds()
		}
	}
	r.report.Phases = append(r.report.Phases, Phase{WholeRun, m})
}

// repairTime returns the time from a fault until the leader's block map has regained 99% of the
// replicas that it lost afterwards. ok is false if it lost none, or has not regained them.
func (s *Series) repairTime(fault time.Duration) (took time.Duration, ok bool) {
	first := slices.IndexFunc(s.Samples, func(x Sample) bool { return x.At > fault })
	if first < 1 {
		return 0, false
	}
	before := s.Samples[first-1].BlockReplicas
	lowest := before
	for _, x := range s.Samples[first:] {
		if x.BlockReplicas < lowest {
			lowest, ok = x.BlockReplicas, false
		} else if !ok && lowest < before && before-x.BlockReplicas <= (before-lowest)/100 {
			took, ok = x.At-fault, true
		}
	}
	return took, ok
}
