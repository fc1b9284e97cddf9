package job

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Lease assigns the next task to an executor, or returns nil if there is none. Leases are not
// journaled. The caller may keep the response, which shares no mutable state with the scheduler.
func (s *Scheduler) Lease(now time.Time, executor string) *proto.LeaseTaskResponse {
	s.ExpireLeases(now)
	s.startPolicyRun(now)

	for e := s.queue.next(); e != nil; e = s.queue.next() {
		t := s.nextTask(e)
		for t != nil && now.Before(e.yieldsUntil) && s.usesHungStore(t) {
			s.postpone(t)
			t = s.nextTask(e)
		}
		if t == nil {
			continue // The job has ended, is paused or has no ready task.
		}

		s.grantLease(now, t, executor)
		t.assignQuota(true)

		if e.job.State == proto.JobState_JOB_QUEUED {
			e.job.State = proto.JobState_JOB_RUNNING
			if e.job.Started == 0 { // A resumed job keeps its start time.
				e.job.Started = now.UnixNano()
			}
		}

		s.offer(e)
		task := &proto.JobTask{
			Job: t.Job, Id: t.Id, Action: t.Action, Range: t.Range, Files: t.Files, Bytes: t.Bytes,
			Attempts: t.Attempts, Paths: t.Paths,
		}
		if t.Action == proto.JobAction_JOB_LIST {
			task.Range = &proto.JobRange{
				Root: e.job.Next.GetRoot(), After: e.job.Next.GetAfter(), Cursor: e.job.Next.GetCursor(),
			}
		}

		given := &proto.LeaseTaskResponse{
			Task: task, Job: clone(e.job), LeaseNs: int64(LeaseTime), Quota: uint32(t.quota),
		}
		if e.job.Spec.Kind == Enforce {
			given.Policies = s.policiesInForce() // Policies are never modified in place.
		}
		return given
	}
	return nil
}

// nextTask returns a ready task of job e, or nil. It prefers the listing task, which finds more
// files, so that executors do not run out of work. It skips entries of e.queue that are no longer
// ready.
func (s *Scheduler) nextTask(e *entry) *task {
	if !e.runnable() {
		return nil
	}
	if s.listingDue(e) {
		return e.listing
	}

	for len(e.queue) > 0 {
		t := e.queue[0]
		e.queue[0], e.queue = nil, e.queue[1:]
		if t.state == ready && e.tasks[t.Id] == t {
			return t
		}
	}
	return nil
}

// grantLease leases t to an executor, or renews its lease.
func (s *Scheduler) grantLease(now time.Time, t *task, executor string) {
	if t.state != leased {
		if t.state == ready && t != t.owner.listing {
			t.owner.ready--
		}
		t.state = leased
		t.owner.running++
		s.running++
	}

	t.executor = executor
	t.until = now.Add(LeaseTime)
	s.setTimer(t)
}

// release ends any lease on t. The caller must then make it ready, set its timer or drop it.
func (s *Scheduler) release(t *task) {
	t.releaseQuota()
	if t.state == leased {
		t.owner.running--
		s.running--
	}
	if t.state == ready && t != t.owner.listing {
		t.owner.ready--
	}

	t.state = waiting
	t.executor = ""
	t.progress = nil
	t.reserved = false
}

// makeReady makes t available to any executor.
func (s *Scheduler) makeReady(t *task) {
	s.release(t)
	t.state = ready
	if t != t.owner.listing {
		t.owner.ready++
		t.owner.queue = append(t.owner.queue, t)
	}
	s.offer(t.owner)
}

// Report records the progress or result of a task. If revoked is true, the executor must abandon
// the task, because the task is finished or reassigned or its job was stopped.
//
// A success is accepted from any executor. A failure is accepted only from the lease holder, or
// after a failover while the task is still reserved for its previous executor. A repeated failure
// report is therefore not counted twice.
func (s *Scheduler) Report(now time.Time, r *proto.ReportTaskRequest) (revoked bool) {
	t := s.find(r.Job, r.Task)
	switch {
	case t == nil || t.owner.job.Held || r.Pass != t.owner.job.Pass:
		return true
	// A success is valid no matter which executor sent it.
	case succeeded(r):
	case t.state == leased && t.executor != r.Executor, r.Done && t.state != leased && !t.reserved:
		return true
	}

	e := t.owner
	if !r.Done {
		if !e.runnable() {
			if t.state == leased {
				s.countInterrupted(t, r.Counts)
				s.makeReady(t)
			}
			return true
		}

		known := t.state == leased
		if known && s.shouldYield(now, t, r.Counts) {
			s.yield(now, t, r.Counts)
			return true
		}

		s.grantLease(now, t, r.Executor)

		if known {
			t.assignQuota(false)
		} else {
			t.reclaimQuota(int(r.Quota))
		}

		t.progress = r.Counts
		return false
	}

	// Accept a listing only if it began where the job's next listing should begin. An executor
	// whose lease expired may have listed the same range as its replacement, and accepting both
	// results would count the files twice.
	if t.Action == proto.JobAction_JOB_LIST &&
		(r.Began.GetRoot() != e.job.Next.GetRoot() || r.Began.GetAfter() != e.job.Next.GetAfter() ||
			!bytes.Equal(r.Began.GetCursor(), e.job.Next.GetCursor())) {
		return true
	}

	s.finish(now, t, r)
	return false
}

// succeeded reports whether r describes a task that finished without any failure.
func succeeded(r *proto.ReportTaskRequest) bool {
	return r.Done && r.Error == nil && r.Counts.GetFailed() == 0
}

// finish records the end of an attempt. Files are counted once, by the attempt that ends the task,
// while bytes and retries add up over all attempts.
//
// If a task fails permanently, its files count as failed and the job continues. The job ends early
// only if its files cannot be listed or its destination runs out of space.
func (s *Scheduler) finish(now time.Time, t *task, r *proto.ReportTaskRequest) {
	e, counts := t.owner, r.Counts
	if counts == nil {
		counts = &proto.JobCounts{}
	}

	reason := ""
	if err := rpc.ErrorFromProto(r.Error); err != nil {
		reason = err.Error()
	} else if counts.Failed > 0 && len(r.Problems) > 0 {
		reason = r.Problems[0]
	}

	if !succeeded(r) && r.Retry && t.Attempts+1 < MaxAttempts {
		s.retry(now, t, reason, counts)
		return
	}

	e.job.ErrorKind = cmp.Or(e.job.ErrorKind, r.ErrorKind, uint32(r.Error.GetKind()))

	total := e.job.Counts
	total.Bytes += counts.Bytes
	total.Removed += counts.Removed
	total.Repaired += counts.Repaired
	e.plan(r.Planned)

	if e.job.Spec.Snapshot != nil {
		s.finishSnapshotStep(now, t, r)
		return
	}

	if t.Action == proto.JobAction_JOB_LIST {
		if r.Error != nil {
			s.end(now, e, proto.JobState_JOB_FAILED, "its files could not be listed: "+reason)
			return
		}
		total.Failed += counts.Failed // For a listing, Failed counts the directories that could not be read.
		s.addListed(t, r)
	} else {
		t.countChanged(counts)
		done := counts.Done
		vanished := counts.Vanished
		if unseen := t.Files - done - vanished - counts.Failed; unseen > 0 && r.Error == nil {
			if t.mayHaveConsumed() {
				done += unseen
			} else {
				vanished += unseen
			}
		}

		total.Found += max(done+vanished-t.Files, 0) // Those files were added after the listing.
		total.Vanished += vanished
		total.Done += done

		// Files that an earlier attempt changed look unchanged to this attempt, so use t.Changed,
		// which covers all attempts.
		total.Unchanged += max(done-t.Changed, 0)
		total.Failed += counts.Failed
		if e.job.Spec.Kind == Load && t.Action == proto.JobAction_JOB_FINISH { // Those files had counted as done.
			total.Done -= counts.Failed
			total.Unchanged = min(total.Unchanged, total.Done)
		}

		if r.Error != nil { // The attempt stopped early, so count the files that it did not reach as failed.
			failed := max(t.Files-done-vanished, counts.Failed, 1)
			total.Failed += failed - counts.Failed
			if t.Action == proto.JobAction_JOB_WORK {
				reason = fmt.Sprintf("from %q to %q: %s", t.Range.GetAfter(), t.Range.GetLast(), reason)
			}
			e.addProblem(reason)
		}

		if kind := dfs.Kind(r.Error.GetKind()); kind == dfs.NoSpace || kind == dfs.QuotaExceeded {
			// The other tasks would fail in the same way.
			s.end(now, e, proto.JobState_JOB_FAILED, fullReason(e.job.Spec.Kind, rpc.ErrorFromProto(r.Error)))
			return
		}
		s.drop(t)
	}

	for _, p := range r.Problems {
		e.addProblem(p)
	}
	s.advance(now, e)
}

// finishSnapshotStep records a step of a job for a dataset snapshot. Such a job has only its
// listing task, and fails as a whole.
func (s *Scheduler) finishSnapshotStep(now time.Time, t *task, r *proto.ReportTaskRequest) {
	e := t.owner
	for _, p := range r.Problems {
		e.addProblem(p)
	}
	if err := rpc.ErrorFromProto(r.Error); err != nil {
		s.end(now, e, proto.JobState_JOB_FAILED, err.Error())
		return
	}

	total := e.job.Counts
	expected := total.Found + r.Counts.GetFound()
	s.addListed(t, r)
	total.Found = max(expected, total.Done)
	if r.End {
		total.Found = total.Done
		e.job.Snapshot = r.Snapshot
	}
	s.advance(now, e)
}

// mayHaveConsumed reports whether the job itself may be the reason why the last attempt did not see
// some of the task's files. An earlier attempt of a move or a removal takes files away, and its
// report may be lost. A policy run also skips the directories that need no work.
func (t *task) mayHaveConsumed() bool {
	kind := t.owner.job.Spec.Kind
	if kind == Move || kind == Remove {
		return t.Attempts > 0 || t.interrupted
	}
	return kind == Enforce
}

// fullReason returns the failure reason of a job that ran out of space.
func fullReason(kind string, err error) string {
	if kind == Evacuate || kind == Load {
		return dfs.DetailOf(err)
	}
	return "the target is full: free some space and run the command again; copied files will be skipped"
}

// addListed creates the tasks that a listing task has found. The new tasks, the job's counts and
// the path at which the next listing starts are journaled together, so a range is never listed
// twice.
func (s *Scheduler) addListed(t *task, r *proto.ReportTaskRequest) {
	e := t.owner
	e.job.Counts.Found += r.Counts.GetDone() // The files that the leader has dealt with; see InSteps.
	e.job.Counts.Done += r.Counts.GetDone()

	for _, found := range r.Found {
		e.job.LastTask++
		found.Job, found.Id = e.job.Id, e.job.LastTask
		e.job.Counts.Found += found.Files
		e.job.Counts.FoundBytes += found.Bytes
		s.putTask(s.addTask(e, found))
	}

	e.job.Next, t.Attempts = r.Next, 0
	s.release(t)
	e.job.Listed = r.End

	if r.End {
		e.listing = nil
	} else {
		t.state = ready
	}
}

// drop deletes a task and its record.
func (s *Scheduler) drop(t *task) {
	s.release(t)
	delete(t.owner.tasks, t.Id)
	s.open--
	s.dropTask(t)
}

// retry schedules another attempt after an exponential backoff, or fails the task after
// MaxAttempts. A lost executor counts as an attempt, so a file that crashes executors is not
// retried forever. The attempts of a listing are not journaled.
func (s *Scheduler) retry(now time.Time, t *task, reason string, counts *proto.JobCounts) {
	if t.Attempts+1 >= MaxAttempts {
		s.finish(now, t,
			&proto.ReportTaskRequest{Done: true, Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "work on task", "",
				"%d attempts failed; the last error was: %s", MaxAttempts, reason))})
		return
	}

	t.Reason = truncate(reason)
	t.owner.job.LastRetry = t.Reason
	t.countUnfinished(counts)

	t.owner.job.Counts.Retries++
	s.release(t)
	t.until = now.Add(min(backoffMin<<min(t.Attempts, 10), backoffMax))
	t.Attempts++
	s.setTimer(t)
	if t != t.owner.listing {
		s.putTask(t)
	}
	s.put(t.owner)
}

// countUnfinished counts the work of an attempt that another one will follow.
func (t *task) countUnfinished(counts *proto.JobCounts) {
	t.countChanged(counts)
	t.owner.job.Counts.Bytes += counts.GetBytes()

	// The next attempt will not find the repaired paths again, so count them now.
	t.owner.job.Counts.Repaired += counts.GetRepaired()
	if !t.owner.job.Spec.DryRun {
		// In a dry run nothing was removed, so the next attempt counts the same entries again.
		t.owner.job.Counts.Removed += counts.GetRemoved()
	}
}

// countInterrupted journals the work of an attempt whose lease is revoked although it has not
// failed.
func (s *Scheduler) countInterrupted(t *task, counts *proto.JobCounts) {
	if t == t.owner.listing { // A listing's results count only at its end.
		return
	}

	t.interrupted = true
	t.countUnfinished(counts)
	s.putTask(t)
	s.put(t.owner)
}

// countChanged records how many files an attempt changed, since the next attempt will see those
// files as unchanged.
func (t *task) countChanged(counts *proto.JobCounts) {
	t.Changed += max(counts.GetDone()-counts.GetUnchanged(), 0)
}

// advance journals a job after its tasks have changed. Once all tasks are done and no file has
// failed, it starts the job's final step, if there is one (see finalStep). After that it ends the
// job.
//
// A job whose paths are all glob patterns fails if no file matches, so that a mistyped pattern is
// noticed. A job with a literal path does not, because that path may be an empty directory.
func (s *Scheduler) advance(now time.Time, e *entry) {
	if !e.job.Listed || len(e.tasks) > 0 {
		s.put(e)
		s.offer(e)
		return
	}

	counts := e.job.Counts
	// The error can be ignored, because a job of an unknown kind cannot have listed any files.
	k, _ := KindOf(e.job.Spec.Kind)
	if counts.Found == 0 && !k.System && !slices.ContainsFunc(e.job.Roots, func(r *proto.JobRoot) bool {
		return r.Pattern == ""
	}) {
		e.job.ErrorKind = uint32(dfs.NotFound)
		s.end(now, e, proto.JobState_JOB_FAILED, "no file matches "+strings.Join(e.job.Spec.Paths, " "))
		return
	}

	if last := finalStep(e.job); last != proto.JobAction_JOB_WORK && !e.job.Finishing && counts.Failed == 0 {
		e.job.Finishing = true
		e.job.LastTask++
		s.putTask(s.addTask(e, &proto.JobTask{Job: e.job.Id, Id: e.job.LastTask, Action: last}))
		s.put(e)
		s.offer(e)
		return
	}

	if counts.Failed > 0 {
		reason := fmt.Sprintf("%d of %d files failed", counts.Failed, max(counts.Found, counts.Done+counts.Failed))
		if k.Name == Load && e.job.Finishing && dfs.Kind(e.job.ErrorKind) == dfs.NoSpace {
			reason = fmt.Sprintf("%d of %d files were evicted again before the load ended: make room with "+
				"'forebay fs free', keep these files with 'forebay fs pin', or add workers",
				counts.Failed, counts.Found)
		}

		if k.Name == Consistency {
			reason = fmt.Sprintf("%d paths differ from the under stores, or could not be compared", counts.Failed)
		}
		if e.job.Spec.Delete && !e.job.Finishing {
			reason += ", so nothing was removed from the target"
		}

		s.end(now, e, proto.JobState_JOB_FAILED, reason)
		return
	}

	if !s.startNextPass(e) {
		s.end(now, e, proto.JobState_JOB_DONE, "")
	}
}

// addProblem adds an error or warning message to the job, unless it already has that message
// or maxProblems.
func (e *entry) addProblem(text string) {
	text = truncate(text)
	if len(e.job.Problems) < maxProblems && !slices.Contains(e.job.Problems, text) {
		e.job.Problems = append(e.job.Problems, text)
	}
}

// plan records the actions of a dry run, up to MaxPlanned.
func (e *entry) plan(planned []string) {
	for _, text := range planned {
		if len(e.job.Planned) < MaxPlanned {
			e.job.Planned = append(e.job.Planned, truncate(text))
		}
	}
}

// truncate shortens a message to about maxProblemBytes.
func truncate(text string) string {
	if len(text) > maxProblemBytes {
		return strings.ToValidUTF8(text[:maxProblemBytes], "") + "..."
	}
	return text
}
