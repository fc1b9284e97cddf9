package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/checks"
	"github.com/forebay/forebay/sim/scenario/internal/faults"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/trace"
	"github.com/forebay/forebay/sim/world"
)

// progressInterval is the time between progress lines, in virtual or real time, whichever passes
// first.
const progressInterval = 10 * time.Second

// Options configures a run.
type Options struct {
	Seed     uint64
	Progress io.Writer       // if not nil, receives progress lines
	Trace    io.Writer       // if not nil, receives a line whenever a goroutine is scheduled
	Record   *trace.Recorder // if not nil, records events for timelines and traces
	Log      *slog.Logger    // logger for production code; defaults to Record

	copyMessages bool // see world.World.CopyMessages
	// nextOperation, if not nil, replaces the random choice of each user's next operation.
	nextOperation func(*user.User) string
}

// run connects the parts of one simulation.
type run struct {
	*state.State
	users    *user.Population
	meter    *measure.Meter
	injector *faults.Injector
	checker  *checks.Checker

	nextOperation func(*user.User) string

	workloadEnd     time.Duration // Scenario.Duration, or when Scenario.Workload has ended
	generatorErr    error         // why Scenario.Workload has not succeeded
	snapshotPending bool          // the clients wait for Scenario.DatasetSnapshot
}

// Run runs a scenario. Incorrect cluster behavior is reported in Report.Violations. An error means
// that the scenario is invalid, the simulation was aborted by a panic or a deadlock, or ctx is
// done; once the run has started, the report covers it up to that point. All simulated goroutines
// have exited when Run returns.
func Run(ctx context.Context, s *spec.Scenario, o Options) (*measure.Report, error) {
	if err := s.Check(); err != nil {
		return nil, fmt.Errorf("scenario %q: %w", s.Name, err)
	}

	w := world.New(o.Seed)
	w.CPU, w.CopyMessages = world.DefaultCPU, o.copyMessages
	w.EnableBuggify(s.Buggify)
	w.ShrinkLimits(s.Limits)
	r := newRun(s, w, o)
	defer r.Cluster.Close()

	if o.Trace != nil {
		w.Sched.Trace(func(at time.Duration, node, task string) {
			fmt.Fprintf(o.Trace, "%12v  %-8s %s\n", at, node, task)
		})
	}

	r.recordTo(o.Record)
	r.populateStore()
	w.Sched.After(max(s.MeasureFrom, spec.WarmUp), r.meter.Begin)

	for _, g := range s.ClientGroups() {
		for number := range g.Clients {
			i := len(r.users.All)
			u := user.New(r.State, i, w.NewNode(fmt.Sprintf("c%d", i+1), r.Cluster.NodeConfig(i)))
			u.Group, u.Number = g, number
			r.users.All = append(r.users.All, u)
			if s.Workload == nil {
				r.Working++
				u.Node.Go("user", func() { r.work(u); r.Working-- })
			}
		}
	}

	if s.Workload != nil {
		if err := r.startGenerator(o.Seed); err != nil {
			return nil, err
		}
	}

	r.startOperator()
	r.injector.Schedule()
	if s.Settle > 0 {
		r.checker.MonitorWorkers()
	}

	err := r.advance(ctx, o.Progress)
	if s.Workload == nil {
		r.meter.End()
	}
	if err = cmp.Or(err, r.generatorErr); err == nil && s.Settle > 0 {
		r.injector.Heal()
		err = r.checker.Settle(ctx, r.meter.Report.Jobs)
	}
	if err == nil && s.Settle > 0 && s.Rollback {
		err = r.checker.CheckRollback(ctx)
	}

	r.meter.Finish()
	r.meter.Report.Warnings = r.warnings()
	return r.meter.Report, err
}

// warnings describes what the finished run was meant to test but did not.
func (r *run) warnings() (warnings []string) {
	for i, f := range r.Spec.Faults {
		if f.At >= r.workloadEnd {
			warnings = append(warnings, fmt.Sprintf(
				"fault %d (%s at %v) never fired during the workload, which ended at %v: "+
					"lower its at, or lengthen the workload", i+1, f.Kind, f.At, r.workloadEnd.Round(time.Millisecond)))
		}
	}

	succeeded := 0
	for _, k := range r.meter.Report.Kinds {
		succeeded += k.Count - k.Failed
	}
	if succeeded == 0 && len(r.users.All) > 0 {
		warnings = append(warnings, "no operation succeeded, so the run shows nothing about their results")
	}
	return warnings
}

// newRun creates the parts of a run. It does not advance the simulation.
func newRun(s *spec.Scenario, w *world.World, o Options) *run {
	if o.Log == nil {
		o.Log = o.Record.Logger(w.Sched.Elapsed)
	}

	if o.nextOperation == nil {
		o.nextOperation = (*user.User).NextOperation
	}

	r := &run{State: state.New(s, w, o.Log), users: &user.Population{}, nextOperation: o.nextOperation}
	r.workloadEnd = s.Duration
	r.meter = measure.NewMeter(r.State, o.Seed, r.users.BytesRead)
	r.injector = faults.NewInjector(r.State, r.users, r.meter.RecordFault)
	r.checker = checks.New(r.State, r.users)
	return r
}

// populateStore adds the shared files and tables directly to the under store, before the run
// starts.
func (r *run) populateStore() {
	for _, d := range []store.Dataset{spec.SharedDataset(r.Spec.Files, int64(r.Spec.FileSize)),
		r.Spec.Tables.Dataset()} {
		if d.Files == 0 {
			continue
		}
		if err := r.Cluster.Store.Declare(d); err != nil {
			// Declare cannot fail, because the name patterns are constants.
			panic(fmt.Sprintf("populate the under store: %v", err))
		}
	}
}

// advance runs the workload phase in steps. Between steps it takes samples, prints progress and
// checks ctx. Steps are as long as possible, to keep long scenarios fast.
func (r *run) advance(ctx context.Context, progress io.Writer) error {
	began := r.meter.Report.Clock()
	told := began
	for at := time.Duration(0); at < r.Spec.Duration && (r.Spec.Workload == nil || r.Working > 0); {
		at = min(at+r.meter.SampleInterval(), r.Spec.Duration)
		if err := r.World.Sched.Run(at); err != nil {
			return err
		}

		r.meter.Sample()
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("interrupted at %v of %v: %w", at, r.Spec.Duration, err)
		}

		if progress != nil &&
			(at%progressInterval == 0 || at == r.Spec.Duration ||
				r.meter.Report.Clock().Sub(told) >= progressInterval) {
			told = r.meter.Report.Clock()
			if r.Spec.Workload != nil { // The length of the run is unknown.
				fmt.Fprintf(progress, "sim: %v, %d operations\n", at, r.meter.Report.Operations())
				continue
			}
			wall := told.Sub(began)
			left := time.Duration(float64(wall) / float64(at) * float64(r.Spec.Duration-at))
			fmt.Fprintf(progress, "sim: %v of %v, %d operations, %.1f simulated seconds per second, about %v to go\n",
				at, r.Spec.Duration, r.meter.Report.Operations(), at.Seconds()/max(wall.Seconds(), 1e-9),
				left.Round(time.Second))
		}
	}
	return nil
}

// recordTo sends the run's RPCs, process events and violations to a recorder. A nil recorder
// disables tracing; the methods of nil recorders and spans do nothing.
func (r *run) recordTo(to *trace.Recorder) {
	if to == nil {
		return
	}
	r.Trace = to
	to.Observe(r.World)
	r.Violations.OnViolation = func(v oracle.Violation) {
		to.Instant(trace.Event{At: v.At, Kind: trace.Violation, Node: trace.RunNode, What: v.Oracle + ": " + v.What})
	}
}

// Failure describes how a run failed. The zero value means that it passed. Kind is the name of the
// oracle that reported the first violation, or the way in which the simulation was aborted.
type Failure struct{ Kind, Message string }

// FailureOf classifies the results of Run. An interrupted run is not a failure. Only the first
// violation counts, because it may have caused the others.
func FailureOf(r *measure.Report, err error) Failure {
	var fault *sched.Fault
	var deadlock *sched.Deadlock
	switch {
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded):
		return Failure{}
	case errors.As(err, &fault):
		return Failure{"fault of task " + fault.Task, err.Error()}
	case errors.As(err, &deadlock):
		return Failure{"deadlock", err.Error()}
	case err != nil:
		return Failure{"error", err.Error()}
	case r.ViolationCount > 0:
		return Failure{r.Oracle, r.Violations[0]}
	}
	return Failure{}
}

// Outcome is the result of running one seed.
type Outcome struct {
	Seed     uint64
	Scenario *spec.Scenario
	Report   *measure.Report // nil if the run could not start
	Failure  Failure
}
