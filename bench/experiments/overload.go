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
			X: "offered load (multiple of the capacity)", Y: "goodput (% of the capacity)", Series: []plot.Series{
				only(r.Series("overload", "goodput_pct"), overload.System, "all requests"),
				only(r.Series("overload", "listings_pct"), overload.System, "listings"),
			},
		})
	}

	return append(figures,
		mapOf(r, protected).Figure(protected, "Time to recover, with overload protection (simulated)"),
		mapOf(r, unprotected).Figure(unprotected, "Time to recover, before overload protection (simulated)"))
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

// The two maps of the experiment.
const (
	unprotected = "before"
	protected   = "after"
)

func runMetastability(ctx context.Context, e *env, s overloadScenario) error {
	base, err := spec.Load("metastability")
	if err != nil {
		return err
	}

	after, err := metastability.Search(ctx, metastability.Options{
		Base: base, Loads: s.Loads, Triggers: s.Triggers, Within: s.Within, Seeds: 1, Jobs: runtime.GOMAXPROCS(0),
		Progress: e.Progress,
	})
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
		before.Record(e.result, unprotected)
	})
	return nil
}

// mapOf returns what addMap has recorded, as far as a figure needs it.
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
