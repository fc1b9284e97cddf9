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

// Service runs a job.Scheduler on the leader, logs its changes in the journal, and queues executors
// that wait for tasks. It loads the scheduler on first use, so that job records do not slow down a
// failover.
//
// Changes are proposed under lock, in the order in which the scheduler made them. Whenever a task
// is available, some waiting executor is awake or about to be woken.
type jobs struct {
	l    *leadership
	lock *host.Mutex

	// lock guards the following fields.
	scheduler *job.Scheduler // nil until first used
	waiting   []host.Event   // one per waiting executor, oldest first
	closed    bool
	logged    func(context.Context) error // waits for the last proposed change; nil if there was none
	ended     []*proto.Job                // jobs that ended during the current call of With
}

// maxLeaseWait limits how long an executor's request waits for a task.
const maxLeaseWait = time.Minute

func newJobs(l *leadership) *jobs { return &jobs{l: l, lock: host.NewMutex(l.m.h)} }

// With calls f with the scheduler, logs the resulting changes, and waits until they are applied.
// The changes take effect even if ctx ends.
//
// It also waits for earlier changes, which f may have seen. A new leader reuses uncommitted job and
// task IDs, so an executor that held one could report another job's task as done.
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
			ticket, failed := j.l.e.PutJobs(j.l.ctx, changes) // Not ctx: the scheduler has already changed.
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
	for _, e := range ended { // Log before waiting, because the caller may give up.
		j.l.m.log.Info("job ended", "job", e.Id, "kind", e.Spec.GetKind(), "state", e.State.String(), "reason", e.Reason,
			"done", e.Counts.Done, "failed", e.Counts.Failed, "bytes", e.Counts.Bytes)
	}
	return cmp.Or(wait(ctx), err)
}

// load restores the scheduler on first use. The caller holds lock.
func (j *jobs) load() error {
	if j.closed || j.l.ctx.Err() != nil {
		return j.l.m.notLeader("access jobs")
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

// wakeLocked dequeues the first waiting executor if there is work, and returns its event for the
// caller to set after unlocking. That executor wakes the next one in turn.
func (j *jobs) wakeLocked() host.Event {
	if len(j.waiting) == 0 || j.scheduler == nil || !j.closed && !j.scheduler.HasWork() {
		return nil
	}
	e := j.waiting[0]
	j.waiting = j.waiting[1:]
	return e
}

// Lease assigns a task to an executor, waiting up to wait for one. The response has no task if none
// became available.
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

// leave dequeues an executor that has stopped waiting. If it had been woken, the next one is woken
// instead.
func (j *jobs) leave(e host.Event) {
	_ = j.lock.Lock(context.Background()) // The lock is never held for long.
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

// Stats returns the scheduler's statistics, or zeros if it has not been loaded.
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

// Close makes all waiting and future calls return NotLeader.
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
