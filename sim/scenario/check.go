package scenario

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// finalCheckTimeout limits the virtual time of the final check. Only a cluster that hangs reaches
// it.
const finalCheckTimeout = 10 * time.Minute

// workerCheckInterval is the time between two calls of checkWorkers.
const workerCheckInterval = time.Second

// monitorWorkers calls checkWorkers now and periodically afterwards. It is used only if
// Scenario.Settle is set.
func (r *run) monitorWorkers() {
	r.checkWorkers()
	r.w.Sched.After(workerCheckInterval, r.monitorWorkers)
}

// workerStart records when a worker process was first seen.
type workerStart struct {
	w  *worker.Worker
	at time.Duration
}

// A restarted worker may exceed its capacity for capacityGrace, or for capacityGraceSlowDisk on a
// slow disk.
const capacityGrace, capacityGraceSlowDisk = 3 * time.Second, 30 * time.Second

// checkWorkers runs the capacity and pin oracles on every running worker. It skips the capacity
// check just after a restart, because a starting worker loads every block on its disk and needs
// time to evict the excess.
//
// checkWorkers takes no virtual time and runs no worker goroutine, so it does not disturb the run.
func (r *run) checkWorkers() {
	if r.workerStarts == nil {
		r.workerStarts = make([]workerStart, len(r.cluster.Workers))
	}
	for i, n := range r.cluster.Workers {
		w := r.cluster.Worker(i)
		if w == nil {
			continue
		}
		limit := capacityGrace
		if n.DiskFaults().Slow > 1 {
			limit = capacityGraceSlowDisk
		}
		if r.workerStarts[i].w != w || r.w.Sched.Elapsed()-r.workerStarts[i].at <= limit && !r.reachesLeader(n) {
			r.workerStarts[i] = workerStart{w, r.w.Sched.Elapsed()}
		}
		if r.w.Sched.Elapsed()-r.workerStarts[i].at > limit {
			oracle.Capacity{Log: r.violations}.Check(n.Name(), w.Store().Tiers())
		}
		r.pins.Check(n.Name(), w, w.Store(), func(f dfs.FileVersion, offset int64) bool {
			return r.durable.WasHit(f, r.disk(i), offset, offset+dfs.PageSizeBytes) || r.unreadable(i, f)
		})
	}
}

// reachesLeader reports whether a worker can communicate with a leader. If it cannot, a restarted
// worker may stay over capacity, because only the leader can instruct it to drop the blocks of
// removed files.
func (r *run) reachesLeader(worker *world.Node) bool {
	l := r.cluster.Leader()
	return l >= 0 && !r.w.Net.IsCut(r.cluster.Masters[l].Name(), worker.Name()) &&
		!r.w.Net.IsCut(worker.Name(), r.cluster.Masters[l].Name())
}

// settle ends all faults, waits for the simulated users to finish and for Scenario.Settle to pass,
// and then runs the final check, which verifies every acknowledged change.
//
// No faults are active during the final check, so any error is a violation. The check uses a new
// client, because the users' caches could hide a problem. An operation with an unknown outcome must
// have been applied either completely or not at all.
func (r *run) settle(ctx context.Context) error {
	if r.s.Settle == 0 {
		return nil
	}
	r.heal()
	// A user may start an operation just before the workload ends. Wait long enough for that
	// operation to time out and be aborted, and for the user's pause after it.
	users := operationTimeout + 20*time.Second
	if r.maxClockOffset > 0 { // timeouts take longer on a slow clock
		users += users / 5
	}
	for at := time.Duration(0); at < max(r.s.Settle, users) && (at < r.s.Settle || r.working > 0); at += time.Second {
		if err := r.step(ctx, time.Second); err != nil {
			return err
		}
	}
	if r.working > 0 {
		r.violations.Report("workload", "%d clients have operations that outlived their deadlines", r.working)
	}
	if err := r.checkJobs(ctx); err != nil {
		return err
	}
	j := &checker{user: newUser(r, -1, r.w.NewNode("judge", world.NodeConfig{Rack: "r0", Zone: "z0"}))}
	done := false
	j.node.Go("judge", func() { j.checkAll(); done = true })
	for began := r.w.Sched.Elapsed(); !done; {
		if r.w.Sched.Elapsed()-began > finalCheckTimeout {
			r.violations.Report("workload", "the final check did not finish within %v, although no fault is active",
				finalCheckTimeout)
			return nil
		}
		if err := r.step(ctx, time.Second); err != nil {
			return err
		}
	}
	r.checkLeaks()
	if err := r.checkReplicas(ctx, j.replicated); err != nil {
		return err
	}
	return r.checkBlocks(ctx, j.versions)
}

// step runs the simulation for d. It returns an error if the simulation failed or ctx is done.
func (r *run) step(ctx context.Context, d time.Duration) error {
	if err := r.w.Sched.Run(r.w.Sched.Elapsed() + d); err != nil {
		return err
	}
	return ctx.Err()
}

// checker performs the final check with its own client.
type checker struct {
	*user
	versions   map[dfs.InodeID]uint32 // version of every existing file; nil if unknown
	replicated []*dfs.FileStatus      // files with a minimum replication
}

// checkAll compares each user's files with that user's model, and then checks the files that users
// share. It continues after a violation, so that one run reports as many problems as possible.
func (j *checker) checkAll() {
	if !j.connect() {
		return
	}
	if j.r.s.needsJobs() {
		j.request(func(ctx context.Context) error { return recommission(ctx, j.c) })
	}
	for _, u := range j.r.users {
		u.auditReplicas()
		for _, p := range slices.Clone(u.tree.Files()) {
			j.checkFile(u, p)
		}
		if u.tree.Len() > 0 {
			j.request(func(ctx context.Context) error { return j.checkListing(ctx, u, u.home()) })
			for _, d := range u.tree.Dirs() {
				j.request(func(ctx context.Context) error { return j.checkListing(ctx, u, d) })
			}
		}
		for _, d := range u.tree.Indeterminates() {
			u.tree.CheckResolved(d, func(p dfs.Path, f *oracle.File) bool { return j.matches(p, f, d.Op == "rename") })
		}
		for _, m := range u.ttls {
			j.checkExpired(u, m)
		}
	}
	for i := range j.r.registers.Len() {
		j.request(func(ctx context.Context) error { return j.checkRegister(ctx, i) })
	}
	j.checkLeftovers()
	j.r.foreign.CheckAll(j.r.foreignIntact)
	j.checkCopies()
	j.request(j.checkContendedDir)
	j.requestWithin(finalCheckTimeout/2, j.listAllFiles) // may list thousands of directories in a slow under store
	j.requestWithin(finalCheckTimeout/4, j.checkUsage)
}

// listAllFiles records the versions of all files. After an error it leaves them unknown, because a
// partial list would make existing files look deleted.
func (j *checker) listAllFiles(ctx context.Context) error {
	there := map[dfs.InodeID]uint32{}
	err := j.c.WalkDir(ctx, "/", func(_ string, s *dfs.FileStatus, err error) error {
		if err == nil && !s.IsDir() {
			there[s.ID] = s.Version
			if !s.Completed {
				there[s.ID] = beingWritten
			} else if s.ReplicationMin > 0 && s.Persist == dfs.Persisted {
				j.replicated = append(j.replicated, s)
			}
		}
		return err
	})
	if err == nil {
		j.versions = there
	}
	return err
}

// request calls the function do with the operation timeout, and reports any error except NotFound
// as a violation. The function do must handle NotFound itself, because request cannot determine
// whether the file should exist.
func (j *checker) request(do func(ctx context.Context) error) { j.requestWithin(operationTimeout, do) }

// requestWithin is like request with a different timeout.
func (j *checker) requestWithin(limit time.Duration, do func(ctx context.Context) error) {
	ctx, cancel := j.node.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := do(ctx); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		j.r.violations.Report("workload", "a request failed although no fault is active: %v", err)
	}
}

// checkFile checks one acknowledged file: its status, every block that no fault has destroyed, and
// its object in the under store.
func (j *checker) checkFile(u *user, p dfs.Path) {
	f := u.tree.File(p)
	inStore := f.WrittenThrough()
	j.request(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, string(p))
		if err != nil {
			return u.checkReadError(ctx, p, f, err)
		}
		u.tree.CheckStatus(p, s)
		lost := j.r.lostBlocks(s, f)
		if f.WriteType != dfs.WriteMustCache && len(lost) == 0 && s.Persist != dfs.Persisted {
			j.r.violations.Report("persisted", "%s was written with %v and is %v after everything has settled",
				p, f.WriteType, s.Persist)
		}
		inStore = inStore || s.Persist == dfs.Persisted
		err = j.readExcept(ctx, s, lost, func(got []byte, offset, length int64) {
			oracle.Contents{Log: j.r.violations}.CheckRead(j.id, p, f.Content, got, offset, length)
		})
		if dfs.IsKind(err, dfs.NotFound) {
			u.tree.ReportLost(p, err)
		}
		return err
	})
	if inStore {
		j.r.checkStored(u.id, p, f)
	}
}

// readExcept reads all blocks of a file except the listed ones, and passes each result to visit.
func (j *checker) readExcept(
	ctx context.Context, s *dfs.FileStatus, skip []uint32, visit func(got []byte, offset, length int64),
) error {
	if len(skip) == 0 {
		got, err := j.c.ReadFile(ctx, string(s.Path))
		if err == nil {
			visit(got, 0, s.Length)
		}
		return err
	}
	f, err := j.c.Open(ctx, string(s.Path))
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()
	for index := range s.Blocks() {
		if slices.Contains(skip, index) {
			continue
		}
		offset := int64(index) * s.BlockSize
		length := min(s.BlockSize, s.Length-offset)
		got, err := readAt(f, offset, length)
		if err != nil {
			return err
		}
		visit(got, offset, length)
	}
	return nil
}

// checkStored checks that the under store holds the content of a file that Forebay has declared
// persisted. It inspects the simulated store directly, so it takes no virtual time and is immune to
// injected faults.
func (r *run) checkStored(clientID int, p dfs.Path, f *oracle.File) {
	if !r.cluster.Store.HasContent(string(p[1:]), f.ID(), f.Size) {
		e, err := r.cluster.Store.Peek(string(p[1:]))
		r.violations.Report("persisted", "client %d: %s was written with %v and %d bytes, but the under store has "+
			"different content or none: %+v, %v",
			clientID, p, f.WriteType, f.Size, e, err)
	}
}

// checkListing compares the entries of a directory with the user's model.
func (j *checker) checkListing(ctx context.Context, u *user, dir dfs.Path) error {
	var names []string
	for s, err := range j.c.List(ctx, string(dir)) {
		if err != nil {
			return err
		}
		names = append(names, s.Name)
	}
	u.tree.CheckListing(dir, names)
	return nil
}

// matches reports whether p holds f, or does not exist if f is nil. An incomplete file counts as
// nonexistent, and blocks that faults have destroyed are skipped.
//
// matches first forces a metadata sync of p, because a failed mutation may have reached the under
// store but not the namespace. A renamed file that is discovered by a sync has lost its attributes,
// so callers set contentOnly for renames to skip comparing them.
func (j *checker) matches(p dfs.Path, f *oracle.File, contentOnly bool) bool {
	there := false
	j.request(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, string(p), client.WithSyncInterval(0))
		if err != nil || !s.Completed {
			there = f == nil
			return err
		}
		if f == nil || s.Length != f.Size {
			return nil
		}
		if !contentOnly && (f.Mode != 0 && f.Mode != s.Mode || string(s.Xattr[oracle.AttributeName]) != f.Attribute) {
			return nil
		}
		lost := j.r.lostBlocks(s, f)
		if f.WriteType != dfs.WriteMustCache && len(lost) == 0 && s.Persist != dfs.Persisted {
			return nil
		}
		there = true
		return j.readExcept(ctx, s, lost, func(got []byte, offset, length int64) {
			there = there && f.FirstMismatch(got, offset, length) < 0
		})
	})
	return there
}

// checkExpired checks that a file was deleted within 30 seconds after its TTL expired.
func (j *checker) checkExpired(u *user, m expiringFile) {
	if j.r.w.Sched.Elapsed() < m.expiry+30*time.Second {
		return
	}
	j.request(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, string(m.path))
		if err == nil {
			j.r.violations.Report("acknowledged",
				"client %d: the TTL of %s expired at %v, but the file still exists: %+v", u.id, m.path, m.expiry, s)
		}
		return err
	})
}

// checkRegister reads register i (see oracle.Registers) one last time, to verify that it has not
// gone back to an older value.
func (j *checker) checkRegister(ctx context.Context, i int) error {
	p, l := j.r.registers.Path(i), j.r.registers.BeginRead(i, j.id)
	text, err := []byte(nil), error(nil)
	if j.r.registers.InContent(i) {
		text, err = j.c.ReadFile(ctx, string(p))
	} else {
		text, err = j.c.Xattr(ctx, string(p), oracle.AttributeName)
	}
	switch {
	case err == nil:
		j.r.registers.EndRead(l, text)
	case dfs.IsKind(err, dfs.NotFound):
		j.r.registers.EndReadNotFound(l, err)
	}
	return err
}

// checkLeftovers reports files in the under store that no client's model accounts for. Such a file
// would reappear in the namespace at the next metadata sync. Only the users' home directories are
// scanned, because there may be ten million shared files.
func (j *checker) checkLeftovers() {
	known := map[dfs.Path]*user{}
	for _, u := range j.r.users {
		known[u.home()] = u
	}
	for _, home := range slices.Sorted(maps.Keys(known)) {
		j.checkLeftoversIn(known[home], home)
	}
}

// checkLeftoversIn recursively scans one directory of the under store. The listing omits Forebay's
// temporary objects, which are harmless because a later startup removes them.
func (j *checker) checkLeftoversIn(u *user, dir dfs.Path) {
	for e, err := range j.r.store.List(context.Background(), string(dir[1:]), "") {
		if err != nil {
			return // the directory does not exist
		}
		p := dir.Join(e.Name)
		switch {
		case e.Dir:
			j.checkLeftoversIn(u, p)
		case u.tree.File(p) == nil && !u.tree.IsIndeterminate(p):
			j.r.violations.Report("persisted",
				"the under store has %s, which client %d removed, renamed or never wrote", p, u.id)
		}
	}
}

// sessionEnds is the name of the probe (a coverage counter) that package namespace increments when
// a client session ends.
const sessionEnds = "a session ends"

// checkLeaks checks that the leader has no worker registration in progress and a bounded number of
// client sessions. A client may have several sessions, including some abandoned after a fault, but
// the number must not grow with the number of operations.
func (r *run) checkLeaks() {
	o := oracle.Leaks{Log: r.violations}
	if r.faultFree() {
		states, _ := r.w.HookCounts()
		oracle.Sessions{Log: r.violations}.CheckExpired(max(states[sessionEnds]-r.guests, 0))
	}
	if l := r.cluster.Leader(); l >= 0 {
		g := r.cluster.Master(l).Gauges()
		o.Check("registrations", int(g["registrations_running"]()), 0)
		o.Check("sessions", int(g["sessions"]()), 4*(r.s.Clients+r.s.Workers+1)+r.report.Faults+r.guests)
	}
}

// maxReportRounds is how many virtual seconds checkBlocks waits for block reports and the leader's
// commands to be delivered.
const maxReportRounds = 30

// blockReportDelay is the longest time before a worker reports a newly cached block, in a run
// without faults.
const blockReportDelay = 2 * time.Second

// beingWritten is the sentinel version of an incomplete file. It matches any version.
const beingWritten = 0

// checkBlocks checks that the leader's block map matches the blocks on the workers, and that
// workers have dropped the blocks of deleted files. It retries for a while, because the final
// check's own reads have just changed the caches. The argument there maps each existing file to its
// version. It is nil if the files could not be listed.
func (r *run) checkBlocks(ctx context.Context, there map[dfs.InodeID]uint32) error {
	if r.s.Blocks > 0 { // The block map has synthetic blocks that no worker holds.
		return nil
	}
	for i := 0; ; i++ {
		known, all, gone := 0, map[dfs.BlockID]bool{}, []dfs.BlockID(nil)
		if l := r.cluster.Leader(); l >= 0 {
			known = int(r.cluster.Master(l).Gauges()["blocks"]())
		}
		for _, f := range r.heldBlocks() {
			for _, index := range f.Blocks {
				all[dfs.BlockID{File: f.File, Index: index}] = true
			}
			if there != nil && r.mustBeDropped(f, there) {
				gone = append(gone, dfs.BlockID{File: f.File, Index: f.Blocks[0]})
			}
		}
		if i == maxReportRounds || known == len(all) && len(gone) == 0 {
			oracle.BlockMap{Log: r.violations}.Check(known, len(all), gone)
			return nil
		}
		if err := r.step(ctx, workerCheckInterval); err != nil {
			return err
		}
	}
}

// leaveCachedBlocks lists the operations after which blocks of a removed file may stay cached until
// they are evicted.
var leaveCachedBlocks = []string{
	"overwrite", "contended-rename", "mount", "job", "link", "mirror", "external-create", "external-symlink",
	"external-change", "import", "quota", "compose", "flush",
}

// mustBeDropped reports whether it is a violation for a worker to still hold f. Pinned and
// unpersisted blocks are never evicted, so they must be dropped when their file is removed or
// overwritten, even under faults.
//
// Dropping other blocks is best effort. It is required only if the file was removed, was not read
// just before its removal, and the run had neither faults nor any of the operations in
// leaveCachedBlocks.
func (r *run) mustBeDropped(f blockstore.CachedFile, there map[dfs.InodeID]uint32) bool {
	version, ok := there[f.File.Inode]
	if f.Unpersisted || f.Pinned {
		return !ok || version != beingWritten && version != f.File.Version
	}
	_, justRead := r.lastRead[f.File.Inode]
	return !ok && !justRead && r.faultFree() && !slices.ContainsFunc(leaveCachedBlocks, func(name string) bool {
		return r.s.Mix[name] > 0
	})
}

// heldBlocks returns the complete blocks on all running workers. No goroutine runs meanwhile, so
// the result is a consistent snapshot.
func (r *run) heldBlocks() (all []blockstore.CachedFile) {
	for i := range r.cluster.Workers {
		if w := r.cluster.Worker(i); w != nil {
			batch, _, _ := w.Store().ListBlocks(blockstore.Cursor{}, 1<<30)
			all = append(all, batch...)
		}
	}
	return all
}

// faultFree reports whether the run has had no faults and has no buggify points enabled.
func (r *run) faultFree() bool { return r.report.Faults == 0 && len(r.s.Buggify) == 0 }

// convergeLimit is how long to wait for jobs and repairs. It is longer than any job can take to
// fail: a persist job, for example, makes ten attempts and waits a minute for a worker in each.
const convergeLimit = 20 * time.Minute

// await runs the simulation until done returns true, or for at most convergeLimit.
func (r *run) await(ctx context.Context, done func() bool) error {
	for began := r.w.Sched.Elapsed(); !done() && r.w.Sched.Elapsed()-began < convergeLimit; {
		if err := r.step(ctx, 5*time.Second); err != nil {
			return err
		}
	}
	return nil
}

// checkJobs waits for the scenario's jobs to finish and checks their states. It runs before the
// final check, which needs an idle cluster.
func (r *run) checkJobs(ctx context.Context) error {
	running := func(j JobOutcome) bool { return !j.ended }
	if err := r.await(ctx, func() bool { return !slices.ContainsFunc(r.report.Jobs, running) }); err != nil {
		return err
	}
	for _, j := range r.report.Jobs {
		// If the scenario limits the cache size, a job may fail for lack of space even without
		// faults.
		oracle.Convergence{Log: r.violations}.CheckJob(j.Job, j.State, j.ended, r.faultFree() && r.s.WorkerCache == 0)
	}
	return nil
}

// checkCopies verifies the copies of /shared that successful copy and move jobs have left in the
// under store. It skips a copy that a later job modified or failed to move, because the expected
// contents are then unknown.
func (j *checker) checkCopies() {
	var copies []string
	for i, spec := range j.r.s.Jobs {
		whole := spec.Path == "/shared" || slices.Contains(copies, spec.Path)
		copies = slices.DeleteFunc(copies, func(dir string) bool { return spec.modifies(dfs.MustPath(dir)) })
		if whole && spec.Target != "" && j.r.report.Jobs[i].State == "done" {
			copies = append(copies, spec.Target)
		}
	}
	for _, dir := range copies {
		for i := range j.r.s.Files {
			f := &oracle.File{Content: j.r.sharedContent(i), WriteType: dfs.WriteThrough}
			p := dfs.MustPath(dir + strings.TrimPrefix(string(f.Name), "/shared"))
			j.r.checkStored(j.id, p, f)
		}
	}
}

// modifies reports whether the job writes or removes anything in tree.
func (j Job) modifies(tree dfs.Path) bool {
	meets := func(p string) bool { return tree.Contains(dfs.MustPath(p)) || dfs.MustPath(p).Contains(tree) }
	return j.Target != "" && meets(j.Target) || j.Kind == job.Move && meets(j.Path)
}

// checkReplicas waits until every block reaches its file's minimum replication. It counts replicas
// on the workers, because a leader with a wrong block map would hide the problem.
func (r *run) checkReplicas(ctx context.Context, files []*dfs.FileStatus) error {
	if len(files) == 0 {
		return nil
	}
	copies := map[dfs.BlockID]int{}
	o := oracle.Convergence{Log: r.violations}
	err := r.await(ctx, func() bool {
		clear(copies)
		for _, f := range r.heldBlocks() {
			for _, index := range f.Blocks {
				copies[dfs.BlockID{File: f.File, Index: index}]++
			}
		}
		return !slices.ContainsFunc(files, func(s *dfs.FileStatus) bool {
			return o.UnderReplicated(s, copies, r.s.Workers)
		})
	})
	if err == nil {
		o.CheckReplicas(files, copies, r.s.Workers)
	}
	return err
}
