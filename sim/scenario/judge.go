package scenario

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker"
)

// finalCheckTimeout limits the virtual time of the final check. Only a cluster that hangs reaches
// it.
const judgeLimit = 10 * time.Minute

// workerCheckInterval is the time between two calls of checkWorkers.
const lookEvery = time.Second

// monitorWorkers calls checkWorkers now and periodically afterwards. It is used only in runs with a
// settle time.
func (r *run) watch() {
	r.lookAtWorkers()
	r.w.Sched.After(lookEvery, r.watch)
}

// workerStart records when a worker process was first seen.
type birth struct {
	w  *worker.Worker
	at time.Duration
}

// A restarted worker may exceed its capacity for capacityGrace, or for capacityGraceSlowDisk on a
// slow disk.
const recovering, recoveringSlowly = 3 * time.Second, 30 * time.Second

// checkWorkers runs the capacity and pin oracles on every running worker. It skips the capacity
// check just after a restart, because recovery adopts everything on the disk and the evictor needs
// time to catch up.
//
// It takes no virtual time and runs no worker goroutine, so it does not disturb the run.
func (r *run) lookAtWorkers() {
	if r.born == nil {
		r.born = make([]birth, len(r.cluster.Workers))
	}
	for i, n := range r.cluster.Workers {
		w := r.cluster.Worker(i)
		if w == nil {
			continue
		}
		limit := recovering
		if n.DiskFaults().Slow > 1 {
			limit = recoveringSlowly
		}
		if r.born[i].w != w || r.w.Sched.Elapsed()-r.born[i].at <= limit && !r.hears(n) {
			r.born[i] = birth{w, r.w.Sched.Elapsed()}
		}
		if r.w.Sched.Elapsed()-r.born[i].at > limit {
			oracle.Capacity{Book: r.book}.Look(n.Name(), w.Store().Tiers())
		}
		r.kept.Look(n.Name(), w, w.Store(), func(f dfs.FileVersion, offset int64) bool {
			return r.durable.WasHit(f, r.disk(i), offset, offset+dfs.PageSizeBytes) || r.unreadable(i, f)
		})
	}
}

// reachesLeader reports whether a worker can communicate with a leader. A restarted worker keeps
// the blocks of removed files until the leader instructs it to drop them.
func (r *run) hears(worker *world.Node) bool {
	l := r.cluster.Leader()
	return l >= 0 && !r.w.Net.IsCut(r.cluster.Masters[l].Name(), worker.Name()) && !r.w.Net.IsCut(worker.Name(), r.cluster.Masters[l].Name())
}

// settle ends all faults, waits for the users to finish and for the settle time to pass, and runs
// the final check of all acknowledged state.
//
// No faults are active during the final check, so any error is a violation. It uses a new client,
// because the users' cached state could hide a problem. For an indeterminate operation it accepts
// either outcome, but nothing else.
func (r *run) settle(ctx context.Context) error {
	if r.s.Settle == 0 {
		return nil
	}
	r.heal()
	// Allow for an operation that started at the last moment, its asynchronous abort, and the
	// following pause.
	users := operationTimeout + 20*time.Second
	if r.clocksDiffer > 0 { // timeouts take longer on a slow clock
		users += users / 5
	}
	for at := time.Duration(0); at < max(r.s.Settle, users) && (at < r.s.Settle || r.working > 0); at += time.Second {
		if err := r.step(ctx, time.Second); err != nil {
			return err
		}
	}
	if r.working > 0 {
		r.book.Violation("load", "%d clients have operations that outlived their deadlines", r.working)
	}
	if err := r.judgeJobs(ctx); err != nil {
		return err
	}
	j := &judge{user: newUser(r, -1, r.w.NewNode("judge", world.NodeConfig{Rack: "r0", Zone: "z0"}))}
	done := false
	j.node.Go("judge", func() { j.all(); done = true })
	for began := r.w.Sched.Elapsed(); !done; {
		if r.w.Sched.Elapsed()-began > judgeLimit {
			r.book.Violation("load", "the final check did not finish within %v, although no fault is active", judgeLimit)
			return nil
		}
		if err := r.step(ctx, time.Second); err != nil {
			return err
		}
	}
	r.leaks()
	if err := r.judgeReplicas(ctx, j.replicated); err != nil {
		return err
	}
	return r.judgeBlocks(ctx, j.there)
}

// step runs the simulation for d. It returns an error if the simulation failed or ctx is done.
func (r *run) step(ctx context.Context, d time.Duration) error {
	if err := r.w.Sched.Run(r.w.Sched.Elapsed() + d); err != nil {
		return err
	}
	return ctx.Err()
}

// checker performs the final check with its own client.
type judge struct {
	*user
	there      map[dfs.InodeID]uint32 // version of every existing file; nil if unknown
	replicated []*dfs.FileStatus      // files with a minimum replication
}

// checkAll verifies each user's acknowledged and indeterminate state, and then the shared state. It
// continues after a violation, so that one run reports as many problems as possible.
func (j *judge) all() {
	if !j.connect() {
		return
	}
	if j.r.s.needsJobs() {
		j.bounded(func(ctx context.Context) error { return recommission(ctx, j.c) })
	}
	for _, u := range j.r.users {
		u.auditCopies()
		for _, p := range slices.Clone(u.tree.Files()) {
			j.file(u, p)
		}
		if u.tree.Len() > 0 {
			j.bounded(func(ctx context.Context) error { return j.listed(ctx, u, u.home()) })
			for _, d := range u.tree.Dirs() {
				j.bounded(func(ctx context.Context) error { return j.listed(ctx, u, d) })
			}
		}
		for _, d := range u.tree.Doubts() {
			u.tree.Settled(d, func(p dfs.Path, f *oracle.File) bool { return j.holds(p, f, d.What == "rename") })
		}
		for _, m := range u.ttls {
			j.expired(u, m)
		}
	}
	for i := range j.r.boards.Len() {
		j.bounded(func(ctx context.Context) error { return j.board(ctx, i) })
	}
	j.leftovers()
	j.r.foreign.CheckAll(j.r.foreignIntact)
	j.copied()
	j.bounded(j.crowd)
	j.within(judgeLimit/2, j.everything) // may list thousands of directories in a slow under store
}

// listAllFiles records the versions of all files. After an error it leaves them unknown, because a
// partial list would make existing files look deleted.
func (j *judge) everything(ctx context.Context) error {
	there := map[dfs.InodeID]uint32{}
	err := j.c.WalkDir(ctx, "/", func(_ dfs.Path, s *dfs.FileStatus, err error) error {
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
		j.there = there
	}
	return err
}

// request calls do with the operation timeout and reports any error as a violation. NotFound is
// left to do, which knows whether the file must exist.
func (j *judge) bounded(ask func(ctx context.Context) error) { j.within(operationTimeout, ask) }

// requestWithin is like request with a different timeout.
func (j *judge) within(limit time.Duration, ask func(ctx context.Context) error) {
	ctx, cancel := j.node.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := ask(ctx); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		j.r.book.Violation("load", "a request failed although no fault is active: %v", err)
	}
}

// checkFile checks one acknowledged file: its status, every block that no fault has destroyed, and
// its object in the under store.
func (j *judge) file(u *user, p dfs.Path) {
	f := u.tree.File(p)
	inStore := f.Through()
	j.bounded(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, p)
		if err != nil {
			return u.readEnded(ctx, p, f, err)
		}
		u.tree.Saw(p, s)
		lost := j.r.lostBlocks(s, f)
		if f.WriteType != dfs.WriteMustCache && len(lost) == 0 && s.Persist != dfs.Persisted {
			j.r.book.Violation("persisted", "%s was written with %v and is %v after everything has settled", p, f.WriteType, s.Persist)
		}
		inStore = inStore || s.Persist == dfs.Persisted
		err = j.readExcept(ctx, s, lost, func(got []byte, offset, length int64) {
			oracle.Contents{Book: j.r.book}.Read(j.id, p, f.Content, got, offset, length)
		})
		if dfs.IsKind(err, dfs.NotFound) {
			u.tree.Lost(p, err)
		}
		return err
	})
	if inStore {
		j.r.judgeStored(u.id, p, f)
	}
}

// readExcept reads all blocks of a file except the listed ones, and passes each result to visit.
func (j *judge) readExcept(ctx context.Context, s *dfs.FileStatus, skip []uint32, visit func(got []byte, offset, length int64)) error {
	if len(skip) == 0 {
		got, err := j.c.ReadFile(ctx, s.Path)
		if err == nil {
			visit(got, 0, s.Length)
		}
		return err
	}
	f, err := j.c.Open(ctx, s.Path)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // read-only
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
// persisted. It takes no time, and no fault affects it.
func (r *run) judgeStored(who int, p dfs.Path, f *oracle.File) {
	if !r.cluster.Store.Holds(string(p[1:]), f.ID(), f.Size) {
		e, err := r.cluster.Store.Look(string(p[1:]))
		r.book.Violation("persisted", "client %d: %s was written with %v and %d bytes, but the under store has different content or none: %+v, %v",
			who, p, f.WriteType, f.Size, e, err)
	}
}

// checkListing compares the entries of a directory with the user's model.
func (j *judge) listed(ctx context.Context, u *user, dir dfs.Path) error {
	var names []string
	for s, err := range j.c.List(ctx, dir) {
		if err != nil {
			return err
		}
		names = append(names, s.Name)
	}
	u.tree.Listed(dir, names)
	return nil
}

// matches reports whether p holds f, or does not exist if f is nil. An incomplete file counts as
// nonexistent, and blocks that faults have destroyed are skipped.
//
// It syncs p first, because a mutation may have reached the under store but not the namespace. A
// rename that is recovered this way loses the file's attributes, so contentOnly skips them.
func (j *judge) holds(p dfs.Path, f *oracle.File, byStore bool) bool {
	there := false
	j.bounded(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, p, client.WithSyncInterval(0))
		if err != nil || !s.Completed {
			there = f == nil
			return err
		}
		if f == nil || s.Length != f.Size {
			return nil
		}
		if !byStore && (f.Mode != 0 && f.Mode != s.Mode || string(s.Xattr[oracle.AttributeName]) != f.Attribute) {
			return nil
		}
		lost := j.r.lostBlocks(s, f)
		if f.WriteType != dfs.WriteMustCache && len(lost) == 0 && s.Persist != dfs.Persisted {
			return nil
		}
		there = true
		return j.readExcept(ctx, s, lost, func(got []byte, offset, length int64) {
			there = there && f.Differs(got, offset, length) < 0
		})
	})
	return there
}

// checkExpired checks that a file was deleted within 30 seconds after its TTL expired.
func (j *judge) expired(u *user, m mortal) {
	if j.r.w.Sched.Elapsed() < m.from+30*time.Second {
		return
	}
	j.bounded(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, m.path)
		if err == nil {
			j.r.book.Violation("acknowledged", "client %d: the TTL of %s expired at %v, but the file still exists: %+v", u.id, m.path, m.from, s)
		}
		return err
	})
}

// checkRegister reads a register one last time, to verify that no observed value was lost.
func (j *judge) board(ctx context.Context, i int) error {
	p, l := j.r.boards.BoardPath(i), j.r.boards.Look(i, j.id)
	text, err := []byte(nil), error(nil)
	if j.r.boards.InContent(i) {
		text, err = j.c.ReadFile(ctx, p)
	} else {
		text, err = j.c.Xattr(ctx, p, oracle.AttributeName)
	}
	switch {
	case err == nil:
		j.r.boards.Saw(l, text)
	case dfs.IsKind(err, dfs.NotFound):
		j.r.boards.Missing(l, err)
	}
	return err
}

// checkLeftovers reports files in the under store that are neither acknowledged nor indeterminate,
// because the next sync would resurrect them. It scans only the users' homes, since there may be
// ten million shared files.
func (j *judge) leftovers() {
	known := map[dfs.Path]*user{}
	for _, u := range j.r.users {
		known[u.home()] = u
	}
	for _, home := range slices.Sorted(maps.Keys(known)) {
		j.below(known[home], home)
	}
}

// checkLeftoversIn recursively scans one directory of the under store. Forebay's temporary objects
// are not listed; a later startup removes them.
func (j *judge) below(u *user, dir dfs.Path) {
	for e, err := range j.r.store.List(context.Background(), string(dir[1:]), "") {
		if err != nil {
			return // the directory does not exist
		}
		p := dir.Join(e.Name)
		switch {
		case e.Dir:
			j.below(u, p)
		case u.tree.File(p) == nil && !u.tree.Doubtful(p):
			j.r.book.Violation("persisted", "the under store has %s, which client %d removed, renamed or never wrote", p, u.id)
		}
	}
}

// sessionEnds is the name of a probe in package namespace.
const sessionEnds = "a session ends"

// checkLeaks checks the leader's numbers of registrations and sessions. A client may have several
// sessions (one per route, plus any abandoned after a fault), but their number must not grow with
// the operations.
func (r *run) leaks() {
	o := oracle.Leaks{Book: r.book}
	if r.quiet() {
		states, _ := r.w.Reached()
		oracle.Sessions{Book: r.book}.Ended(states[sessionEnds])
	}
	if l := r.cluster.Leader(); l >= 0 {
		g := r.cluster.Master(l).Gauges()
		o.Left("registrations", int(g["registrations_running"]()), 0)
		o.Left("sessions", int(g["sessions"]()), 4*(r.s.Clients+r.s.Workers+1)+r.report.Faults)
	}
}
