// Package shrink minimizes a failing scenario. It removes the faults, operations, clients, workers,
// files and time that the failure does not need, and returns a scenario that still fails with the
// same scenario.Failure.Kind.
//
// # Algorithm
//
// It applies delta debugging (Zeller and Hildebrandt 2002) to lists and bisection to numbers, one
// part at a time, until a whole round changes nothing. The result is a local minimum.
//
// Any change to a scenario changes what a seed does, so each candidate is tried with a few
// consecutive seeds, and the first failing seed is kept. The search is deterministic, and is
// bounded by a number of runs.
//
// Every scenario key needs a step in parts.go, or it is never removed. Add new keys to TestAllKeys.
package shrink

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// Defaults of Options.
const (
	DefaultRuns  = 400
	DefaultSeeds = 3
)

// Options configures a search. Zero values select the defaults.
type Options struct {
	Runs     int       // maximum number of runs, including the first
	Seeds    int       // Seeds is the number of seeds to try on each reduced scenario.
	Progress io.Writer // if not nil, receives a line for each reduction
	// Run runs a scenario and must not modify it. The default uses scenario.Run.
	Run func(ctx context.Context, s *spec.Scenario, seed uint64) scenario.Outcome
}

// Result is the result of a search.
type Result struct {
	First, Last scenario.Outcome // the original and the smallest failing run
	Runs        int
	Done        bool // false if the run limit or the context ended the search
}

// ErrNoFailure means that the scenario to shrink does not fail.
var ErrNoFailure = errors.New("the run does not fail")

// Shrink minimizes a failing run. It returns ErrNoFailure if the run passes. If ctx is done, it
// returns ctx.Err() and the best result so far, which may be nil.
func Shrink(ctx context.Context, s *spec.Scenario, seed uint64, o Options) (*Result, error) {
	if o.Runs <= 0 {
		o.Runs = DefaultRuns
	}
	if o.Seeds <= 0 {
		o.Seeds = DefaultSeeds
	}
	if o.Run == nil {
		o.Run = run
	}

	first := o.Run(ctx, s, seed)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if first.Failure == (scenario.Failure{}) {
		return nil, fmt.Errorf("shrink scenario %q with seed %d: %w", s.Name, seed, ErrNoFailure)
	}

	x := &search{ctx: ctx, o: o, first: first, runs: 1, seen: map[string]bool{}}
	x.keep(first)
	x.logf("seed %d fails with %s: %s", seed, first.Failure.Kind, first.Failure.Message)
	done := x.rounds()
	return &Result{First: first, Last: x.best, Runs: x.runs, Done: done}, ctx.Err()
}

// run is the default for Options.Run.
func run(ctx context.Context, s *spec.Scenario, seed uint64) scenario.Outcome {
	report, err := scenario.Run(ctx, s, scenario.Options{Seed: seed})
	return scenario.Outcome{Seed: seed, Scenario: s, Report: report, Failure: scenario.FailureOf(report, err)}
}

// search is the state of one Shrink call. first is the original failing run, and best is the
// smallest run so far that fails with the same Failure.Kind. seen holds the scenarios already tried
// with the current seeds, so that none is run twice.
type search struct {
	ctx         context.Context
	o           Options
	first, best scenario.Outcome
	bestText    string // the YAML of best.Scenario
	runs        int
	seen        map[string]bool
}

// exhausted reports whether the run limit is reached or the context is done.
func (x *search) exhausted() bool { return x.runs >= x.o.Runs || x.ctx.Err() != nil }

// try applies change to a copy of the best scenario, and keeps the copy if it fails in the same
// way. Invalid and previously tried candidates are not run.
func (x *search) try(change func(s *spec.Scenario)) bool {
	s := x.cloneBest()
	change(s)
	if !x.isNew(s) || s.Check() != nil {
		return false
	}

	for i := range uint64(x.o.Seeds) {
		if x.exhausted() {
			return false
		}

		x.runs++
		out := x.o.Run(x.ctx, s, x.best.Seed+i)
		if x.ctx.Err() == nil && out.Failure.Kind == x.first.Failure.Kind {
			if out.Seed != x.best.Seed {
				clear(x.seen) // Scenarios that passed with the old seed may fail with the new one.
			}
			x.keep(out)
			return true
		}
	}
	return false
}

// keep makes o the best run.
func (x *search) keep(o scenario.Outcome) {
	text, err := o.Scenario.Text()
	if err != nil {
		panic(fmt.Sprintf("shrink: a scenario that was run cannot be written: %v", err))
	}
	x.best = o
	x.bestText = text
}

// isNew reports whether s differs from the best scenario and from all earlier candidates, and marks
// it as seen. It compares YAML, which omits default values.
func (x *search) isNew(s *spec.Scenario) bool {
	text, err := s.Text()
	if err != nil || text == x.bestText || x.seen[text] {
		return false
	}
	x.seen[text] = true
	return true
}

// logf writes a progress line with the number of runs so far.
func (x *search) logf(format string, args ...any) {
	if x.o.Progress != nil {
		fmt.Fprintf(x.o.Progress, "sim: run %d of at most %d: %s\n", x.runs, x.o.Runs, fmt.Sprintf(format, args...))
	}
}

// cloneBest returns a deep copy of the best scenario. Decoding its YAML covers all keys.
func (x *search) cloneBest() *spec.Scenario {
	s := &spec.Scenario{Name: x.best.Scenario.Name}
	if err := yaml.Unmarshal([]byte(x.bestText), s); err != nil {
		panic(fmt.Sprintf("shrink: a scenario that was run cannot be read: %v", err))
	}
	return s
}

// Summary describes in one sentence how much the scenario shrank and how many runs that took.
func (r *Result) Summary() string {
	a, b := r.First.Scenario, r.Last.Scenario
	var parts []string
	count := func(what string, was, is int) {
		if was != is {
			parts = append(parts, fmt.Sprintf("%d of %d %s", is, was, what))
		}
	}

	count("faults", len(a.Faults), len(b.Faults))
	count("groups", len(a.Groups), len(b.Groups))
	count("buggify points", len(a.Buggify), len(b.Buggify))
	count("limits", len(a.Limits), len(b.Limits))
	count("kinds of operations", len(a.Mix), len(b.Mix))
	count("write types", len(a.WriteTypes), len(b.WriteTypes))
	count("clients", a.Clients, b.Clients)
	count("workers", a.Workers, b.Workers)
	count("masters", a.Masters, b.Masters)
	count("files", a.Files, b.Files)

	length := func(what string, was, is time.Duration) {
		if was != is {
			parts = append(parts, fmt.Sprintf("%v of %v of %s", is, was, what))
		}
	}

	length("load", a.Duration, b.Duration)
	length("settling", a.Settle, b.Settle)
	left := "nothing could be dropped"
	if len(parts) > 0 {
		left = "kept " + strings.Join(parts, ", ")
	}

	end := "nothing more can be dropped"
	if !r.Done {
		end = "the search was cut short"
	}
	return fmt.Sprintf("%s; %d runs, and %s.", left, r.Runs, end)
}
