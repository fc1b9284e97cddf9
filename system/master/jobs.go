package master

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/metasync"
	"github.com/forebay/forebay/system/master/mounttable"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// jobs is the leader's half of the job service: package job's scheduler, its records in the journal, and the executors
// that wait for tasks. It reads its records when it is first asked, so that they do not make a failover longer.
//
// INV-1: records are put in the order in which the scheduler changed them: lock is held from one to the other. What the
// scheduler knows beyond the journal is lost with the leadership, and only then.
// INV-2: while there is a task to give out, an executor that waits is awake or about to be.
type jobs struct {
	l    *leadership
	lock *host.Mutex

	// lock guards what follows.
	scheduler *job.Scheduler // nil before the first question
	waiting   []host.Event   // one for each executor that waits, the longest first
	closed    bool
	logged    func(context.Context) error // waits for the scheduler's last change; nil: there was none
}

// maxLeaseWait bounds how long an executor's question for a task is left open.
const maxLeaseWait = time.Minute

func newJobs(l *leadership) *jobs { return &jobs{l: l, lock: host.NewMutex(l.m.h)} }

// with calls f with the scheduler and logs what it changed. It returns once that is applied, with f's error too. What f has
// changed stays changed, whatever becomes of ctx.
//
// It waits for others' changes too, which f has seen. The next leader gives the numbers of jobs and tasks out again that were not committed:
// who had been given one of them would report another job's work as done.
func (j *jobs) with(ctx context.Context, f func(now time.Time, s *job.Scheduler) error) error {
	if err := j.lock.Lock(ctx); err != nil {
		return err
	}
	err := j.load()
	if err == nil {
		err = f(j.l.m.h.Now(), j.scheduler)
		for _, changes := range j.scheduler.Changes() {
			ticket, failed := j.l.e.PutJobs(j.l.ctx, changes) // not ctx: the scheduler has them already
			if failed != nil {
				j.lock.Unlock()
				return failed
			}
			j.logged = ticket.Wait
		}
	}
	wake, wait := j.wakeLocked(), j.logged
	j.lock.Unlock()
	if wake != nil {
		wake.Set()
	}
	if wait == nil {
		return err
	}
	return cmp.Or(wait(ctx), err)
}

// load makes the scheduler from the records, once. The caller holds lock.
func (j *jobs) load() error {
	if j.closed || j.l.ctx.Err() != nil {
		return j.l.m.notLeader("ask for jobs")
	}
	if j.scheduler != nil {
		return nil
	}
	records, err := j.l.m.machine.Jobs()
	if err != nil {
		return err
	}
	if j.scheduler, err = job.Restore(j.l.m.h.Now(), records); err == nil {
		j.scheduler.CountIn(&j.l.m.jobTotals)
	}
	return err
}

// wakeLocked takes the first executor that waits, if there is something for it. It will take one task and wake the next. The
// caller holds lock, and sets the event without it.
func (j *jobs) wakeLocked() host.Event {
	if len(j.waiting) == 0 || j.scheduler == nil || !j.closed && !j.scheduler.HasWork() {
		return nil
	}
	e := j.waiting[0]
	j.waiting = j.waiting[1:]
	return e
}

// lease gives an executor a task, waiting for one up to wait. An answer without a task says that there was none.
// The executor joins those that wait in the same step in which it finds nothing, so that no task can come in between unnoticed. It wakes
// by itself, too, when the scheduler says that something becomes due by time alone.
func (j *jobs) lease(ctx context.Context, r *proto.LeaseTaskRequest, wait time.Duration) (*proto.LeaseTaskResponse, error) {
	h := j.l.m.h
	until := h.Now().Add(min(max(wait, 0), maxLeaseWait))
	for {
		var given *proto.LeaseTaskResponse
		var work host.Event
		next := until
		err := j.with(ctx, func(now time.Time, s *job.Scheduler) error {
			if r.KnowsAccess || !s.AsksForAccess() { // executors of an older release do nothing until they are upgraded
				given = s.Lease(now, r.Executor)
			}
			if given == nil && now.Before(until) {
				work = h.NewEvent()
				j.waiting = append(j.waiting, work)
				if at := s.Next(); !at.IsZero() && at.Before(next) {
					next = at
				}
			}
			return nil
		})
		if err != nil {
			j.leave(work)
			return nil, err
		}
		if given != nil {
			return given, nil
		}
		if work == nil {
			return &proto.LeaseTaskResponse{}, nil
		}
		bounded, cancel := h.WithTimeout(ctx, max(next.Sub(h.Now()), time.Millisecond))
		_ = work.Wait(bounded)
		cancel()
		j.leave(work)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}

// leave takes an executor that waits no more out of the list. One that was woken and goes away passes that on.
func (j *jobs) leave(e host.Event) {
	_ = j.lock.Lock(context.Background()) // it is never held for long
	found := false
	for i := range j.waiting {
		if found = j.waiting[i] == e; found {
			j.waiting = slices.Delete(j.waiting, i, i+1)
			break
		}
	}
	var wake host.Event
	if !found {
		wake = j.wakeLocked()
	}
	j.lock.Unlock()
	if wake != nil {
		wake.Set()
	}
}

// stats tells how much there is to do. Before the first question to this leader it is nothing.
func (j *jobs) stats(ctx context.Context) (out job.Stats) {
	if j.lock.Lock(ctx) == nil {
		if j.scheduler != nil {
			out = j.scheduler.Stats()
		}
		j.lock.Unlock()
	}
	return out
}

// jobStats are the figures of a leader; others have none.
func (m *Master) jobStats() job.Stats {
	if l := m.leader.Load(); l != nil {
		return l.jobs.stats(l.ctx)
	}
	return job.Stats{}
}

// close sends the executors that wait away: the master stops, or leads no more.
func (j *jobs) close() {
	_ = j.lock.Lock(context.Background())
	j.closed = true
	waiting := j.waiting
	j.waiting = nil
	j.lock.Unlock()
	for _, e := range waiting {
		e.Set()
	}
}

// check looks at a job's paths as its owner sees them, before anything is done, and tells what the walk for it goes over.
// A path that exists is taken as it is, whatever signs it has; only one that does not is read as a pattern. Paths are compared with their under
// store, so that a job may name what was put there a moment ago. Nothing is held afterwards: what goes before the walk comes is the job's to meet.
func (j *jobs) check(ctx context.Context, spec *proto.JobSpec, owner *proto.Identity) ([]*proto.JobRoot, error) {
	if err := job.Check(spec); err != nil {
		return nil, err
	}
	op := "submit " + spec.Kind + " job"
	interval := time.Duration(0)
	if spec.Kind == job.Consistency { // a look at the store would mend what is to be found
		interval = metasync.Never
	}
	var roots []*proto.JobRoot
	for _, text := range spec.Paths {
		err := j.exists(ctx, text, owner, interval)
		if dfs.IsKind(err, dfs.NotFound) && job.IsPattern(text) && spec.Target == "" { // no name has these signs by accident
			root, err := job.RootOf(text)
			if err == nil {
				err = j.exists(ctx, root.Path, owner, interval)
			}
			if err != nil {
				return nil, dfs.Wrap(err, op, text)
			}
			roots = append(roots, root)
			continue
		}
		if err != nil {
			return nil, dfs.Wrap(err, op, text)
		}
		p, _ := dfs.ParsePath(text) // Check has parsed it
		roots = append(roots, &proto.JobRoot{Path: string(p)})
	}
	if spec.Target == "" {
		return roots, nil
	}
	if err := j.checkTarget(ctx, op, spec, owner); err != nil || spec.DryRun || spec.After != 0 { // the job before it may make room
		return roots, err
	}
	if !j.mayWrite(owner, dfs.MustPath(spec.Target)) { // nothing is written for him; his tasks tell which files are refused
		return roots, nil
	}
	if err := j.probe(ctx, dfs.MustPath(spec.Target)); dfs.IsKind(err, dfs.ReadOnly) || dfs.IsKind(err, dfs.NoSpace) && !spec.Delete { // which may make room
		return nil, dfs.Errorf(dfs.KindOf(err), op, spec.Target, "its under store takes no file, so nothing was begun: %s", dfs.DetailOf(err))
	}
	return roots, nil // what else failed may pass, and tasks are tried again
}

// mayWrite tells whether who may write to p, or to the nearest directory above it that is known.
func (j *jobs) mayWrite(who *proto.Identity, p dfs.Path) bool {
	n, above, _, err := j.l.m.machine.Peek(p)
	r := namespace.Request{Identity: rpc.IdentityFromProto(who), Superuser: j.l.m.cfg.Superuser}
	return err == nil && namespace.Demand(&r, cmp.Or(n, above), namespace.RightWrite, "probe", p) == nil
}

// Bounds of a probe. It is larger than what file systems keep in an inode.
const (
	probeBytes   = 64 << 10
	probeTimeout = 2 * time.Second
)

// probe writes an object that no listing shows to the store of a path, and removes it: object stores tell that they are full in no other way.
// That there is room for it does not say that there is for a whole job, whose size nobody knows before its walk.
func (j *jobs) probe(ctx context.Context, target dfs.Path) error {
	ctx, cancel := j.l.m.h.WithTimeout(ctx, probeTimeout)
	defer cancel()
	at, err := j.l.placeOf(ctx, target)
	if err != nil || at.store == nil {
		return err
	}
	name := ufs.Staged(fmt.Sprintf("probe-%x", j.l.m.h.Rand().Uint64()))
	w, err := at.store.Create(ctx, name, 0o600)
	if err != nil {
		return err
	}
	defer w.Abort()
	if _, err := w.Write(make([]byte, probeBytes)); err != nil {
		return err
	}
	_, err = w.Commit(ctx)
	tidying, done := j.l.m.h.WithTimeout(j.l.ctx, probeTimeout) // also when the time is up, or the caller gone
	defer done()
	return cmp.Or(err, removeLeft(tidying, at.store, name))
}

// checkTarget refuses a target that could not be written, and a move out of a mount that keeps everything.
// It also refuses two paths that are the same files by way of two mounts.
func (j *jobs) checkTarget(ctx context.Context, op string, spec *proto.JobSpec, owner *proto.Identity) error {
	target, source := dfs.MustPath(spec.Target), dfs.MustPath(spec.Paths[0])
	mounts := j.l.m.machine.Mounts()
	m, _ := mounts.Resolve(target)
	if m == nil {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "it lies in no mount, so nothing would keep the copies: mount an under store first")
	}
	if m.ReadOnly && !spec.DryRun {
		return dfs.Errorf(dfs.ReadOnly, op, spec.Target, "the mount at %s is read-only: choose a target in another one", m.Path)
	}
	if spec.Kind != job.Copy && !spec.DryRun {
		if m, _ := mounts.Resolve(source); m != nil && m.ReadOnly {
			return dfs.Errorf(dfs.ReadOnly, op, string(source), "the mount at %s is read-only, so nothing can leave it: copy instead", m.Path)
		}
		if spec.Kind == job.Move && (mounts.At(source) != nil || len(mounts.Below(source)) > 0) {
			return dfs.Errorf(dfs.InvalidArgument, op, string(source), "a mount begins at it or below it, and would stay: move what lies in it, or copy")
		}
	}
	if from, to := shared(mounts, source, target, exactly); from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "%s and %s have the same files, since their mounts share an under store: a copy would replace its own source; choose another target", from, to)
	}
	if from, to := shared(mounts, source, target, byName); spec.Kind != job.Copy && from != "" {
		return dfs.Errorf(dfs.InvalidArgument, op, spec.Target, "the buckets of %s and %s have one name: were they one bucket, reached by two endpoints, "+
			"its files would be lost; copy them, look at the copies, and remove the source yourself", from, to)
	}
	parent := target.Parent()
	if err := j.exists(ctx, string(parent), owner, 0); err != nil {
		return dfs.Wrap(err, op+": find the target's directory", string(parent))
	}
	return nil
}

// checkPolicy refuses a rule that moves files to where nothing keeps them. What it is about need not be there yet.
func (j *jobs) checkPolicy(ctx context.Context, p *proto.Policy, owner *proto.Identity) error {
	if err := job.CheckPolicy(p); err != nil || p.MoveTo == "" {
		return err
	}
	root, err := job.RootOf(p.Pattern)
	if err != nil {
		return err
	}
	return j.checkTarget(ctx, "add policy", &proto.JobSpec{Kind: job.Hold, Paths: []string{root.Path}, Target: p.MoveTo}, owner)
}

// shared finds a place in the tree at a that a place in the tree at b shares files with, although their paths differ: a store can be mounted
// more than once, and also a directory of one that is mounted already. "": there is none.
func shared(mounts *mounttable.Table, a, b dfs.Path, where func(*mounttable.Mount) string) (inA, inB dfs.Path) {
	for at, from := range places(mounts, a, where) {
		for other, to := range places(mounts, b, where) {
			if from == to || strings.HasPrefix(from, to+"/") || strings.HasPrefix(to, from+"/") {
				return at, other
			}
		}
	}
	return "", ""
}

// exactly is where a mount's store lies.
func exactly(m *mounttable.Mount) string { return drivers.Location(m.URI, m.Options) }

// byName is exactly without the endpoint, of which one server may have several.
func byName(m *mounttable.Mount) string { return drivers.Location(m.URI, nil) }

// places yields where a tree lies in under stores: its own root, and that of each mount below it.
func places(mounts *mounttable.Table, p dfs.Path, where func(*mounttable.Mount) string) iter.Seq2[dfs.Path, string] {
	return func(yield func(dfs.Path, string) bool) {
		if m, rel := mounts.Resolve(p); m != nil && !yield(p, strings.TrimSuffix(where(m)+"/"+rel, "/")) {
			return
		}
		for _, m := range mounts.Below(p) {
			if !yield(m.Path, where(m)) {
				return
			}
		}
	}
}

// exists asks for a path as any client does, so that its under store is looked at, if that was longer ago than interval, and its owner's rights hold.
func (j *jobs) exists(ctx context.Context, path string, who *proto.Identity, interval time.Duration) error {
	return errorOf(j.l.m.execute(ctx, &proto.OperationBatch{Identity: who, Operations: []*proto.Operation{
		{Kind: &proto.Operation_GetStatus{GetStatus: &proto.GetStatus{Path: path, SyncOverride: true, SyncInterval: int64(interval)}}},
	}}))
}
