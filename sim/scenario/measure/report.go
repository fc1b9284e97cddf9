// Package measure collects the latencies, counters and fault impacts of a simulated run into a
// Report, and prints it.
package measure

import (
	"fmt"
	"io"
	"maps"
	"os"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// Report holds the results of a run. All fields except Wall and PeakMemory are deterministic, and
// all times except Wall are virtual. PeakMemory covers the whole process, including earlier seeds
// of a sweep.
type Report struct {
	Scenario       string                     `json:"scenario"`
	Seed           uint64                     `json:"seed"`
	Workers        int                        `json:"workers"`
	Clients        int                        `json:"clients"`
	Simulated      time.Duration              `json:"simulatedNs"`
	Wall           time.Duration              `json:"wallNs"`
	Events         uint64                     `json:"events"`
	Messages       uint64                     `json:"messages"`
	Bytes          uint64                     `json:"bytes"`
	PeakMemory     uint64                     `json:"peakMemoryBytes"`
	Faults         int                        `json:"faults"`
	Kinds          map[string]*OperationStats `json:"operations"`
	Unfinished     int                        `json:"unfinishedOperations"` // still in progress when the run ended
	Probes         map[string]int             `json:"probes,omitempty"`     // hit count of each host.Probe
	Buggify        map[string]int             `json:"buggify,omitempty"`    // hit count of each buggify point
	Violations     []string                   `json:"violations"`
	ViolationCount int                        `json:"violationCount"`
	// Warnings say what the run was meant to test but did not.
	Warnings []string `json:"warnings,omitempty"`
	// Settled is set if the scenario ends with a final check of all files.
	Settled bool           `json:"settled"`
	Oracle  string         `json:"oracle,omitempty"` // the oracle that reported the first violation
	History string         `json:"history"`          // hash of all events; equal for identical runs
	Totals  Totals         `json:"totals"`
	Phases  []Phase        `json:"phases"`       // those of Scenario.Workload, and then WholeRun
	Impacts []*FaultImpact `json:"faultImpacts"` // in chronological order
	Jobs    []JobOutcome   `json:"jobs,omitempty"`
	Series  Series         `json:"series"`

	began time.Time
}

// OperationStats summarizes one kind of operation. Median and P99 overestimate by at most 1.6%; Max
// is exact.
type OperationStats struct {
	Count  int            `json:"count"`
	Failed int            `json:"failed"`
	Errors map[string]int `json:"errors,omitempty"` // by error kind
	Median time.Duration  `json:"medianNs"`
	P99    time.Duration  `json:"p99Ns"`
	Max    time.Duration  `json:"maxNs"`

	times histogram
}

// newReport returns an empty report and starts its wall clock. Violations is not nil, so that it is
// encoded as an empty JSON array.
func newReport(s *spec.Scenario, seed uint64) *Report {
	r := &Report{
		Scenario: s.Name, Seed: seed, Workers: s.Workers, Clients: s.Clients, Settled: s.Settle > 0,
		Kinds: map[string]*OperationStats{}, Violations: []string{},
	}
	r.began = r.Clock()
	return r
}

// Clock returns the real time, for measuring the simulator's own speed.
func (*Report) Clock() time.Time { return time.Now() }

// add counts a finished operation and its error kind.
func (r *Report) add(name string, took time.Duration, err error) {
	k := r.Kinds[name]
	if k == nil {
		k = &OperationStats{Errors: map[string]int{}}
		r.Kinds[name] = k
	}

	k.Count++
	k.times.add(took)
	if err != nil {
		k.Failed++
		k.Errors[dfs.KindOf(err).String()]++
	}
}

// Operations returns the number of finished operations.
func (r *Report) Operations() int {
	n := 0
	for _, k := range r.Kinds {
		n += k.Count
	}
	return n
}

// Finish collects the run's counters, history and quantiles. It is called once, after the last
// event.
func (m *Meter) Finish() {
	r := m.Report
	w := m.World
	r.Faults = m.Faults.Injected

	for _, v := range m.Violations.Recorded {
		r.Violations = append(r.Violations, v.String())
	}

	r.ViolationCount = m.Violations.Count
	r.Probes, r.Buggify = w.HookCounts()
	if len(m.Violations.Recorded) > 0 {
		r.Oracle = m.Violations.Recorded[0].Oracle
	}

	r.Simulated, r.Wall = w.Sched.Elapsed(), r.Clock().Sub(r.began)
	r.Events = w.Sched.Events()
	r.Messages = w.Net.Messages
	r.Bytes = w.Net.Bytes
	r.PeakMemory = peakMemory()
	r.History = fmt.Sprintf("%016x", w.Sched.History())
	r.Series = m.sampler.series
	r.Totals = r.Series.totals()

	for _, k := range r.Kinds {
		k.Median, k.P99, k.Max = k.times.quantile(0.5), k.times.quantile(0.99), k.times.max
	}
}

// Print writes the report as text. Scripts parse its last lines.
func (r *Report) Print(w io.Writer) error {
	fmt.Fprintf(w, "scenario %s, seed %d: %d workers, %d clients, %d faults\n\n",
		r.Scenario, r.Seed, r.Workers, r.Clients, r.Faults)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t, "operation\tcount\tfailed\tmedian\tp99\tmax\t")

	for _, name := range slices.Sorted(maps.Keys(r.Kinds)) {
		k := r.Kinds[name]
		fmt.Fprintf(t, "%s\t%d\t%d\t%v\t%v\t%v\t\n",
			name, k.Count, k.Failed, roundDuration(k.Median), roundDuration(k.P99), roundDuration(k.Max))
	}

	if err := t.Flush(); err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(r.Kinds)) {
		for _, kind := range slices.Sorted(maps.Keys(r.Kinds[name].Errors)) {
			fmt.Fprintf(w, "%s failed with %s: %d\n", name, kind, r.Kinds[name].Errors[kind])
		}
	}

	if err := r.printImpacts(w); err != nil {
		return err
	}

	r.printPhases(w)
	r.printTotals(w)
	if !r.Settled {
		fmt.Fprintln(w, "responses were checked as they arrived; set settle in the scenario to add a final check")
	}

	for _, warning := range r.Warnings {
		fmt.Fprintf(w, "WARNING %s\n", warning)
	}
	for _, v := range r.Violations {
		fmt.Fprintf(w, "VIOLATION %s\n", v)
	}

	_, err := fmt.Fprintf(w, "\nsimulated %.1f s in %.1f s: %.1f times real time\nevents %d, %.0f a "+
		"second\nmessages %d, %.1f MB\npeak memory %d MB\nviolations %d\nhistory %s\n",
		r.Simulated.Seconds(), r.Wall.Seconds(), r.Simulated.Seconds()/max(r.Wall.Seconds(), 1e-9), r.Events,
		float64(r.Events)/max(r.Wall.Seconds(), 1e-9), r.Messages, float64(r.Bytes)/1e6, r.PeakMemory>>20,
		r.ViolationCount, r.History)
	return err
}

// roundDuration rounds d for display.
func roundDuration(d time.Duration) time.Duration {
	if d > time.Second {
		return d.Round(10 * time.Millisecond)
	}
	return d.Round(time.Microsecond)
}

// peakMemory returns the peak resident set size of the process. If that is unavailable, it returns
// the memory that Go has obtained from the OS, including untouched pages.
func peakMemory() uint64 {
	status, _ := os.ReadFile("/proc/self/status") // on error, fall back to MemStats
	_, peak, _ := strings.Cut(string(status), "VmHWM:")
	var kib uint64
	if _, err := fmt.Sscan(peak, &kib); err == nil {
		return kib << 10
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.Sys
}

// maxPrintedImpacts limits the fault table in the text report. The JSON report has all rows.
const maxPrintedImpacts = 20

// printImpacts prints a table of the effect of each fault on clients.
func (r *Report) printImpacts(w io.Writer) error {
	if len(r.Impacts) == 0 {
		return nil
	}

	fmt.Fprintln(w)
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(t,
		"fault\tat\tfor\tfailed operations\tuntil\tworst operation\tserving again\tblock map complete\tblocks\t")

	for i, f := range r.Impacts {
		if i == maxPrintedImpacts {
			fmt.Fprintf(t, "and %d more\t\t\t\t\t\t\t\t\t\n", len(r.Impacts)-i)
			break
		}
		fmt.Fprintf(t, "%s\t%v\t%v\t%d\t%s\t%v\t%s\t%s\t%s\t\n",
			f.Kind, f.At, f.For, f.Failed, durationOrDash(f.LastFailure), roundDuration(f.Worst),
			durationOrDash(f.Serving), durationOrDash(f.Complete), countOrDash(f.Blocks))
	}
	return t.Flush()
}

// printPhases prints the main metrics of each phase.
func (r *Report) printPhases(w io.Writer) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', tabwriter.AlignRight)
	columns := []string{"duration_s", "operations_per_s", "p50_ms", "p99_ms", "hit_ratio_pct", "store_read_mb"}
	fmt.Fprintf(t, "\nphase\t%s\t\n", strings.Join(columns, "\t"))

	for _, p := range r.Phases {
		fmt.Fprint(t, p.Name)
		for _, name := range columns {
			if value, ok := p.Metrics[name]; ok {
				fmt.Fprintf(t, "\t%.2f", value)
			} else {
				fmt.Fprint(t, "\t-")
			}
		}
		fmt.Fprintln(t, "\t")
	}
	_ = t.Flush() // Print detects a broken writer with its last line.
}

// durationOrDash formats d, or returns "-" for 0, which means not observed.
func durationOrDash(d time.Duration) string {
	if d == 0 {
		return "-"
	}
	return roundDuration(d).String()
}

// countOrDash formats n, or returns "-" for 0, which means not measured.
func countOrDash(n int64) string {
	if n == 0 {
		return "-"
	}
	return fmt.Sprint(n)
}

// printTotals prints the run's totals. It omits the cache and under-store lines if they were not
// used.
func (r *Report) printTotals(w io.Writer) {
	t := r.Totals
	fmt.Fprintf(w, "\noperations %.1f a second\n", t.PerSecond)
	if r.Unfinished > 0 {
		fmt.Fprintf(w, "unfinished operations %d\n", r.Unfinished)
	}

	for _, j := range r.Jobs {
		fmt.Fprintf(w, "job %s: %s after %v; %d files and %.1f MB done, %d failed\n",
			j.Job, j.State, j.Took.Round(time.Second), j.Files, float64(j.Bytes)/1e6, j.Failed)
	}

	if t.Hits+t.Misses > 0 {
		fmt.Fprintf(w, "cache hits %.1f %% of %d pages\n", 100*t.HitRatio, t.Hits+t.Misses)
	}

	fmt.Fprintf(w, "busiest master %.3f cores, at most %.2f; longest wait for a core %v\n",
		t.MasterCores, t.MasterPeak, roundDuration(t.MasterQueue))

	if t.StoreRequests > 0 {
		fmt.Fprintf(w, "under store %d requests, %d failed; %.1f MB read, %.1f MB written\n",
			t.StoreRequests, t.StoreFailed,
			float64(t.StoreRead)/1e6, float64(t.StoreWritten)/1e6)
	}
}

// JobOutcome is the result of a job, or its last observed state if it was still running when the
// scenario ended.
type JobOutcome struct {
	Job    string `json:"job"`
	State  string `json:"state"` // as in `forebay job ls`, or "not submitted"
	Files  int64  `json:"files"`
	Bytes  int64  `json:"bytes"`
	Failed int64  `json:"failed"`
	// Took is the time from the submission to the last poll of the job's state.
	Took time.Duration `json:"tookNs"`

	Ended bool `json:"-"`
	// Evicted is set for a load that failed only because its files did not stay cached.
	Evicted bool `json:"-"`
}
