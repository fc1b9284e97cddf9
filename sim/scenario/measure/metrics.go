package measure

import (
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads"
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
	{"unfinished_operations", "operations in progress at the end"},
	{"p50_ms", "median latency (ms)"},
	{"p99_ms", "99th percentile latency (ms)"},
	{"max_ms", "longest latency (ms)"},
	{"mb_per_s", "read throughput (MB/s)"},
	{"hit_ratio_pct", "hit ratio (%)"},
	{"store_requests", "under-store requests"},
	{"store_read_mb", "read from the under store (MB)"},
	{"master_cores", "busiest master's CPU (cores)"},
	{"master_requests_per_s", "requests to the masters per second"},
	{"worker_cores", "busiest worker's CPU (cores)"},
	{"utilization_pct", "accelerator utilization (%)"},
	{"failover_ms", "time without a leader (ms)"},
	{"recovery_s", "time until goodput returned (s)"},
	{"repair_s", "time to restore replicas (s)"},
	{"duration_s", "duration (s)"},
}

// counters is a snapshot of the totals from which metrics are computed.
type counters struct {
	at               time.Duration
	read, cached     int64 // bytes that clients read, and the part that workers had cached
	store            store.Counts
	masters, workers []time.Duration // CPU time
	masterRequests   int64
}

func (m *Meter) readCounters() counters {
	c := counters{at: m.World.Sched.Elapsed(), store: m.Cluster.Store.Counts()}
	c.read, c.cached = m.bytesRead()
	for _, n := range m.Cluster.Masters {
		c.masters = append(c.masters, n.CPUTime())
		c.masterRequests += n.Requests()
	}
	for _, n := range m.Cluster.Workers {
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
		"master_requests_per_s": float64(c.masterRequests-before.masterRequests) / seconds,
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

// Meter measures one run, and fills in its Report.
type Meter struct {
	*state.State
	Report    *Report
	sampler   *sampler
	measuring *measurement // nil outside the phase WholeRun
	bytesRead func() (all, cached int64)
}

// NewMeter returns a Meter. The function bytesRead returns the totals of all clients.
func NewMeter(r *state.State, seed uint64, bytesRead func() (all, cached int64)) *Meter {
	return &Meter{State: r, Report: newReport(r.Spec, seed), sampler: newSampler(r), bytesRead: bytesRead}
}

// Begin starts the phase WholeRun.
func (m *Meter) Begin() { m.measuring = &measurement{before: m.readCounters()} }

// SampleInterval returns the time between two calls of Sample.
func (m *Meter) SampleInterval() time.Duration { return m.sampler.series.Step }

// Sample adds a sample to the report's series.
func (m *Meter) Sample() { m.sampler.take() }

// RecordFault starts to measure the impact of a fault that has just been injected.
func (m *Meter) RecordFault(f spec.Fault) {
	m.beginImpact(f)
	m.watchRecovery()
}

// measurement accumulates the phase WholeRun.
type measurement struct {
	before            counters
	times             histogram
	succeeded, failed int64
}

// BeginOperation counts an operation as unfinished until RecordOperation is called for it. It
// returns the time at which the operation starts.
func (m *Meter) BeginOperation() time.Duration {
	m.Report.Unfinished++
	return m.World.Sched.Elapsed()
}

// RecordOperation adds an operation that started at before, and has just ended, to the statistics.
// It also adds the outcome to the history, so that runs that differ in one result have different
// hashes.
func (m *Meter) RecordOperation(name string, before time.Duration, err error) {
	took := m.World.Sched.Elapsed() - before
	m.Report.Unfinished--
	m.Report.add(name, took, err)
	m.sampler.add(took, err)
	m.recordImpact(before, err)
	m.World.Sched.MixText(name)
	m.World.Sched.Mix(uint64(dfs.KindOf(err)))

	if whole := m.measuring; whole != nil {
		whole.times.add(took)
		if err == nil {
			whole.succeeded++
		} else {
			whole.failed++
		}
	}
}

// End adds the phase WholeRun to the report, if it is being measured.
func (m *Meter) End() {
	if m.measuring == nil {
		return
	}

	values := m.readCounters().since(m.measuring.before, m.measuring.succeeded, m.measuring.failed,
		m.measuring.times.quantile)
	m.measuring = nil
	values["unfinished_operations"] = float64(m.Report.Unfinished)
	if took, recovered := m.checkRecovery(); recovered {
		values["recovery_s"] = took.Seconds()
	}

	for _, t := range m.Report.Impacts {
		if t.leader && t.Serving == 0 { // The longest failover is unknown.
			delete(values, "failover_ms")
			break
		} else if t.leader {
			values["failover_ms"] = max(values["failover_ms"], millis(t.Serving))
		}
	}

	if len(m.Report.Impacts) > 0 && !m.Report.Impacts[0].leader {
		if took, ok := m.sampler.series.repairTime(m.Report.Impacts[0].At); ok {
			values["repair_s"] = took.Seconds()
		}
	}
	m.Report.Phases = append(m.Report.Phases, Phase{WholeRun, values})
}

// checkRecovery applies the recovery oracle, if the scenario asks for it.
func (m *Meter) checkRecovery() (took time.Duration, recovered bool) {
	if m.Spec.RecoverWithin == 0 || m.World.Sched.Elapsed() < m.Spec.Duration {
		return 0, false
	}

	var steps []oracle.Step
	from := time.Duration(0)
	for _, s := range m.sampler.series.Samples {
		steps = append(steps, oracle.Step{
			From: from, To: s.At, Offered: m.Spec.OfferedRate(from) * (s.At - from).Seconds(),
			Succeeded: float64(s.Operations - s.Failed),
		})
		from = s.At
	}

	recovery := oracle.Recovery{Log: m.Violations, Within: m.Spec.RecoverWithin, Window: spec.RecoveryWindow}
	return recovery.Check(steps, m.Spec.FaultsEnd())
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

// WatchPhase implements workloads.Watcher. It reports the generator's own rate and latencies, which
// include the time that an operation waited for a free thread.
func (m *Meter) WatchPhase(p *workloads.Phase) (end func(ok bool)) {
	before := m.readCounters()
	return func(ok bool) {
		if !ok {
			return
		}
		values := m.readCounters().since(before, p.Items, 0, func(q float64) time.Duration {
			return time.Duration(p.Latency().ValueAtQuantile(100 * q))
		})
		if p.Utilization > 0 {
			values["utilization_pct"] = 100 * p.Utilization
		}
		m.Report.Phases = append(m.Report.Phases, Phase{p.Label(), values})
	}
}
