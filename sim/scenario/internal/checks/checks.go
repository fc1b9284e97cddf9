// Package checks inspects the workers during a simulated run, and verifies all acknowledged state
// after it.
package checks

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Checker inspects a cluster during and after the workload.
type Checker struct {
	*state.State
	users        *user.Population
	workerStarts []workerStart // indexed by worker
}

// New returns a Checker for the files of the given users.
func New(r *state.State, users *user.Population) *Checker {
	c := &Checker{State: r, users: users}
	r.Pins.Taken = c.pinTaken
	return c
}

// finalCheckTimeout limits the virtual time of the final check. Only a cluster that hangs reaches
// it.
const finalCheckTimeout = 10 * time.Minute

// workerCheckInterval is the time between two calls of checkWorkers.
const workerCheckInterval = time.Second

// MonitorWorkers calls checkWorkers now and periodically afterwards. It is used only if
// Scenario.Settle is set.
func (c *Checker) MonitorWorkers() {
	c.checkWorkers()
	c.World.Sched.After(workerCheckInterval, c.MonitorWorkers)
}

// workerStart records when a worker process was first seen.
type workerStart struct {
	w  *worker.Worker
	at time.Duration
}

// A restarted worker may exceed its capacity for capacityGrace, or for capacityGraceSlowDisk on a
// slow disk.
const capacityGrace, capacityGraceSlowDisk = 3 * time.Second, 30 * time.Second

// checkWorkers runs the capacity, share and pin oracles on every running worker. It skips the
// capacity check just after a restart, because a starting worker loads every block on its disk and
// needs time to evict the excess.
//
// checkWorkers takes no virtual time and runs no worker goroutine, so it does not disturb the run.
func (c *Checker) checkWorkers() {
	if c.workerStarts == nil {
		c.workerStarts = make([]workerStart, len(c.Cluster.Workers))
	}

	for i, n := range c.Cluster.Workers {
		w := c.Cluster.Worker(i)
		if w == nil {
			continue
		}

		limit := capacityGrace
		if n.DiskFaults().Slow > 1 {
			limit = capacityGraceSlowDisk
		}

		// A worker that the leader refuses, such as a clone, is not told what to free either.
		getsCommands := c.reachesLeader(n) && w.Rejection() == nil
		if c.workerStarts[i].w != w || (c.World.Sched.Elapsed()-c.workerStarts[i].at <= limit && !getsCommands) {
			c.workerStarts[i] = workerStart{w, c.World.Sched.Elapsed()}
		}
		if c.World.Sched.Elapsed()-c.workerStarts[i].at > limit {
			oracle.Capacity{Log: c.Violations}.Check(n.Name(), w.Store().Tiers())
		}

		oracle.Shares{Log: c.Violations}.CheckAccounts(n.Name(), w.Store())
		c.Pins.Check(n.Name(), w, w.Store(), func(f dfs.FileVersion, offset int64) bool {
			return c.pageDamaged(i, f, offset)
		})
	}
}

// pageDamaged reports whether a disk fault may have affected a page on the i-th worker.
func (c *Checker) pageDamaged(i int, f dfs.FileVersion, offset int64) bool {
	return c.Durable.WasHit(f, c.Disks.Of(i), offset, offset+dfs.PageSizeBytes) || c.Disks.Unreadable(i, f) ||
		c.Disks.ByWorker[i].SegmentsHit
}

// pinTaken implements oracle.Pins.Taken.
func (c *Checker) pinTaken(from string, ref *blockstore.Ref, offset int64) bool {
	for i, n := range c.Cluster.Workers {
		if n.Name() == from {
			continue
		}

		w := c.Cluster.Worker(i)
		start := c.workerStarts[i]
		crashed := w == nil || w != start.w || c.World.Sched.Elapsed()-start.at <= workerCheckInterval
		if crashed || c.pageDamaged(i, ref.File, offset) {
			return true
		}
		if s := w.Store(); s.Has(ref, offset) && !s.IsExtra(ref.BlockAt(offset)) && s.CachedBlocks(ref.File).Pinned {
			return true
		}
	}
	return false
}

// reachesLeader reports whether a worker can communicate with a leader. If it cannot, a restarted
// worker may stay over capacity, because only the leader can instruct it to drop the blocks of
// removed files.
func (c *Checker) reachesLeader(worker *world.Node) bool {
	l := c.Cluster.Leader()
	return l >= 0 && !c.World.Net.IsCut(c.Cluster.Masters[l].Name(), worker.Name()) &&
		!c.World.Net.IsCut(worker.Name(), c.Cluster.Masters[l].Name())
}

// Settle waits for the simulated users to finish and for Scenario.Settle to pass,
// and then runs the final check, which verifies every acknowledged change.
//
// The caller must have ended all faults, so any error in the final check is a violation. The check
// uses a new client, because the users' caches could hide a problem. An operation with an unknown
// outcome must have been applied either completely or not at all.
func (c *Checker) Settle(ctx context.Context, jobs []measure.JobOutcome) error {
	// A user may start an operation just before the workload ends. Wait long enough for that
	// operation to time out and be aborted, and for the user's pause after it.
	users := user.OperationTimeout + 20*time.Second
	if c.Faults.MaxClockOffset > 0 { // timeouts take longer on a slow clock
		users += users / 5
	}

	for at := time.Duration(0); at < max(c.Spec.Settle, users) &&
		(at < c.Spec.Settle || c.Working > 0); at += time.Second {
		if err := c.Step(ctx, time.Second); err != nil {
			return err
		}
	}

	if c.Working > 0 {
		c.Violations.Report("workload", "%d clients have operations that outlived their deadlines", c.Working)
	}
	if err := c.checkJobs(ctx, jobs); err != nil {
		return err
	}
	if err := c.awaitUploads(ctx); err != nil {
		return err
	}

	judge := user.New(c.State, -1, c.World.NewNode("judge", world.NodeConfig{Rack: "r0", Zone: "z0"}))
	j := &Final{User: judge, users: c.users.All, Jobs: jobs}
	done := false
	j.Node.Go("judge", func() { j.checkAll(); done = true })

	for began := c.World.Sched.Elapsed(); !done; {
		if c.World.Sched.Elapsed()-began > finalCheckTimeout {
			c.Violations.Report("workload", "the final check did not finish within %v, although no fault is active",
				finalCheckTimeout)
			return nil
		}
		if err := c.Step(ctx, time.Second); err != nil {
			return err
		}
	}

	c.checkLeaks()
	if err := c.checkReplicas(ctx, j.replicated); err != nil {
		return err
	}
	if err := c.CheckBlocks(ctx, j.versions, j.bounded); err != nil {
		return err
	}
	return c.checkIdleWorkers(ctx)
}

// checkIdleWorkers checks that the fetches of each worker end, and then checks its extra copies.
func (c *Checker) checkIdleWorkers(ctx context.Context) error {
	for i, n := range c.Cluster.Workers {
		w := c.Cluster.Worker(i)
		if w == nil {
			continue
		}

		for round := 0; round < maxReportRounds && w.Fetcher().InFlight() > 0; round++ {
			if err := c.Step(ctx, workerCheckInterval); err != nil {
				return err
			}
		}

		oracle.Leaks{Log: c.Violations}.Check("page fetches on "+n.Name(), w.Fetcher().InFlight(), 0)
		reported, _, _ := w.Store().ListBlocks(blockstore.Cursor{}, 1<<30)
		oracle.ExtraCopies{Log: c.Violations}.Check(n.Name(), w.Store(), reported)
	}
	return nil
}

// Step runs the simulation for d. It returns an error if the simulation failed or ctx is done.
func (c *Checker) Step(ctx context.Context, d time.Duration) error {
	if err := c.World.Sched.Run(c.World.Sched.Elapsed() + d); err != nil {
		return err
	}
	return ctx.Err()
}

// SessionEnds is the name of the probe (a coverage counter) that package namespace increments when
// a client session ends.
const SessionEnds = "a session ends"

// checkLeaks checks that the leader has no worker registration in progress and a bounded number of
// client sessions. A client may have several sessions, including some abandoned after a fault, but
// the number must not grow with the number of operations.
func (c *Checker) checkLeaks() {
	o := oracle.Leaks{Log: c.Violations}
	if c.FaultFree() {
		states, _ := c.World.HookCounts()
		oracle.Sessions{Log: c.Violations}.CheckExpired(max(states[SessionEnds]-c.Guests, 0))
	}

	if l := c.Cluster.Leader(); l >= 0 {
		g := c.Cluster.Master(l).Gauges()
		o.Check("registrations", int(g["registrations_running"]()), 0)
		clients := c.Spec.Clients + c.Spec.Workers + c.FUSE.Daemons() + 1
		o.Check("sessions", int(g["sessions"]()), 4*clients+c.Faults.Injected+c.Guests)
	}
}

// maxReportRounds is how many virtual seconds CheckBlocks waits for block reports and the leader's
// commands to be delivered.
const maxReportRounds = 30

// beingWritten is the sentinel version of an incomplete file. It matches any version.
const beingWritten = 0

// CheckBlocks checks that the leader's block map has exactly the blocks that are unpersisted or
// belong to the versions in bounded, and that workers have dropped the blocks of deleted files. It
// retries for a while, because the final check's own reads have just changed the caches. The
// argument there maps each existing file to its version. Both maps are nil if the files could not
// be listed.
func (c *Checker) CheckBlocks(ctx context.Context, there map[dfs.InodeID]uint64,
	bounded map[dfs.FileVersion]bool,
) error {
	for i, before := 0, 0; ; i++ {
		known := 0
		tracked := map[dfs.BlockID]bool{}
		gone := []dfs.BlockID(nil)
		if l := c.Cluster.Leader(); l >= 0 {
			known = int(c.Cluster.Master(l).Gauges()["tracked_blocks"]())
		}

		for _, f := range c.HeldBlocks() {
			for _, index := range f.Blocks {
				if f.Unpersisted || bounded[f.File] {
					tracked[dfs.BlockID{File: f.File, Index: index}] = true
				}
			}
			if there != nil && c.mustBeDropped(f, there) {
				gone = append(gone, dfs.BlockID{File: f.File, Index: f.Blocks[0]})
			}
		}

		if bounded == nil { // Any further entry may have replication bounds.
			known = min(known, len(tracked))
		}
		if known < before && len(c.Spec.Limits) > 0 { // Small reports take many rounds.
			i = 0
		}
		before = known

		if i == maxReportRounds || (known == len(tracked) && len(gone) == 0) {
			oracle.BlockMap{Log: c.Violations}.Check(known, len(tracked), gone)
			return nil
		}
		if err := c.Step(ctx, workerCheckInterval); err != nil {
			return err
		}
	}
}

// leaveCachedBlocks lists the operations after which blocks of a removed file may stay cached until
// they are evicted.
var leaveCachedBlocks = []string{
	"overwrite", "contended-rename", "mount", "job", "mirror", "migrate", "external-create", "external-symlink",
	"external-change", "import", "quota", "compose", "flush", "atomic-write", "await-store", "external-overwrite",
	"share", "external-walk", "read-shuffled",
	"compaction", "broadcast", "commit-output",
	"tenants", "symlinks", "snapshot", "tree", "overlapping-writes", "read-changing", "external-rival", "abort-write",
	"external-checkpoint", "external-epoch",
}

// mustBeDropped reports whether it is a violation for a worker to still hold f. Pinned and
// unpersisted blocks are never evicted, so they must be dropped when their file is removed or
// overwritten, even under faults.
//
// Dropping other blocks is best effort. It is required only if the file was removed, was not read
// just before its removal, and the run had no faults, no FUSE mounts and none of the operations
// in leaveCachedBlocks.
func (c *Checker) mustBeDropped(f blockstore.CachedFile, there map[dfs.InodeID]uint64) bool {
	version, ok := there[f.File.Inode]
	if f.Unpersisted || f.Pinned {
		return !ok || (version != beingWritten && version != f.File.Version)
	}
	_, justRead := c.LastRead[f.File.Inode]
	mayStay := c.FUSE != nil || slices.ContainsFunc(leaveCachedBlocks, func(name string) bool {
		return c.Spec.Mix[name] > 0
	})
	return !ok && !justRead && c.FaultFree() && !mayStay
}

// HeldBlocks returns the complete blocks on all running workers. No goroutine runs meanwhile, so
// the result is a consistent snapshot.
func (c *Checker) HeldBlocks() (all []blockstore.CachedFile) {
	for i := range c.Cluster.Workers {
		if w := c.Cluster.Worker(i); w != nil {
			batch, _, _ := w.Store().ListBlocks(blockstore.Cursor{}, 1<<30)
			all = append(all, batch...)
		}
	}
	return all
}

// convergeLimit is how long to wait for jobs and repairs. It is longer than any job can take to
// fail: a persist job, for example, makes ten attempts and waits a minute for a worker in each.
const convergeLimit = 20 * time.Minute

// await runs the simulation until done returns true, or for at most convergeLimit.
func (c *Checker) await(ctx context.Context, done func() bool) error {
	for began := c.World.Sched.Elapsed(); !done() && c.World.Sched.Elapsed()-began < convergeLimit; {
		if err := c.Step(ctx, 5*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// awaitUploads waits for as long as uploads make progress, if shrunk limits may have slowed them.
func (c *Checker) awaitUploads(ctx context.Context) error {
	const quietPeriod = 20 * time.Second
	written, queued := uint64(0), 0
	progressed := c.World.Sched.Elapsed()
	return c.await(ctx, func() bool {
		now := uint64(0)
		for _, s := range c.Stores {
			now += s.Counts().WrittenBytes
		}
		if now != written {
			written = now
			progressed = c.World.Sched.Elapsed()
		}

		leader := c.Cluster.Leader()
		idle := false
		if leader >= 0 { // The commits may follow long after the bytes.
			now := int(c.Cluster.Master(leader).Gauges()["persisting_files"]())
			if now < queued {
				progressed = c.World.Sched.Elapsed()
			}
			queued, idle = now, now == 0
		}
		return len(c.Spec.Limits) == 0 || idle || c.World.Sched.Elapsed()-progressed >= quietPeriod
	})
}

// checkJobs waits for the scenario's jobs to finish and checks their states. It runs before the
// final check, which needs an idle cluster.
func (c *Checker) checkJobs(ctx context.Context, jobs []measure.JobOutcome) error {
	running := func(j measure.JobOutcome) bool { return !j.Ended }
	if err := c.await(ctx, func() bool { return !slices.ContainsFunc(jobs, running) }); err != nil {
		return err
	}

	for _, j := range jobs {
		// Even without faults, a job may fail for lack of space if the scenario limits the cache
		// size, and a load may find that its files were freed.
		mayFail := !c.FaultFree() || c.Spec.WorkerCache != 0 || (j.Evicted && c.Spec.Frees())
		oracle.Convergence{Log: c.Violations}.CheckJob(j.Job, j.State, j.Ended, !mayFail)
	}
	return nil
}

// checkReplicas waits until every block reaches its file's minimum replication. It counts replicas
// on the workers, because a leader with a wrong block map would hide the problem.
func (c *Checker) checkReplicas(ctx context.Context, files []*dfs.FileStatus) error {
	if len(files) == 0 {
		return nil
	}

	copies := map[dfs.BlockID]int{}
	o := oracle.Convergence{Log: c.Violations}
	err := c.await(ctx, func() bool {
		clear(copies)
		for _, f := range c.HeldBlocks() {
			for _, index := range f.Blocks {
				copies[dfs.BlockID{File: f.File, Index: index}]++
			}
		}
		return !slices.ContainsFunc(files, func(s *dfs.FileStatus) bool {
			return o.UnderReplicated(s, copies, c.Spec.Workers)
		})
	})
	if err == nil {
		o.CheckReplicas(files, copies, c.Spec.Workers)
	}
	return err
}
