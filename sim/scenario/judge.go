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

// judgeLimit is how long a settled cluster may take to answer all that the judge asks.
// It is virtual time, and far more than is needed: only a cluster in which something hangs reaches it.
const judgeLimit = 10 * time.Minute

// lookEvery is how often the oracles that look at workers do so.
const lookEvery = time.Second

// watch looks at all workers now and from then on. Only runs that are judged have it: others pay nothing for it.
func (r *run) watch() {
	r.lookAtWorkers()
	r.w.Sched.After(lookEvery, r.watch)
}

// birth is when a worker's present life was seen first.
type birth struct {
	w  *worker.Worker
	at time.Duration
}

// recovering is how long a worker that has begun anew may hold more than its capacity; on a slow disk it takes as much longer.
const recovering, recoveringSlowly = 3 * time.Second, 30 * time.Second

// lookAtWorkers has the oracles of capacity and of pinned pages look at every worker that lives. One that has just begun is
// spared the first: recovery takes in all that lies on its disk, whether it fits or not, and the evictor needs a while.
//
// Looking takes no virtual time and asks no task of the worker's: a run that is watched has the history of one that is
// not.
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

// hears tells whether a leader can reach a worker. One that has just begun keeps what was removed while it was away until a
// leader says that it may go.
func (r *run) hears(worker *world.Node) bool {
	l := r.cluster.Leader()
	return l >= 0 && !r.w.Net.IsCut(r.cluster.Masters[l].Name(), worker.Name()) && !r.w.Net.IsCut(worker.Name(), r.cluster.Masters[l].Name())
}

// settle ends all faults, waits until the users are done and the cluster has had its time, and has everything that was
// acknowledged looked at by a client that knows nothing.
//
// INV-1: the judge asks only when nothing is wrong any more, so that each error that it gets is one.
//
// INV-2: it asks with a client of its own. The users' clients may have learnt things, of masters or of workers, that
// hide a fault from them alone.
//
// INV-3: what a user does not know for certain is in doubt, and both outcomes are accepted; a third one never is.
func (r *run) settle(ctx context.Context) error {
	if r.s.Settle == 0 {
		return nil
	}
	r.heal()
	// An operation that began at the last moment, its farewell (a writer that gives up tells the master), and the pause after
	// it.
	users := operationTimeout + 20*time.Second
	if r.clocksDiffer > 0 { // a slow clock's timeouts end later
		users += users / 5
	}
	for at := time.Duration(0); at < max(r.s.Settle, users) && (at < r.s.Settle || r.working > 0); at += time.Second {
		if err := r.step(ctx, time.Second); err != nil {
			return err
		}
	}
	if r.working > 0 {
		r.book.Violation("load", "%d clients have operations that did not end with their time", r.working)
	}
	if err := r.judgeJobs(ctx); err != nil {
		return err
	}
	j := &judge{user: newUser(r, -1, r.w.NewNode("judge", world.NodeConfig{Rack: "r0", Zone: "z0"}))}
	done := false
	j.node.Go("judge", func() { j.all(); done = true })
	for began := r.w.Sched.Elapsed(); !done; {
		if r.w.Sched.Elapsed()-began > judgeLimit {
			r.book.Violation("load", "a cluster without faults did not answer all questions within %v", judgeLimit)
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

// step runs the world for d. An error is the end: the simulation cannot go on, or its user has interrupted it.
func (r *run) step(ctx context.Context, d time.Duration) error {
	if err := r.w.Sched.Run(r.w.Sched.Elapsed() + d); err != nil {
		return err
	}
	return ctx.Err()
}

// judge asks for everything, as a client that comes after all others.
type judge struct {
	*user
	there      map[dfs.InodeID]uint32 // every file's version; nil: not known
	replicated []*dfs.FileStatus      // that are to have copies
}

// all goes through what every user knows: what is certain first, then what is in doubt. No answer ends it, so that one run tells
// of everything that is wrong with it, up to what the book keeps.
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
	j.within(judgeLimit/2, j.everything) // it may list thousands of directories in a slow store
}

// everything notes all files that there are, with their versions.
//
// An error leaves the list unknown and not half of it, by which files that are there would count as gone.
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

// bounded asks one thing. A cluster that is well answers: an error that says nothing of the file is a violation.
//
// NotFound is not judged here: whoever asks knows whether the file must be there, and has noted it.
func (j *judge) bounded(ask func(ctx context.Context) error) { j.within(operationTimeout, ask) }

// within is bounded with another time limit.
func (j *judge) within(limit time.Duration, ask func(ctx context.Context) error) {
	ctx, cancel := j.node.WithTimeout(context.Background(), limit)
	defer cancel()
	if err := ask(ctx); err != nil && !dfs.IsKind(err, dfs.NotFound) {
		j.r.book.Violation("load", "a cluster without faults answers: %v", err)
	}
}

// file judges one acknowledged file: its status, every block that no fault has destroyed, and its
// object in the under store.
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
			j.r.book.Violation("persisted", "%s was written %v and is %v after everything has settled", p, f.WriteType, s.Persist)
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
	defer func() { _ = f.Close() }() // it was only read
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

// judgeStored checks that the under store holds the content of a file that Forebay has declared
// persisted (contract C3). It takes no time, and no fault affects it.
func (r *run) judgeStored(who int, p dfs.Path, f *oracle.File) {
	if !r.cluster.Store.Holds(string(p[1:]), f.ID(), f.Size) {
		e, err := r.cluster.Store.Look(string(p[1:]))
		r.book.Violation("persisted", "client %d: %s was written %v with %d bytes, and the under store has other bytes or none: %+v, %v",
			who, p, f.WriteType, f.Size, e, err)
	}
}

// listed compares a directory's entries with what its user knows. A name too many is as wrong as one that is missing.
//
// Names in doubt may be there or not, which the tree knows.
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

// holds tells whether a path is as one state of a doubt has it. A file that is not complete is nothing to its readers.
// Blocks that faults have destroyed are not read.
//
// A change that was made in the under store, and whose client gave up before the namespace had it, is taken in by the next
// sync: so there is one. A rename that a sync took in (byStore) has brought the content alone: the store knows of no attributes.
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

// expired judges a file whose time to live is over.
// The master has half a minute beyond the file's time: it looks for what is due in intervals.
func (j *judge) expired(u *user, m mortal) {
	if j.r.w.Sched.Elapsed() < m.from+30*time.Second {
		return
	}
	j.bounded(func(ctx context.Context) error {
		s, err := j.c.Stat(ctx, m.path)
		if err == nil {
			j.r.book.Violation("acknowledged", "client %d: %s had a time to live until %v and is there: %+v", u.id, m.path, m.from, s)
		}
		return err
	})
}

// board looks at a board after everybody has: a number that anybody was told may not have gone since.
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

// leftovers looks for files in the under store that nobody has acknowledged and that are not in doubt: what a removal or a
// rename left there would come back with the next sync.
//
// It looks below the homes of users alone. Shared files are declared and not written, and listing ten million of them
// would cost more than the run.
func (j *judge) leftovers() {
	known := map[dfs.Path]*user{}
	for _, u := range j.r.users {
		known[u.home()] = u
	}
	for _, home := range slices.Sorted(maps.Keys(known)) {
		j.below(known[home], home)
	}
}

// below goes through one directory of the under store. What is written there under Forebay's own temporary names is not listed,
// and so not judged: a later start clears it away.
func (j *judge) below(u *user, dir dfs.Path) {
	for e, err := range j.r.store.List(context.Background(), string(dir[1:]), "") {
		if err != nil {
			return // it has no such directory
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

// sessionEnds is the rare state of package namespace.
const sessionEnds = "a session ends"

// leaks counts what is left.
// Only the leader has figures of both. A client may have several sessions, one for each route and those that it lost to a
// fault, which the master forgets after their time; what grows with operations is a leak.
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
