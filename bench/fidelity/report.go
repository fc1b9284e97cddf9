package fidelity

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/model"
)

// Report compares measured and simulated results.
type Report struct {
	Model       *model.Model `json:"model"`
	Calibration []Sample     `json:"calibration,omitempty"` // set if the run also calibrated the model
	Seed        uint64       `json:"seed"`
	Behaviors   []Behavior   `json:"behaviors"`
	Rows        []Row        `json:"rows"`
	// This and the next two fields are medians, over all rows, of the absolute relative error.
	ThroughputError  float64 `json:"throughputErrorMedian"`
	LatencyError     float64 `json:"medianLatencyErrorMedian"`
	P99Error         float64 `json:"p99ErrorMedian"`
	ByOperation      []Group `json:"byOperation"`
	Worst            []Cause `json:"worst"`
	OthersDuringReal float64 `json:"othersMedian"` // median fraction of the machine used by other processes
}

// Row compares one workload. Each error is simulated/measured - 1, so +1 means double and -0.5
// means half.
type Row struct {
	Measured   Sample  `json:"measured"`
	Simulated  Sample  `json:"simulated"`
	Throughput float64 `json:"throughputError"`
	Latency    float64 `json:"medianLatencyError"`
	P99        float64 `json:"p99Error"`
}

// Group summarizes the rows of one operation.
type Group struct {
	Op         string  `json:"op"`
	Rows       int     `json:"rows"`
	Throughput float64 `json:"throughputErrorMedian"`
	Latency    float64 `json:"medianLatencyErrorMedian"`
}

// Cause describes a workload that the simulator predicted badly, and the possible reasons. Error is
// the throughput error or the median latency error, whichever has the larger magnitude.
type Cause struct {
	Name  string  `json:"name"`
	Error float64 `json:"error"`
	Why   string  `json:"why"`
}

// compare returns the simulator's errors relative to the real sample.
func compare(real, sim Sample) Row {
	return Row{Measured: real, Simulated: sim, Throughput: relativeError(sim.Throughput, real.Throughput),
		Latency: relativeError(float64(sim.Median), float64(real.Median)),
		P99:     relativeError(float64(sim.P99), float64(real.P99))}
}

// relativeError returns sim/real - 1. If real is 0, the result is very large.
func relativeError(sim, real float64) float64 { return sim/max(real, 1e-9) - 1 }

// worst returns the larger of the throughput and median latency errors.
func (r Row) worst() float64 {
	if math.Abs(r.Latency) > math.Abs(r.Throughput) {
		return r.Latency
	}
	return r.Throughput
}

const worstRows = 5

// aggregate computes the report's summary fields from its rows. It uses medians, so that one
// outlier does not dominate, and lists the outliers in Worst.
func (r *Report) aggregate() {
	absolute := func(rows []Row, of func(Row) float64) float64 {
		return medianOf(rows, func(x Row) float64 { return math.Abs(of(x)) })
	}
	throughput, latency := func(x Row) float64 { return x.Throughput }, func(x Row) float64 { return x.Latency }
	r.ThroughputError, r.LatencyError = absolute(r.Rows, throughput), absolute(r.Rows, latency)
	r.P99Error = absolute(r.Rows, func(x Row) float64 { return x.P99 })
	r.OthersDuringReal = medianOf(r.Rows, func(x Row) float64 { return x.Measured.Others })
	groups := map[string][]Row{}
	var names []string
	for _, x := range r.Rows {
		op := x.Measured.Workload.Op
		if groups[op] == nil {
			names = append(names, op)
		}
		groups[op] = append(groups[op], x)
	}

	for _, op := range names {
		r.ByOperation = append(r.ByOperation,
			Group{op, len(groups[op]), absolute(groups[op], throughput), absolute(groups[op], latency)})
	}

	rows := slices.Clone(r.Rows)
	slices.SortStableFunc(rows, func(a, b Row) int { return cmp.Compare(math.Abs(b.worst()), math.Abs(a.worst())) })

	for _, x := range rows[:min(worstRows, len(rows))] {
		r.Worst = append(r.Worst, Cause{x.Measured.Workload.Name(), x.worst(), x.why()})
	}
}

// why lists the underlying quantities that differ by more than 15%, as hints at the cause of an
// error. It skips quantities whose real value is close to zero.
func (r Row) why() string {
	real, sim := r.Measured, r.Simulated
	var all []string
	differ := func(what string, sim, real, minimum float64) {
		if real > minimum && math.Abs(relativeError(sim, real)) > 0.15 {
			all = append(all, fmt.Sprintf("%s %+.0f%%", what, 100*relativeError(sim, real)))
		}
	}

	differ("client CPU", sim.ClientCPU, real.ClientCPU, 1)
	differ("master CPU", sim.MasterCPU, real.MasterCPU, 1)
	differ("worker CPU", sim.WorkerCPU, real.WorkerCPU, 1)
	differ("metadata messages", sim.Messages, real.Messages, 0)
	differ("journal entries", sim.Entries, real.Entries, 0.001)
	if real.Others > 0.1 {
		all = append(all, fmt.Sprintf("other processes used %.0f%% of the machine", 100*real.Others))
	}
	if len(all) == 0 {
		return "CPU time and messages agree: waits (disk, network, queues) do not"
	}
	return strings.Join(all, ", ")
}

// Table formats the report as Markdown.
func (r *Report) Table() string {
	var b strings.Builder
	m := r.Model
	fmt.Fprintf(&b, "# Simulator fidelity\n\nModel calibrated on %s at commit %s: %s, %d cores, Linux %s, %s. These "+
		"workloads were drawn from seed %d, and not used for calibration.\n\n",
		m.Time.Format("2006-01-02 15:04"), m.Commit, m.Machine.CPU, m.Cores, m.Machine.Kernel, m.Machine.Go, r.Seed)
	b.WriteString("| workload | op/s measured | op/s simulated | error | median measured | median simulated | error " +
		"| p99 measured | p99 simulated | error | background load |\n|---|---|---|---|---|---|---|---|---|---|---|\n")

	ms := func(d time.Duration) string { return fmt.Sprintf("%.3f ms", float64(d)/1e6) }
	for _, x := range r.Rows {
		fmt.Fprintf(&b, "| %s | %.0f | %.0f | %+.0f%% | %s | %s | %+.0f%% | %s | %s | %+.0f%% | %.0f%% |\n",
			x.Measured.Workload.Name(),
			x.Measured.Throughput, x.Simulated.Throughput, 100*x.Throughput, ms(x.Measured.Median),
			ms(x.Simulated.Median), 100*x.Latency,
			ms(x.Measured.P99), ms(x.Simulated.P99), 100*x.P99, 100*x.Measured.Others)
	}

	b.WriteString(
		"\n| operation | workloads | median error, throughput | median error, median latency |\n|---|---|---|---|\n")

	for _, g := range r.ByOperation {
		fmt.Fprintf(&b, "| %s | %d | %.1f%% | %.1f%% |\n", g.Op, g.Rows, 100*g.Throughput, 100*g.Latency)
	}

	b.WriteString("\nLargest errors, with the quantities that differ (simulated relative to measured):\n\n")
	for _, c := range r.Worst {
		fmt.Fprintf(&b, "- %s: %+.0f%%: %s\n", c.Name, 100*c.Error, c.Why)
	}

	b.WriteString("\n| quantity | configuration | measured | simulated | error | note |\n|---|---|---|---|---|---|\n")
	for _, x := range r.Behaviors {
		fmt.Fprintf(&b, "| %s | %s | %.1f | %.1f | %s | %s |\n",
			x.Quantity, x.Configuration, x.Measured, x.Simulated, x.errorText(), x.Note)
	}

	fmt.Fprintf(&b, "\nmedian error over %d workloads: throughput %.1f%%, median latency %.1f%%, p99 %.1f%%; other "+
		"processes used %.0f%% of the machine\n",
		len(r.Rows), 100*r.ThroughputError, 100*r.LatencyError, 100*r.P99Error, 100*r.OthersDuringReal)
	return b.String()
}
