package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/trace"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// warmUp is the time for the cluster to start before the workload begins. It is part of the
// scenario's duration, and faults may occur during it.
const warmUp = 3 * time.Second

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
}

// run is the state of one simulation. The simulator runs one goroutine at a time, so run needs no
// lock. Its memory use stays bounded however long the simulation lasts.
type run struct {
	appends appendLog

	s        *Scenario
	settings *config.Config
	w        *world.World
	cluster  *cluster.Cluster
	store    ufs.Store // direct access to the under store, without latency or faults
	report   *Report
	record   *trace.Recorder
	users    []*user
	working  int // users that have not finished
	guests   int // clients whose tokens get revoked, so that their sessions remain until they expire
	sampler  *sampler
	hottest  *blockstore.Ref // the first shared file; nil until it is opened

	writeTypes []dfs.WriteType

	measuring    *measurement // nil outside the phase WholeRun
	generatorErr error        // why Scenario.Workload has not succeeded

	violations   *oracle.Log
	registers    *oracle.Registers
	creates      *oracle.ExclusiveCreates
	pins         *oracle.Pins
	exclusion    oracle.MutualExclusion
	foreign      oracle.Foreign
	durable      oracle.Durability
	disks        []workerDisk // indexed by worker
	lastDisk     oracle.Disk
	workerStarts []workerStart // indexed by worker

	faults []*activeFault // active faults
	healed bool           // healed is set when the workload has ended, and prevents new faults.
	lossy  int            // number of active lossy-network faults

	draining bool // draining is set while an operation or a fault is decommissioning a worker.
	// operatorErrorActive is set during a fault that simulates an operator's mistake.
	operatorErrorActive bool
	moved               []oracle.Disk // moved lists the disks that such faults have attached to another worker.
	movedUntil          time.Duration // movedUntil is when the last fault that moved a disk ends.
	faultsUntil         time.Duration // faultsUntil is when the last of the faults injected so far ends.
	// earlierFaultsUntil is the value of faultsUntil before the most recent fault began.
	earlierFaultsUntil time.Duration
	storeFaultUntil    time.Duration // storeFaultUntil is when the last under-store fault ends.
	driftUntil         time.Duration // driftUntil is when the last clock drift fault ends.
	jumpUntil          time.Duration // jumpUntil is when the last clock jump on a master ends.
	maxClockOffset     time.Duration // maximum offset between two clocks caused by drift

	// lastRead holds the time of each file's last read, for as long as the blocks that the read
	// cached may not have been reported to the master.
	lastRead map[dfs.InodeID]time.Duration

	contendedIndeterminate bool            // a directory operation in contendedDir had an unknown outcome
	contendedFailedWrites  map[string]bool // names of files in contendedDir whose writes failed
}

// Run runs a scenario. Incorrect cluster behavior is reported in Report.Violations. An error means
// that the scenario is invalid, the simulation was aborted by a panic or a deadlock, or ctx is
// done; once the run has started, the report covers it up to that point. All simulated goroutines
// have exited when Run returns.
func Run(ctx context.Context, s *Scenario, o Options) (*Report, error) {
	if err := s.Check(); err != nil {
		return nil, fmt.Errorf("scenario %q: %w", s.Name, err)
	}
	w := world.New(o.Seed)
	w.CPU, w.CopyMessages = world.DefaultCPU, o.copyMessages
	w.EnableBuggify(s.Buggify)
	r := newRun(s, w, o)
	defer r.cluster.Close()
	if o.Trace != nil {
		w.Sched.Trace(func(at time.Duration, node, task string) {
			fmt.Fprintf(o.Trace, "%12v  %-8s %s\n", at, node, task)
		})
	}
	r.recordTo(o.Record)
	r.populateStore()
	w.Sched.After(max(s.MeasureFrom, warmUp), func() { r.measuring = &measurement{before: r.readCounters()} })
	for _, g := range s.groups() {
		for number := range g.clients {
			i := len(r.users)
			u := newUser(r, i, w.NewNode(fmt.Sprintf("c%d", i+1), r.cluster.NodeConfig(i)))
			u.group, u.number = g, number
			r.users = append(r.users, u)
			if s.Workload == nil {
				r.working++
				u.node.Go("user", func() { u.work(); r.working-- })
			}
		}
	}
	if s.Workload != nil {
		if err := r.startGenerator(o.Seed); err != nil {
			return nil, err
		}
	}
	r.startOperator()
	r.scheduleFaults()
	if s.Settle > 0 {
		r.monitorWorkers()
	}
	err := r.advance(ctx, o.Progress)
	if s.Workload == nil {
		r.endMeasurement()
	}
	if err = cmp.Or(err, r.generatorErr); err == nil {
		err = r.settle(ctx)
	}
	r.report.finish(r)
	return r.report, err
}

// newRun creates the cluster and the oracles. It does not advance the simulation.
func newRun(s *Scenario, w *world.World, o Options) *run {
	if o.Log == nil {
		o.Log = o.Record.Logger(w.Sched.Elapsed)
	}
	settings, _ := s.settings() // Scenario.Check has validated them.
	s, w.Net.Topology = s.resolved(settings), s.Network.topology()
	r := &run{s: s, settings: settings, w: w, report: newReport(s, o.Seed), contendedFailedWrites: map[string]bool{},
		lastRead: map[dfs.InodeID]time.Duration{}}
	r.violations = &oracle.Log{Now: w.Sched.Elapsed, Mix: w.Sched.MixText}
	r.registers, r.creates, r.pins = oracle.NewRegisters(r.violations, max(s.Registers, 1)),
		oracle.NewExclusiveCreates(r.violations), oracle.NewPins(r.violations)
	r.exclusion.Log, r.foreign.Log = r.violations, r.violations
	model, _ := s.Store.model() // Scenario.Check has validated both models.
	costs, _ := s.costs()
	r.cluster = cluster.New(w, cluster.Config{
		Masters: s.Masters, Workers: s.Workers, Racks: s.Racks, Log: o.Log, Settings: settings,
		SnapshotEntries: s.SnapshotEntries, Pebble: s.InodeStore == inodeStorePebble,
		Hardware: cluster.Hardware{
			Cores: s.Hardware.Cores, MasterCores: s.Hardware.MasterCores, NICBytes: float64(s.Hardware.NIC),
			DiskBytes: float64(s.Hardware.Disk),
		},
		Jobs: s.needsJobs(), SyntheticBlocks: (s.Blocks + s.Workers - 1) / s.Workers,
		Store: model, Model: costs,
	})
	r.sampler = newSampler(r)
	r.store = r.cluster.Store
	r.watchDisks()
	for _, name := range expandWeights(slices.Sorted(maps.Keys(s.WriteTypes)), s.WriteTypes) {
		t, _ := dfs.ParseWriteType(name) // Scenario.Check has validated the name.
		r.writeTypes = append(r.writeTypes, t)
	}
	return r
}

// expandWeights returns names, each repeated according to its weight, so that a weighted choice
// takes one random index.
func expandWeights(names []string, weights map[string]int) (all []string) {
	for _, name := range names {
		all = append(all, slices.Repeat([]string{name}, weights[name])...)
	}
	return all
}

// largeSize returns the exclusive upper bound on the size of files written by writeLarge.
func (s *Scenario) largeSize() Size { return cmp.Or(s.LargeSize, 4*dfs.PageSizeBytes) }

// populateStore adds the shared files and tables directly to the under store, before the run
// starts.
func (r *run) populateStore() {
	for _, d := range []store.Dataset{sharedDataset(r.s.Files, int64(r.s.FileSize)), r.s.Tables.dataset()} {
		if d.Files == 0 {
			continue
		}
		if err := r.cluster.Store.Declare(d); err != nil {
			// Declare cannot fail, because the name patterns are constants.
			panic(fmt.Sprintf("populate the under store: %v", err))
		}
	}
}

// advance runs the workload phase in steps. Between steps it takes samples, prints progress and
// checks ctx. Steps are as long as possible, to keep long scenarios fast.
func (r *run) advance(ctx context.Context, progress io.Writer) error {
	began := r.report.clock()
	told := began
	for at := time.Duration(0); at < r.s.Duration && (r.s.Workload == nil || r.working > 0); {
		at = min(at+r.sampler.series.Step, r.s.Duration)
		if err := r.w.Sched.Run(at); err != nil {
			return err
		}
		r.sampler.take()
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("interrupted at %v of %v: %w", at, r.s.Duration, err)
		}
		if progress != nil &&
			(at%progressInterval == 0 || at == r.s.Duration || r.report.clock().Sub(told) >= progressInterval) {
			told = r.report.clock()
			if r.s.Workload != nil { // The length of the run is unknown.
				fmt.Fprintf(progress, "sim: %v, %d operations\n", at, r.report.Operations())
				continue
			}
			wall := told.Sub(began)
			left := time.Duration(float64(wall) / float64(at) * float64(r.s.Duration-at))
			fmt.Fprintf(progress, "sim: %v of %v, %d operations, %.1f simulated seconds per second, about %v to go\n",
				at, r.s.Duration, r.report.Operations(), at.Seconds()/max(wall.Seconds(), 1e-9),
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
	r.record = to
	to.Observe(r.w)
	r.violations.OnViolation = func(v oracle.Violation) {
		to.Instant(trace.Event{At: v.At, Kind: trace.Violation, Node: trace.RunNode, What: v.Oracle + ": " + v.What})
	}
}

// traceOperation starts a trace span for an operation.
func (u *user) traceOperation(name string) *trace.Span {
	return u.r.record.Begin(trace.Event{
		At: u.r.w.Sched.Elapsed(), Kind: trace.Operation, Node: u.node.Name(), What: name,
	})
}

// errorText returns the message of err, or "" if it is nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// traceFault starts a trace span for a fault and returns a function that ends it.
func (r *run) traceFault(f Fault) (ended func()) {
	what := f.Kind
	if f.Zone != "" {
		what += " " + f.Zone
	}
	span := r.record.Begin(trace.Event{At: r.w.Sched.Elapsed(), Kind: trace.Fault, Node: trace.RunNode, What: what})
	return func() { span.End(r.w.Sched.Elapsed(), "") }
}

// Failure describes how a run failed. The zero value means that it passed. Kind is the name of the
// oracle that reported the first violation, or the way in which the simulation was aborted.
type Failure struct{ Kind, Message string }

// FailureOf classifies the results of Run. An interrupted run is not a failure. Only the first
// violation counts, because it may have caused the others.
func FailureOf(r *Report, err error) Failure {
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
	Scenario *Scenario
	Report   *Report // nil if the run could not start
	Failure  Failure
}
