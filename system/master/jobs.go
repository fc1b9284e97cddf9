package master

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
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
	ended     []*proto.Job                // in the step under way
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
		now := j.l.m.h.Now()
		j.scheduler.ExpireHistory(now)
		err = f(now, j.scheduler)
		for _, changes := range j.scheduler.Changes() {
			ticket, failed := j.l.e.PutJobs(j.l.ctx, changes) // not ctx: the scheduler has them already
			if failed != nil {
				j.lock.Unlock()
				return failed
			}
			j.logged = ticket.Wait
		}
	}
	wake, wait, ended := j.wakeLocked(), j.logged, j.ended
	j.ended = nil
	j.lock.Unlock()
	if wake != nil {
		wake.Set()
	}
	if wait == nil {
		return err
	}
	for _, e := range ended { // before the wait, which the caller may give up. Should the entry fail, the next leader tells of its own end
		j.l.m.log.Info("a job has ended", "job", e.Id, "kind", e.Spec.GetKind(), "state", e.State.String(), "reason", e.Reason,
			"done", e.Counts.Done, "failed", e.Counts.Failed, "bytes", e.Counts.Bytes)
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
		j.scheduler.SetTotals(&j.l.m.jobTotals)
		j.scheduler.SetHistory(j.l.m.cfg.JobHistory, func(e *proto.Job) { j.ended = append(j.ended, e) })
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
			given = s.Lease(now, r.Executor)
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
