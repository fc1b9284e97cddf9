package scenario

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/host"
)

// Sweep summarizes the runs of many seeds.
type Sweep struct {
	Seeds      int           `json:"seeds"`
	Operations int           `json:"operations"`
	Faults     int           `json:"faults"`
	Simulated  time.Duration `json:"simulatedNs"`
	Wall       time.Duration `json:"wallNs"` // real time of the whole sweep
	// Coverage maps each operation, fault, probe and buggify point to the number of seeds that
	// exercised it.
	Coverage map[string]int `json:"coverage"`
	Failed   []uint64       `json:"failedSeeds"`
	// History combines the history hashes of all seeds. If two sweeps over the same seeds differ in
	// it, the simulation is not deterministic.
	History string `json:"history"`
	First   string `json:"firstFailure,omitempty"`
}

// SweepOptions configures a sweep. Each concurrent seed uses one core and the memory of one
// cluster.
type SweepOptions struct {
	First uint64
	Count int
	Jobs  int      // seeds to run concurrently; 0 means 1
	Kinds []string // fault kinds; nil means all
	// MetadataCache enables the clients' metadata cache in every seed, without changing anything
	// else.
	MetadataCache bool
	// Profile makes all seeds use the named profile. If it is empty, each seed selects one.
	Profile string
}

// RunSweep runs a range of seeds, each in its own simulation, and continues after failures. It
// calls the function told with each outcome, in seed order, so that the output of two sweeps can be
// diffed. If ctx is done, it returns the results so far and ctx.Err().
func RunSweep(ctx context.Context, o SweepOptions, told func(Outcome)) (*Sweep, error) {
	sweep := &Sweep{Coverage: map[string]int{}, Failed: []uint64{}}
	if _, ok := spec.ProfileNamed(o.Profile); !ok && o.Profile != "" {
		return sweep, fmt.Errorf("unknown profile %q: want one of %s", o.Profile,
			strings.Join(spec.ProfileNames(), ", "))
	}

	for _, name := range o.coverageTargets() {
		sweep.Coverage[name] = 0
	}

	began := time.Now()
	defer func() { sweep.Wall = time.Since(began) }()

	// running queues one result channel per seed in progress, in seed order. Its capacity limits
	// the concurrent seeds to o.Jobs.
	running := make(chan chan Outcome, max(o.Jobs-1, 0))
	go func() {
		defer close(running)
		for seed := o.First; seed < o.First+uint64(o.Count) && ctx.Err() == nil; seed++ {
			one := make(chan Outcome, 1)
			running <- one
			go func() { one <- o.run(ctx, seed) }()
		}
	}()

	for one := range running {
		outcome := <-one
		if ctx.Err() != nil {
			continue // discard interrupted runs
		}
		sweep.add(outcome)
		if told != nil {
			told(outcome)
		}
	}
	return sweep, ctx.Err()
}

// run runs one seed in its own world.
func (o SweepOptions) run(ctx context.Context, seed uint64) Outcome {
	s := spec.Swarm(seed, o.Kinds)
	if p, ok := spec.ProfileNamed(o.Profile); ok {
		s = spec.SwarmOf(seed, o.Kinds, p)
	}
	s.MetadataCache = s.MetadataCache || o.MetadataCache
	report, err := Run(ctx, s, Options{Seed: seed})
	return Outcome{Seed: seed, Scenario: s, Report: report, Failure: FailureOf(report, err)}
}

// add counts the outcome of a seed. A seed without a report failed to start and adds no coverage.
func (w *Sweep) add(o Outcome) {
	w.Seeds++
	if o.Failure.Message != "" {
		w.Failed = append(w.Failed, o.Seed)
		if w.First == "" {
			w.First = o.Failure.Message
		}
	}

	if o.Report == nil {
		return
	}

	w.History = fmt.Sprintf("%016x", xxhash.Sum64String(w.History+o.Report.History))
	w.Operations += o.Report.Operations()
	w.Faults += o.Report.Faults
	w.Simulated += o.Report.Simulated

	for name := range o.covered() {
		w.Coverage[name]++
	}
}

// covered returns the operations, faults, probes and buggify points that a seed exercised. An
// operation counts only if it succeeded at least once, and a fault only if it was injected.
func (o Outcome) covered() map[string]bool {
	all := map[string]bool{}
	for name, k := range o.Report.Kinds {
		all["operation "+name] = k.Count > k.Failed
		if k.Failed > 0 {
			all[someFailure] = true
		}
	}

	for _, f := range o.Scenario.Faults {
		all["fault "+f.Kind] = f.At < o.Scenario.Duration
	}

	for probe := range o.Report.Probes {
		all["probe "+probe] = true
	}

	for path := range o.Report.Buggify {
		all["buggify "+path] = true
	}

	for name, yes := range all {
		if !yes {
			delete(all, name)
		}
	}
	return all
}

const someFailure = "an operation fails"

// coverageTargets returns the operations, faults, probes and buggify points that at least one seed
// of the sweep should exercise.
func (o SweepOptions) coverageTargets() []string {
	all := []string{someFailure}
	add := func(kind string, names []string) {
		for _, name := range names {
			all = append(all, kind+" "+name)
		}
	}

	add("operation", spec.SwarmOperations())
	add("fault", o.faults())
	add("probe", host.Probes())
	add("buggify", host.BuggifyPoints())
	return all
}

// faults returns the fault kinds that seeds draw from.
func (o SweepOptions) faults() []string {
	if o.Kinds == nil {
		return spec.SwarmFaults()
	}
	return o.Kinds
}

// Missed returns the operations, faults, probes and buggify points that no seed exercised. A short
// sweep misses many. An item that thousands of seeds miss indicates untested code.
func (w *Sweep) Missed(o SweepOptions) []string {
	var missed []string
	for _, name := range o.coverageTargets() {
		if w.Coverage[name] == 0 {
			missed = append(missed, name)
		}
	}
	return missed
}
