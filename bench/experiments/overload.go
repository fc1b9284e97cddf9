package experiments

import (
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"reflect"
	"runtime"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/cgroup"
	"github.com/forebay/forebay/bench/internal/overload"
	"github.com/forebay/forebay/bench/metastability"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/spec"
)

type overloadScenario struct {
	overload.Config `yaml:",inline"`
	// The remaining fields describe the simulated search for metastable failures.
	Triggers []string      `yaml:"triggers"`
	Loads    []int         `yaml:"loads"` // in percent of the capacity
	Within   time.Duration `yaml:"within"`
}

func overloadedMasters() Experiment {
	full := overloadScenario{overload.Config{
		Clients: 1000, Cores: 0.2, Multiples: []int{1, 3, 10}, Load: 21 * time.Second, Calm: 14 * time.Second,
		Timeout: 10 * time.Second, Runs: 3,
	}, metastability.DefaultTriggers, metastability.DefaultLoads, metastability.DefaultWithin}

	quick := full
	quick.Clients = 50
	quick.Load = 2 * time.Second
	quick.Calm = time.Second
	quick.Runs = 1
	quick.Triggers = []string{"kill-masters:3s"}
	quick.Loads = []int{70}

	return define(Experiment{
		Name: "overload", Suite: SuiteMain, Question: "Does an overloaded cluster keep serving, and does it recover?",
	}, full, quick, runOverload, overloadFigures)
}

func overloadFigures(r *harness.Result) (figures []plot.Figure) {
	if len(r.Points("overload")) > 0 {
		figures = append(figures, &plot.Lines{
			Name: "goodput", Title: "Goodput of three real masters with limited CPU",
			X: "offered load (requests per second)", Y: "requests per second", LogX: true, LogY: true,
			Series: []plot.Series{
				byOfferedLoad(r, "served", "operations_per_s"),
				byOfferedLoad(r, "of which listings", "served_listings_per_s"),
				{Label: "offered", Reference: true, Points: byOfferedLoad(r, "", "requested_per_s").Points},
			},
		})
	}

	return append(figures,
		&plot.Lines{
			Name: protected, Title: "Recovery with and without protection (simulated)", X: "seconds after the fault",
			Y: "recovered (% of the runs)", Cumulative: true, Percent: true, Series: measured([]plot.Series{
				recoveryCurve(r, protected, "with"), recoveryCurve(r, heldOut, "with, new seeds"),
				recoveryCurve(r, unprotected, "without"),
			}),
		},
		mapOf(r, unprotected).Figure(unprotected, "Time to recover, before overload protection (simulated)"))
}

// byOfferedLoad returns a metric of the real masters against the median load that was offered.
func byOfferedLoad(r *harness.Result, label, metric string) plot.Series {
	line := r.Series("overload", metric)[0]
	line.Label = label
	for i, offered := range r.Series("overload", "requested_per_s")[0].Points {
		line.Points[i].X = offered.Y
	}
	return line
}

// recoveryCurve returns the share of a map's runs that have recovered by each second.
func recoveryCurve(r *harness.Result, name, label string) plot.Series {
	curve := plot.Series{Label: label}
	runs := r.Values(harness.Point{Case: "totals", System: name}, "runs")
	if len(runs) == 0 {
		return curve
	}

	var times []float64
	for _, at := range r.Points(name) {
		times = append(times, r.Values(at, "recovery_s")...)
	}

	for second := 0.0; second <= metastability.DefaultWithin.Seconds(); second++ {
		recovered := 0.0
		for _, t := range times {
			if t <= second {
				recovered++
			}
		}
		curve.Points = append(curve.Points, plot.Point{X: second, Value: plot.Exactly(100 * recovered / runs[0])})
	}
	return curve
}

func runOverload(ctx context.Context, e *env, s overloadScenario) error {
	if err := checkPositive(reflect.ValueOf(s.Config)); err != nil {
		return err
	}

	err := harness.Repeat(ctx, s.Runs, false, func(run int) error {
		return overload.Run(ctx, e.Binary, s.Config, e.result, run)
	})
	if errors.Is(err, cgroup.ErrUnavailable) {
		e.result.Missing(overload.System, err)
	} else if err != nil {
		return err
	}
	return runMetastability(ctx, e, s)
}

// mapBefore is the output of 'forebay-lab sim search --json' at the commit that it names, which is
// the last one without overload protection.
//
//go:embed data/metastability-before.json
var mapBefore []byte

// The maps of the experiment.
const (
	unprotected = "before"
	protected   = "after"
	heldOut     = "after, new seeds"
)

// Overload protection was developed against the first seeds. The map heldOut has the newSeeds that
// follow skippedSeeds. After a fix that one of those prompts, raise skippedSeeds past them.
const (
	skippedSeeds = 7000
	newSeeds     = 2
)

func runMetastability(ctx context.Context, e *env, s overloadScenario) error {
	base, err := spec.Load("metastability")
	if err != nil {
		return err
	}

	o := metastability.Options{
		Base: base, Loads: s.Loads, Triggers: s.Triggers, Within: s.Within, Seeds: 1, Jobs: runtime.GOMAXPROCS(0),
		Progress: e.Progress,
	}
	after, err := metastability.Search(ctx, o)
	if err != nil {
		return err
	}

	if !e.Quick { // Tests must not use up the new seeds.
		o.Skip = skippedSeeds
	}
	o.Seeds = newSeeds
	unseen, err := metastability.Search(ctx, o)
	if err != nil {
		return err
	}

	before := &metastability.Map{}
	if err := json.Unmarshal(mapBefore, before); err != nil {
		return err
	}

	e.result.Note("The map %q was recorded at commit %s.", unprotected, before.Commit)
	e.result.Quietly(func() {
		after.Record(e.result, protected)
		unseen.Record(e.result, heldOut)
		before.Record(e.result, unprotected)
	})
	return nil
}

// mapOf returns a recorded map of one seed, as far as a figure needs it.
func mapOf(r *harness.Result, name string) *metastability.Map {
	m := &metastability.Map{}
	for _, at := range r.Points(name) {
		run := metastability.Run{Trigger: at.System, Load: int(at.X)}
		if seconds := r.Values(at, "recovery_s"); len(seconds) > 0 {
			run.Recovered, run.Seconds = true, seconds[0]
		}
		m.Runs = append(m.Runs, run)
	}
	return m
}
