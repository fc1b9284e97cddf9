package scenario

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/trace"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// warmUp is the time for the cluster to start before the workload begins. It is part of the
// scenario's duration, and faults may occur during it.
const warmUp = 3 * time.Second

// progressInterval is the time between progress lines, in virtual or real time, whichever passes
// first.
const progressEvery = 10 * time.Second

// Options configures a run.
type Options struct {
	Seed     uint64
	Progress io.Writer       // if not nil, receives progress lines
	Trace    io.Writer       // if not nil, receives a line whenever a goroutine is scheduled
	Record   *trace.Recorder // if not nil, records events for timelines and traces
	Log      *slog.Logger    // logger for production code; defaults to Record

	copies bool // see world.World.CopyMessages
}

// run is the state of one simulation. The world runs one goroutine at a time, so it needs no lock.
// The violations, fault impacts, samples and faults that it accumulates are all bounded.
type run struct {
	appends appendLog

	s       *Scenario
	w       *world.World
	cluster *cluster.Cluster
	store   ufs.Store // direct access to the under store, without latency or faults
	report  *Report
	record  *trace.Recorder
	users   []*user
	working int // users that have not finished
	sampler *sampler
	hottest *blockstore.Ref // the first shared file; nil until it is opened

	writeTypes []dfs.WriteType

	book      *oracle.Book
	boards    *oracle.Boards
	races     *oracle.Races
	kept      *oracle.Kept
	exclusion oracle.Exclusion
	foreign   oracle.Foreign
	durable   oracle.Durability
	disks     []workerDisk // indexed by worker
	lastDisk  oracle.Disk
	born      []birth // indexed by worker

	faults []*fault // active faults
	healed bool     // no new faults are injected
	lossy  int      // number of active lossy-network faults

	draining           bool          // a drain or a retire-worker fault is decommissioning a worker
	rearranging        bool          // an operator error is active
	moved              []oracle.Disk // disks that operator errors have moved
	movedUntil         time.Duration // the latest end of those errors
	faultsUntil        time.Duration // the latest end of any fault that has begun
	earlierFaultsUntil time.Duration // faultsUntil before the latest fault began
	storeTroubleUntil  time.Duration // the latest end of a fault of the under store
	driftUntil         time.Duration // the same for drift
	jumpUntil          time.Duration // the same for clock jumps of masters
	clocksDiffer       time.Duration // maximum offset between two clocks caused by drift

	lastRead map[dfs.InodeID]time.Duration // last read time of files that may have unreported cached blocks

	crowdInDoubt bool            // a directory operation in contendedDir had an unknown outcome
	crowdLeft    map[string]bool // names of files in contendedDir whose writes failed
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
	w.CPU, w.Copies = world.DefaultCPU, o.copies
	w.TakePaths(s.Paths)
	r := newRun(s, w, o)
	defer r.cluster.Close()
	if o.Trace != nil {
		w.Sched.Trace(func(at time.Duration, node, task string) { fmt.Fprintf(o.Trace, "%12v  %-8s %s\n", at, node, task) })
	}
	r.recordTo(o.Record)
	r.fill()
	for _, g := range s.groups() {
		for number := range g.clients {
			i := len(r.users)
			u := newUser(r, i, w.NewNode(fmt.Sprintf("c%d", i+1), r.cluster.Place(i)))
			u.group, u.number = g, number
			r.users = append(r.users, u)
			r.working++
			u.node.Go("user", func() { u.work(); r.working-- })
		}
	}
	r.operate()
	r.schedule()
	if s.Settle > 0 {
		r.watch()
	}
	err := r.advance(ctx, o.Progress)
	if err == nil {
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
	r := &run{s: s, w: w, report: newReport(s, o.Seed), crowdLeft: map[string]bool{},
		lastRead: map[dfs.InodeID]time.Duration{}}
	r.book = &oracle.Book{Now: w.Sched.Elapsed, Mix: w.Sched.MixText}
	r.boards, r.races, r.kept = oracle.NewBoards(r.book, max(s.Boards, 1)), oracle.NewRaces(r.book), oracle.NewKept(r.book)
	r.exclusion.Book, r.foreign.Book = r.book, r.book
	model, _ := s.Store.model() // validated by Check
	costs, _ := s.costs()
	r.cluster = cluster.New(w, cluster.Config{Masters: s.Masters, Workers: s.Workers, Racks: s.Racks, WorkerBytes: int64(s.WorkerCache), Log: o.Log,
		SessionTimeout: s.SessionTimeout, WorkerLostAfter: s.WorkerLostAfter, SnapshotEntries: s.SnapshotEntries,
		Pebble:       s.InodeStore == inodeStorePebble,
		SyncInterval: s.SyncInterval,
		Jobs:         s.needsJobs(), Listed: (s.Blocks + s.Workers - 1) / s.Workers, Store: model, Model: costs})
	r.sampler = newSampler(r)
	r.store = r.cluster.Store
	r.watchDisks()
	for _, name := range spread(s.WriteTypes) {
		t, _ := dfs.ParseWriteType(name) // validated by Check
		r.writeTypes = append(r.writeTypes, t)
	}
	return r
}

// expandWeights returns the sorted keys, each repeated according to its weight, so that a weighted
// choice takes one random index.
func spread(weights map[string]int) (all []string) {
	for _, name := range slices.Sorted(maps.Keys(weights)) {
		all = append(all, slices.Repeat([]string{name}, weights[name])...)
	}
	return all
}

// largeSize returns the exclusive upper bound on the size of files written by writeLarge.
func (r *run) largeSize() Size {
	if r.s.LargeSize > 0 {
		return r.s.LargeSize
	}
	return 4 * dfs.PageSizeBytes
}

// populateStore adds the shared files and tables directly to the under store, before the run
// starts.
func (r *run) fill() {
	for _, d := range []store.Dataset{shared(r.s.Files, int64(r.s.FileSize)), r.s.Tables.dataset()} {
		if d.Files == 0 {
			continue
		}
		if err := r.cluster.Store.Declare(d); err != nil {
			panic(fmt.Sprintf("populate the under store: %v", err)) // the patterns are constants
		}
	}
}

// advance runs the workload phase in steps. Between steps it takes samples, prints progress and
// checks ctx. Steps are as long as possible, to keep long scenarios fast.
func (r *run) advance(ctx context.Context, progress io.Writer) error {
	began := r.report.clock()
	told := began
	for at := time.Duration(0); at < r.s.Duration; {
		at = r.nextStep(at, r.s.Duration)
		if err := r.w.Sched.Run(at); err != nil {
			return err
		}
		r.recover()
		if at%r.sampler.series.Step == 0 || at == r.s.Duration {
			r.sampler.take()
		}
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("interrupted at %v of %v: %w", at, r.s.Duration, err)
		}
		if progress != nil && (at%progressEvery == 0 || at == r.s.Duration || r.report.clock().Sub(told) >= progressEvery) {
			told = r.report.clock()
			wall := told.Sub(began)
			left := time.Duration(float64(wall) / float64(at) * float64(r.s.Duration-at))
			fmt.Fprintf(progress, "sim: %v of %v, %d operations, %.1f simulated seconds per second, about %v to go\n",
				at, r.s.Duration, r.report.Operations(), at.Seconds()/max(wall.Seconds(), 1e-9), left.Round(time.Second))
		}
	}
	return nil
}
