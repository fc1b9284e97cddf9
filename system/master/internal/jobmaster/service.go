// Package jobmaster is the leader's part of the job service. It runs the scheduler of package job
// on top of the journal, and validates jobs and policies. Executors in the workers do the actual
// work, as ordinary clients.
package jobmaster

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/proto"
)

// Service runs a job.Scheduler on the leader, logs its changes in the journal, and queues executors
// that wait for tasks. It loads the scheduler on first use, so that job records do not slow down a
// failover.
//
// Changes are proposed under lock, in the order in which the scheduler made them. Whenever a task
// is available, some waiting executor is awake or about to be woken.
type Service struct {
	*leadership.Epoch
	history job.History
	totals  *job.Totals
	hangs   func(dfs.Path) bool
	lock    *host.Mutex
	stalled atomic.Pointer[[]string] // what Watch last found

	// lock guards the following fields.
	scheduler *job.Scheduler // nil until first used
	waiting   []host.Event   // one per waiting executor, oldest first
	closed    bool
	logged    func(context.Context) error // waits for the last proposed change; nil if there was none
	ended     []*proto.Job                // jobs that ended during the current call of With
}

// maxLeaseWait limits how long an executor's request waits for a task.
const maxLeaseWait = time.Minute

// New returns a Service that adds its statistics to totals. hangs reports whether the under store
// of a path hangs, and must not block.
func New(epoch *leadership.Epoch, history job.History, totals *job.Totals, hangs func(dfs.Path) bool) *Service {
	return &Service{Epoch: epoch, history: history, totals: totals, hangs: hangs, lock: host.NewMutex(epoch.Host)}
}

// With calls f with the scheduler, logs the resulting changes in the journal, and waits until they
// are applied. The changes take effect even if ctx ends.
//
// It also waits for the changes of earlier calls, because f may have seen them. A new leader reuses
// job and task IDs that were never committed, so an executor that received such an ID could report
// another job's task as done.
func (j *Service) With(ctx context.Context, f func(now time.Time, s *job.Scheduler) error) error {
	if err := j.lock.Lock(ctx); err != nil {
		return err
	}

	err := j.load()
	if err == nil {
		now := j.Host.Now()
		j.scheduler.ExpireHistory(now)
		err = f(now, j.scheduler)

		for _, changes := range j.scheduler.Changes() {
			// Use the leadership epoch's context, because the change must be logged even if the
			// caller gives up.
			proposal, failed := j.Evaluator.PutJobs(j.Ctx, changes)
			if failed != nil {
				// The scheduler is now ahead of the journal, so the next call must load it again.
				j.scheduler = nil
				j.ended = nil
				j.lock.Unlock()
				return failed
			}
			j.logged = proposal.Wait
		}
	}

	wake := j.wakeLocked()
	wait := j.logged
	ended := j.ended
	j.ended = nil
	j.lock.Unlock()

	if wake != nil {
		wake.Set()
	}
	if wait == nil {
		return err
	}

	for _, e := range ended { // Write the log messages before waiting, because the caller may give up.
		j.Log.Info("job ended", "job", e.Id, "kind", e.Spec.GetKind(), "state", e.State.String(), "reason", e.Reason,
			"done", e.Counts.Done, "failed", e.Counts.Failed, "bytes", e.Counts.Bytes)
	}
	return cmp.Or(wait(ctx), err)
}

// load restores the scheduler on first use. The caller holds lock.
func (j *Service) load() error {
	if j.closed || j.Ctx.Err() != nil {
		return j.NotLeader("access jobs")
	}
	if j.scheduler != nil {
		return nil
	}

	if j.logged != nil { // The records must include all that an earlier scheduler proposed.
		if err := j.logged(j.Ctx); err != nil {
			return err
		}
	}

	records, err := j.State.Jobs()
	if err != nil {
		return err
	}

	j.scheduler, err = job.Restore(j.Host.Now(), records)
	if err == nil {
		j.scheduler.SetHangDetector(j.hangs)
		j.scheduler.SetTotals(j.totals)
		j.scheduler.SetHistory(j.history, func(e *proto.Job) { j.ended = append(j.ended, e) })
	}
	return err
}

// wakeLocked dequeues the first waiting executor if there is work, and returns its event for the
// caller to set after unlocking. That executor wakes the next one in turn.
func (j *Service) wakeLocked() host.Event {
	if len(j.waiting) == 0 || j.scheduler == nil || (!j.closed && !j.scheduler.HasWork()) {
		return nil
	}
	e := j.waiting[0]
	j.waiting = j.waiting[1:]
	return e
}

// Lease assigns a task to an executor, waiting up to wait for one. The response has no task if none
// became available.
func (j *Service) Lease(
	ctx context.Context, r *proto.LeaseTaskRequest, wait time.Duration,
) (*proto.LeaseTaskResponse, error) {
	h := j.Host
	until := h.Now().Add(min(max(wait, 0), maxLeaseWait))
	for {
		var given *proto.LeaseTaskResponse
		var work host.Event
		next := until
		err := j.With(ctx, func(now time.Time, s *job.Scheduler) error {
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

// leave removes an executor from the queue of those waiting for a task. If that executor had
// already been woken, the next executor is woken in its place.
func (j *Service) leave(e host.Event) {
	_ = j.lock.Lock(context.Background()) // The lock is never held for long.
	found := false
	for i := range j.waiting {
		found = j.waiting[i] == e
		if found {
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

// NoExecutor reports whether no executor is running a task or waiting for one. That is also true
// for a moment between two requests of an idle executor. The caller must run inside With.
func (j *Service) NoExecutor() bool { return len(j.waiting) == 0 && j.scheduler.Stats().Running == 0 }

// maxStalled limits the number of jobs that Problems names.
const maxStalled = 20

// Watch looks for jobs that make no progress. It should be called every job.WatchInterval.
func (j *Service) Watch() {
	// With fails only if the journal does, which has its own report.
	_ = j.With(j.Ctx, func(now time.Time, s *job.Scheduler) error {
		s.ExpireLeases(now)
		stalled := s.Stalled(now, !j.NoExecutor(), maxStalled)
		j.stalled.Store(&stalled)
		return nil
	})
}

// Problems describes the jobs that make no progress, each with its reason.
func (j *Service) Problems() []string {
	if stalled := j.stalled.Load(); stalled != nil {
		return *stalled
	}
	return nil
}

// Stats returns the scheduler's statistics, or zeros if it has not been loaded.
func (j *Service) Stats(ctx context.Context) (out job.Stats) {
	if j.lock.Lock(ctx) == nil {
		if j.scheduler != nil {
			out = j.scheduler.Stats()
		}
		j.lock.Unlock()
	}
	return out
}

// Close makes all waiting and future calls return NotLeader.
func (j *Service) Close() {
	_ = j.lock.Lock(context.Background())
	j.closed = true
	waiting := j.waiting
	j.waiting = nil
	j.lock.Unlock()
	for _, e := range waiting {
		e.Set()
	}
}
