// Package fidelity measures how well the simulator predicts real processes: it calibrates a model of this machine, runs the same
// small workloads on real processes and in the simulator, by the same driver (client.Client over a host.Host), and compares
// throughput and latency on configurations that the calibration did not use.
//
// It owns the workloads, the driver, the measuring of processes, the fit of a model and the comparison; the model itself, its
// file and its charges are package sim/model's. cmd/forebay-lab calls Calibrate and Run. It never changes a model by what a
// held-out workload showed.
//
// # Noise
//
// Machines are shared. A workload is run in many short slices, and those count during which other processes used little
// (Quiet); the rows say how much that was, and the simulated machine has such neighbours too. CPU time, which a neighbour changes less than time, is what costs are made from.
// Medians throughout.
//
// # How a model is made
//
// Calibrate measures about twenty small workloads, each of which leans on one figure of the model: a lone caller's latency on
// what waking up costs, many callers' CPU time on what a message costs, large files on bytes, small ones on streams and syncs.
// The fit then runs the same workloads in the simulator, and changes one figure after the other until the two agree
// (fitting.solve). Figures that have an effect on each other are gone through again.
//
// # What may be believed
//
// Calibration and held-out workloads differ in callers, sizes and workers, so that a good report is a prediction and no memory. A
// model is of one machine and of the hour in which it was made. Quick runs show that everything works, and nothing else: their
// figures are of too few operations.
package fidelity

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/sim/model"
)

// Config says what to measure and on what.
type Config struct {
	Binary   string    // of forebay
	Quiet    Quiet     // zero values mean DefaultQuiet's, and this machine's cores
	Quick    bool      // few operations and a short search: to see that it works, for no figures
	Seed     uint64    // of the simulator
	Progress io.Writer // nil: none
	Raw      io.Writer // a line for each slice on real processes; nil: none
}

// withDefaults fills in what was left at zero. Quick wins over a Quiet that was given: one slice, however disturbed.
func (c Config) withDefaults() Config {
	if c.Quiet.Cores == 0 {
		c.Quiet.Cores = runtime.NumCPU()
	}
	if c.Quick {
		c.Quiet.Slices, c.Quiet.Budget = 1, time.Millisecond
	}
	if c.Quiet.Slices == 0 {
		c.Quiet.Slices = DefaultQuiet.Slices
	}
	if c.Quiet.Others == 0 {
		c.Quiet.Others = DefaultQuiet.Others
	}
	if c.Quiet.Budget == 0 {
		c.Quiet.Budget = DefaultQuiet.Budget
	}
	if c.Progress == nil {
		c.Progress = io.Discard
	}
	if c.Raw == nil {
		c.Raw = io.Discard
	}
	return c
}

// fewer is what Quick leaves of workloads: each caller has two operations.
//
// It changes the list that it is given: both matrices are made anew by each call.
func fewer(all []Workload, quick bool) []Workload {
	for i := range all {
		if quick {
			all[i].Ops = 2 * all[i].Callers
		}
	}
	return all
}

// measureAll measures workloads on real processes, and tells of them in the order in which they come.
//
// It goes through all of them once for each slice that is wanted: a virtual machine may be twice as fast as it was a minute ago, and
// what is measured in the same minutes can be compared. So there is a cluster for each number of workers, all at once; the idle ones
// take next to nothing. New workers are settled first, since their first files cost more than all later ones.
func measureAll(ctx context.Context, cfg Config, what string, all []Workload) (out []Sample, err error) {
	rigs := rigs{cfg: cfg, of: map[int]*rig{}}
	defer func() { err = errors.Join(err, rigs.close()) }()
	trials := make([]*trial, len(all))
	for i, w := range all {
		t := &trial{w: w}
		if t.r, err = rigs.get(ctx, w.Workers); err == nil {
			t.next, err = t.r.prepare(ctx, w)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", w.Name(), err)
		}
		trials[i] = t
	}
	for done := 1; done <= cfg.Quiet.Slices; done++ {
		fmt.Fprintf(cfg.Progress, "%s: round %d of %d through %d workloads\n", what, done, cfg.Quiet.Slices, len(all))
		for _, t := range trials {
			if err := t.round(ctx, done, cfg.Quiet, cfg.Raw); err != nil {
				return nil, err
			}
		}
	}
	for _, t := range trials {
		s := summarize(t.w, t.all[1:], cfg.Quiet)
		out = append(out, s)
		fmt.Fprintf(cfg.Progress, "%s: %-58s %9.0f/s, median %8v, others %2.0f%%\n", what, s.Workload.Name(), s.Throughput, s.Median.Round(time.Microsecond), 100*s.Others)
	}
	return out, nil
}

// Calibrate measures this machine and makes a model of it. Half an experiment is none: the end of ctx is an error.
func Calibrate(ctx context.Context, cfg Config) (*model.Model, []Sample, error) {
	cfg = cfg.withDefaults()
	samples, err := measureAll(ctx, cfg, "calibrate", fewer(calibration(), cfg.Quick))
	if err != nil {
		return nil, nil, err
	}
	m, err := modelOf(samples, cfg)
	return m, samples, err
}

// modelOf makes the model of this machine that the samples of the calibration's workloads show.
//
// The disk is probed after the workloads, when nothing else of the experiment runs.
func modelOf(samples []Sample, cfg Config) (*model.Model, error) {
	spread, err := syncSpread(os.TempDir())
	if err != nil {
		return nil, err
	}
	m, err := fitModel(samples, cfg.Quiet.Cores, spread, cfg.Quick, cfg.Progress)
	if err != nil {
		return nil, err
	}
	from := record.New("fidelity", io.Discard).Manifest
	m.Commit, m.Time = from.Commit, from.Time
	m.Machine = model.Machine{CPU: from.Machine.CPU, Memory: from.Machine.Memory, Kernel: from.Machine.Kernel, Go: from.Machine.Go}
	return m, nil
}

// Run compares this machine's processes with the simulator by a model, on workloads that no model was made from.
// It refuses a model of a machine with other cores: figures would be off by what the scheduler does, and nobody would see why.
func Run(ctx context.Context, cfg Config, m *model.Model) (*Report, error) {
	cfg = cfg.withDefaults()
	if m.Cores != cfg.Quiet.Cores {
		return nil, fmt.Errorf("fidelity: the model is of a machine with %d cores, this one has %d: calibrate here", m.Cores, cfg.Quiet.Cores)
	}
	real, err := measureAll(ctx, cfg, "fidelity", fewer(heldOut(), cfg.Quick))
	if err != nil {
		return nil, err
	}
	return judge(ctx, cfg, m, real)
}

// judge compares what was measured with what the simulator says by the model.
//
// Each row is simulated with the neighbours that its real side had (Sample.Others).
func judge(ctx context.Context, cfg Config, m *model.Model, real []Sample) (*Report, error) {
	r := &Report{Model: m}
	seeds := []uint64{cfg.Seed}
	for len(seeds) < min(cfg.Quiet.Slices, DefaultQuiet.Slices) {
		seeds = append(seeds, cfg.Seed+uint64(len(seeds)))
	}
	for _, s := range real {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		p, err := simulate(m, s.Workload, s.Others, seeds...)
		if err != nil {
			return nil, err
		}
		r.Rows = append(r.Rows, compare(s, p))
	}
	r.conclude()
	return r, nil
}

// Both is Run by a model that was made before or, when there is none, by one that is made in the same rounds: the machine is then
// as fast for the one as for the other. The model is made from the calibration's workloads alone, as always.
//
// A model that was made hours before predicts a machine that may be faster or slower by now, and its errors are then
// the machine's.
func Both(ctx context.Context, cfg Config, m *model.Model) (*Report, error) {
	if m != nil {
		return Run(ctx, cfg, m)
	}
	cfg = cfg.withDefaults()
	ours := fewer(calibration(), cfg.Quick)
	samples, err := measureAll(ctx, cfg, "fidelity", append(ours, fewer(heldOut(), cfg.Quick)...))
	if err != nil {
		return nil, err
	}
	made, real := samples[:len(ours)], samples[len(ours):]
	if m, err = modelOf(made, cfg); err != nil {
		return nil, err
	}
	r, err := judge(ctx, cfg, m, real)
	if r != nil {
		r.Calibration = made
	}
	return r, err
}
