// Package metastability searches for metastable failures in the simulator: overload that a short
// fault triggers and that persists after the fault has ended (Bronson et al., HotOS 2021; Huang et
// al., OSDI 2022). It measures a cluster's capacity, and then runs each trigger at several shares
// of it. `forebay-lab sim search` and the experiment "overload" call it.
package metastability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// Trigger is a fault after which a cluster should recover.
type Trigger struct {
	Kind string // one of spec.FaultKinds
	For  time.Duration
}

// String returns the form that ParseTrigger accepts.
func (t Trigger) String() string { return fmt.Sprintf("%s:%v", t.Kind, t.For) }

// ParseTrigger parses KIND:DURATION, such as kill-masters:3s.
func ParseTrigger(text string) (Trigger, error) {
	kind, length, _ := strings.Cut(text, ":")
	d, err := time.ParseDuration(length)
	if err != nil || d <= 0 || !slices.Contains(spec.FaultKinds, kind) {
		return Trigger{}, fmt.Errorf("the trigger is %q: want KIND:DURATION, such as kill-masters:3s, with one of the "+
			"kinds %s", text, strings.Join(spec.FaultNames(), ", "))
	}
	return Trigger{kind, d}, nil
}

// Defaults of a search.
var (
	DefaultTriggers = []string{
		"pause-leader:500ms", "kill-leader:5s", "cut-leader:5s", "slow-leader:5s", "stall-leader-disk:10s",
		"kill-masters:3s", "kill-masters:20s", "restart-worker:3s", "kill-all:3s", "outage:10s", "stall-store:10s",
	}
	// LongOutages outlast the clients' timeout. The experiment omits them, like its baseline.
	LongOutages  = []string{"outage:45s", "stall-store:45s"}
	DefaultLoads = []int{30, 50, 60, 70, 90}
)

// DefaultWithin is the default of Options.Within.
const DefaultWithin = 30 * time.Second

// triggerAt is when the trigger starts. The load has been steady for several seconds by then.
const triggerAt = 15 * time.Second

// Options describes a search.
type Options struct {
	// Base is the cluster and its mix of operations. The search replaces its rate, duration and
	// faults.
	Base     *spec.Scenario
	Loads    []int    // in percent of the capacity
	Triggers []string // see ParseTrigger; restart-worker restarts all workers
	Within   time.Duration
	Seeds    int
	Skip     uint64 // the number of seeds to skip; the first one is 1
	Jobs     int    // concurrent runs
	Progress io.Writer
}

// Map is the result of a search.
type Map struct {
	Commit   string  `json:"commit"`
	Capacity float64 `json:"capacityPerSecond"` // the highest goodput without faults
	Runs     []Run   `json:"runs"`              // ordered by trigger, load and seed
}

// Run is the outcome of one trigger at one load.
type Run struct {
	Trigger    string  `json:"trigger"`
	Load       int     `json:"loadPercent"`
	Seed       uint64  `json:"seed"`
	Recovered  bool    `json:"recovered"`
	Seconds    float64 `json:"recoverySeconds"` // from the end of the trigger; 0 unless Recovered
	Failed     int     `json:"failedOperations"`
	Unfinished int     `json:"unfinishedOperations"`

	Scenario *spec.Scenario `json:"-"`
}

// Search measures the capacity, and runs every trigger at every load. A run that does not recover
// is part of the result. Any other violation is an error.
func Search(ctx context.Context, o Options) (*Map, error) {
	triggers, err := o.check()
	if err != nil {
		return nil, err
	}

	m := &Map{Commit: harness.Commit()}
	m.Capacity, err = capacity(ctx, o.Base)
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(o.Progress, "sim: the capacity is %s operations per second\n", plot.Number(m.Capacity))

	for _, t := range triggers {
		for _, load := range o.Loads {
			s := o.scenario(t, m.Capacity*float64(load)/100)
			for seed := range uint64(o.Seeds) {
				m.Runs = append(m.Runs, Run{Trigger: t.String(), Load: load, Seed: o.Skip + seed + 1, Scenario: s})
			}
		}
	}

	var mu sync.Mutex
	finished := 0
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(o.Jobs)

	for i := range m.Runs {
		group.Go(func() error {
			r := &m.Runs[i]
			if err := r.simulate(ctx); err != nil {
				return fmt.Errorf("%s at %d%% load, seed %d: %w", r.Trigger, r.Load, r.Seed, err)
			}

			mu.Lock()
			defer mu.Unlock()
			finished++
			fmt.Fprintf(o.Progress, "sim: %d of %d: %s\n", finished, len(m.Runs), r)
			return nil
		})
	}
	return m, group.Wait()
}

// check validates the options and returns their triggers.
func (o *Options) check() (triggers []Trigger, err error) {
	switch {
	case len(o.Base.Mix) == 0:
		return nil, errors.New("the scenario needs the key mix, because the search varies its rate")
	case len(o.Loads) == 0 || slices.Min(o.Loads) < 1 || slices.Max(o.Loads) > 100:
		return nil, fmt.Errorf("the loads are %v: want percentages from 1 to 100", o.Loads)
	case len(o.Triggers) == 0 || o.Within <= 0 || o.Seeds < 1 || o.Jobs < 1:
		return nil, errors.New("want at least one trigger, seed and job, and a positive time to recover")
	}

	o.Loads = slices.Compact(slices.Sorted(slices.Values(o.Loads)))
	for _, text := range o.Triggers {
		t, err := ParseTrigger(text)
		if err != nil {
			return nil, err
		}
		if !slices.Contains(triggers, t) {
			triggers = append(triggers, t)
		}
	}
	return triggers, nil
}

// withRate returns a copy of base without faults, whose clients together offer the given rate.
func withRate(base *spec.Scenario, perSecond float64) *spec.Scenario {
	s := *base
	s.Rate = perSecond / float64(s.Clients)
	s.Faults = nil
	s.Settle = 0
	s.RecoverWithin = 0
	s.MeasureFrom = triggerAt - 5*time.Second
	s.Duration = triggerAt
	return &s
}

// scenario returns the scenario of one trigger at one offered rate.
func (o *Options) scenario(t Trigger, perSecond float64) *spec.Scenario {
	fault := spec.Fault{Kind: t.Kind, At: triggerAt, For: t.For}
	if t.Kind == "restart-worker" {
		fault.Count = o.Base.Workers
	}

	s := withRate(o.Base, perSecond)
	s.Faults = []spec.Fault{fault}
	s.RecoverWithin = o.Within
	s.Duration = s.FaultsEnd() + o.Within + 2*spec.RecoveryWindow
	return s
}

// capacity returns the highest goodput of base without faults. It doubles the offered rate until
// goodput falls short of it, and then bisects.
func capacity(ctx context.Context, base *spec.Scenario) (peak float64, err error) {
	const bisections = 4
	sustains := func(rate float64) bool {
		var report *measure.Report
		report, err = scenario.Run(ctx, withRate(base, rate), scenario.Options{Seed: 1})
		if err != nil {
			return false
		}
		goodput := report.Phases[0].Metrics["operations_per_s"]
		peak = max(peak, goodput)
		return goodput >= 0.85*rate
	}

	low, high := 0.0, base.Rate*float64(base.Clients)
	for sustains(high) {
		low, high = high, 2*high
	}

	for i := 0; i < bisections && err == nil; i++ {
		if middle := (low + high) / 2; sustains(middle) {
			low = middle
		} else {
			high = middle
		}
	}

	if err != nil {
		return 0, fmt.Errorf("measure the capacity: %w", err)
	}
	if peak == 0 {
		return 0, errors.New("measure the capacity: no operation succeeded; lower rate or costScale")
	}
	return peak, nil
}

// simulate runs r.Scenario and fills in the outcome.
func (r *Run) simulate(ctx context.Context) error {
	report, err := scenario.Run(ctx, new(*r.Scenario), scenario.Options{Seed: r.Seed})
	if err != nil {
		return err
	}
	if failure := scenario.FailureOf(report, nil); failure.Kind != "" && failure.Kind != "recovery" {
		return errors.New(failure.Message)
	}

	metrics := report.Phases[0].Metrics
	r.Seconds, r.Recovered = metrics["recovery_s"]
	r.Failed = int(metrics["failed_operations"])
	r.Unfinished = report.Unfinished
	return nil
}

// String describes the run in a line.
func (r *Run) String() string {
	verdict := fmt.Sprintf("recovers in %.0f s", r.Seconds)
	if !r.Recovered {
		verdict = fmt.Sprintf("does not recover, with %d operations unfinished", r.Unfinished)
	}
	return fmt.Sprintf("%s at %d%% load, seed %d: %s", r.Trigger, r.Load, r.Seed, verdict)
}

// Failures returns the runs that did not recover, the lightest load first.
func (m *Map) Failures() []Run {
	failed := slices.DeleteFunc(slices.Clone(m.Runs), func(r Run) bool { return r.Recovered })
	slices.SortStableFunc(failed, func(a, b Run) int { return a.Load - b.Load })
	return failed
}

// Record adds the map to r as the case name, with a system for each trigger, and adds its totals to
// the case "totals".
func (m *Map) Record(r *harness.Result, name string) {
	r.AddSimulated(harness.Point{Case: "totals", System: name}, 1, harness.Metrics{
		"capacity_per_s": m.Capacity, "runs": float64(len(m.Runs)), "not_recovered": float64(len(m.Failures())),
	})

	for _, run := range m.Runs {
		values := harness.Metrics{"failed": float64(run.Failed), "unfinished": float64(run.Unfinished)}
		if run.Recovered {
			values["recovery_s"] = run.Seconds
		}
		r.AddSimulated(harness.Point{Case: name, System: run.Trigger, X: float64(run.Load)}, int(run.Seed), values)
	}
}

// Figure draws the map. Each cell shows the worst of its seeds.
func (m *Map) Figure(name, title string) *plot.Grid {
	type key struct {
		trigger string
		load    int
	}

	var triggers []string
	var loads []int
	worst := map[key]float64{}
	for _, r := range m.Runs {
		triggers = append(triggers, r.Trigger)
		loads = append(loads, r.Load)
		seconds := r.Seconds
		if !r.Recovered {
			seconds = math.Inf(1)
		}
		worst[key{r.Trigger, r.Load}] = max(worst[key{r.Trigger, r.Load}], seconds)
	}
	loads = slices.Compact(slices.Sorted(slices.Values(loads)))

	grid := &plot.Grid{Name: name, Title: title, X: "offered load (% of capacity)"}
	for _, load := range loads {
		grid.Columns = append(grid.Columns, strconv.Itoa(load))
	}

	for _, trigger := range slices.Compact(triggers) {
		row := plot.Row{Label: strings.Replace(trigger, ":", ", ", 1)}
		for _, load := range loads {
			if seconds := worst[key{trigger, load}]; math.IsInf(seconds, 1) {
				row.Cells = append(row.Cells, plot.Cell{Text: "fails", Failed: true})
			} else {
				row.Cells = append(row.Cells, plot.Cell{Text: fmt.Sprintf("%.0f s", seconds)})
			}
		}
		grid.Rows = append(grid.Rows, row)
	}
	return grid
}
