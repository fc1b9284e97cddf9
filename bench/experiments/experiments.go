// Package experiments defines the experiments behind the results directory and the paper. Each
// answers one question, and writes one directory with package harness.
//
// # Adding an experiment
//
// Define a scenario struct with yaml tags, a function that runs it and a function that draws
// figures from its data, and add them to All. Then write readme/NAME.md; see [Numbers] for how it
// quotes results. The figures and the README must use only the data in raw.csv.
package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"reflect"
	"runtime/debug"
	"strings"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/keys"
)

// The suites, which are groups of experiments.
const (
	SuiteMain = "main" // make results
	SuiteLong = "long" // make results ONLY=NAME
)

// Experiment answers one question.
type Experiment struct {
	Name     string `json:"name"` // also the name of its directory
	Suite    string `json:"suite"`
	Question string `json:"question"`

	// scenario returns a pointer to a new struct with the full or the quick parameters.
	scenario func(quick bool) any
	run      func(ctx context.Context, e *env, scenario any) error
	figures  func(*harness.Result) []plot.Figure
}

// define completes an experiment whose parameters have the type S.
func define[S any](
	x Experiment, full, quick S, run func(context.Context, *env, S) error, figures func(*harness.Result) []plot.Figure,
) Experiment {
	x.figures = figures
	x.run = func(ctx context.Context, e *env, s any) error { return run(ctx, e, *s.(*S)) }
	x.scenario = func(isQuick bool) any {
		if isQuick {
			return new(quick)
		}
		return new(full)
	}
	return x
}

// All returns the experiments in the order of the gallery.
func All() []Experiment {
	return []Experiment{
		imageNetScale(), dlioBenchmark(), training(), applications(), mountPeers(), traces(), datasetSnapshots(),
		modelBroadcast(), alluxioPeer(), anomalies(), guarantees(), largeNamespace(), scaling(), overloadedMasters(),
		faults(), simulatorFidelity(), mutants(), soakTest(),
	}
}

// Select returns the experiments with the given names. The name of a suite stands for all of its
// experiments.
func Select(names ...string) (selected []Experiment, err error) {
	for _, name := range names {
		var known []string
		before := len(selected)

		for _, x := range All() {
			known = append(known, x.Name)
			if x.Name == name || x.Suite == name {
				selected = append(selected, x)
			}
		}

		if len(selected) == before {
			return nil, fmt.Errorf("unknown experiment %q: want the suite %s or %s, or one of %s",
				name, SuiteMain, SuiteLong, strings.Join(known, ", "))
		}
	}
	return selected, nil
}

// Options configures a run.
type Options struct {
	Binary    string   // path of forebay
	Quick     bool     // use small parameters, whose figures show only that the experiment works
	Overrides []string // KEY=VALUE for the scenario
	Progress  io.Writer
}

// Scenario returns the parameters with which the experiment would run.
func (x Experiment) Scenario(o Options) (map[string]any, error) {
	_, values, err := x.parameters(o)
	return values, err
}

// parameters returns the validated scenario, both as a struct and by key.
func (x Experiment) parameters(o Options) (scenario any, values map[string]any, err error) {
	scenario = x.scenario(o.Quick)
	values, err = keys.Of(scenario)
	if err == nil {
		err = keys.Override(values, o.Overrides)
	}
	if err == nil {
		err = keys.Decode(values, scenario)
	}
	if err == nil {
		err = checkPositive(reflect.ValueOf(scenario).Elem())
	}
	if err != nil {
		return nil, nil, fmt.Errorf("experiment %s: %w", x.Name, err)
	}
	return scenario, values, nil
}

// checkPositive returns an error if a field of a scenario holds a number that is not positive, or
// an empty list. Either would make the experiment measure nothing.
func checkPositive(scenario reflect.Value) (err error) {
	var valid func(v reflect.Value) bool
	valid = func(v reflect.Value) bool {
		if v.Kind() == reflect.Slice {
			for i := range v.Len() {
				if !valid(v.Index(i)) {
					return false
				}
			}
			return v.Len() > 0
		}
		return !((v.CanInt() && v.Int() <= 0) || (v.CanFloat() && !(v.Float() > 0)))
	}

	for field, v := range scenario.Fields() {
		if !valid(v) {
			err = errors.Join(err, fmt.Errorf("%s is %v: want values above 0", field.Tag.Get("yaml"), v))
		}
	}
	return err
}

// env is what a running experiment works with.
type env struct {
	Options
	result *harness.Result
	bed    *testbed.Testbed
	extra  map[string][]byte // more files for the results directory
}

// Run runs the experiment, and writes its results to root/NAME if every check passed.
func (x Experiment) Run(ctx context.Context, root string, o Options) (*harness.Result, error) {
	scenario, values, err := x.parameters(o)
	dir := filepath.Join(root, x.Name)
	if err == nil {
		err = harness.CheckDir(dir, x.Name)
	}
	if err != nil {
		return nil, err
	}
	if o.Progress == nil {
		o.Progress = io.Discard
	}

	debug.FreeOSMemory() // An earlier experiment's memory must not count toward this one.
	e := &env{Options: o, result: harness.New(x.Name, values, o.Progress), extra: map[string][]byte{}}
	e.result.Manifest.Standard = !o.Quick && len(o.Overrides) == 0
	e.result.RecordForebay(ctx, o.Binary)
	e.bed, err = testbed.New(
		testbed.Config{Binary: o.Binary, Store: remotestore.Default, Progress: o.Progress}, e.result)
	if err != nil {
		return nil, err
	}

	err = x.run(ctx, e, scenario)
	if left := e.bed.Close(); left != nil { // This does not invalidate the measurements.
		fmt.Fprintln(o.Progress, "warning:", left)
	}
	if err != nil {
		return nil, fmt.Errorf("experiment %s: %w", x.Name, err)
	}

	// Save the data first, and compute everything else from the saved file.
	if err := e.result.Write(dir, nil, e.extra); err != nil {
		return nil, err
	}
	return e.result, x.Report(dir)
}
