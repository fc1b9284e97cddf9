package job

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Lease gives the task whose turn it is to an executor; nil when there is none now.
// Nothing of a lease is logged (INV-3). That the job has begun stands in its record from its next change on; a failover
// before that costs the time of its start, and nothing else.
//
// The answer is the executor's to keep: the job in it is a copy, and the policies are never changed in place.
func (s *Scheduler) Lease(now time.Time, executor string) *proto.LeaseTaskResponse {
	s.expire(now)
	s.holdToPolicies(now)
	for e := s.turns.next(); e != nil; e = s.turns.next() {
		t := s.take(e)
		if t == nil {
			continue // it ended, was paused, or others have all of it
		}
		s.hold(now, t, executor)
		t.allot(true)
		if e.job.State == proto.JobState_JOB_QUEUED {
			e.job.State = proto.JobState_JOB_RUNNING
			if e.job.Started == 0 { // else it was paused
				e.job.Started = now.UnixNano()
			}
		}
		s.offer(e)
		task := &proto.JobTask{Job: t.Job, Id: t.Id, Action: t.Action, Range: t.Range, Files: t.Files, Bytes: t.Bytes, Attempts: t.Attempts, Paths: t.Paths}
		if t.Action == proto.JobAction_JOB_LIST {
			task.Range = &proto.JobRange{Root: e.job.Next.GetRoot(), After: e.job.Next.GetAfter()}
		}
		given := &proto.LeaseTaskResponse{Task: task, Job: clone(e.job), LeaseNs: int64(LeaseTime), Share: uint32(t.share)}
		if e.job.Spec.Kind == Hold {
			given.Policies = s.policies.Policies // neither the list nor a rule is changed once it is there
		}
		return given
	}
	return nil
}

// take is a ready task of e. Listings come first, so that there is something to do for all executors.
// A task may stand in the queue twice, and may have been claimed by a report since it came in: its state decides, and
// places that mean nothing any more are passed over.
func (s *Scheduler) take(e *entry) *task {
	if !e.works() {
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

// hold gives a task to an executor, or prolongs its lease.
// Counts of ready tasks leave the listing out, those of running ones have it.
func (s *Scheduler) hold(now time.Time, t *task, executor string) {
	if t.state != leased {
		if t.state == ready && t != t.of.listing {
			t.of.ready--
		}
		t.state = leased
		t.of.running++
		s.running++
	}
	t.executor, t.until = executor, now.Add(LeaseTime)
	s.wake(t)
}

// release ends a lease. The task is neither ready nor waiting then: its caller decides.
func (s *Scheduler) release(t *task) {
	t.giveBack()
	if t.state == leased {
		t.of.running--
		s.running--
	}
	if t.state == ready && t != t.of.listing {
		t.of.ready--
	}
	t.state, t.executor, t.soFar, t.claim = waiting, "", nil, false
}

// makeReady lets a task be leased by anybody.
func (s *Scheduler) makeReady(t *task) {
	s.release(t)
	t.state = ready
	if t != t.of.listing {
		t.of.ready++
		t.of.queue = append(t.of.queue, t)
	}
	s.offer(t.of)
}

// Report takes in how a task goes. revoked tells the executor to give it up: it is done, somebody else has it, or its job
// was stopped. What was done is taken from anybody, and failures only from who holds the lease, or may have held it before a failover: a
// report that comes again, since its answer was lost, is no second failure.
func (s *Scheduler) Report(now time.Time, r *proto.ReportTaskRequest) (revoked bool) {
	t := s.find(r.Job, r.Task)
	switch {
	case t == nil:
		return true
	// From whomever it comes: the files are as they should be.
	case succeeded(r):
	case t.state == leased && t.executor != r.Executor, r.Done && t.state != leased && !t.claim:
		return true
	}
	e := t.of
	if !r.Done {
		if !e.works() {
			if t.state == leased {
				s.makeReady(t)
			}
			return true
		}
		known := t.state == leased
		s.hold(now, t, r.Executor)
		if known {
			t.allot(false)
		} else {
			t.claimShare(int(r.Share))
		}
		t.soFar = r.Counts
		return false
	}
	// Two executors may list the same stretch: one that was given up as lost, and its successor. Whoever comes second
	// would open the same tasks again, and count their files twice.
	if t.Action == proto.JobAction_JOB_LIST && (r.Began.GetRoot() != e.job.Next.GetRoot() || r.Began.GetAfter() != e.job.Next.GetAfter()) {
		return true // another listing came this far before
	}
	s.finish(now, t, r)
	return false
}

// succeeded tells whether a task is over with everything done.
func succeeded(r *proto.ReportTaskRequest) bool {
	return r.Done && r.Error == nil && r.Counts.GetFailed() == 0
}

// finish takes in the end of a try.
// Files are counted once, by the try that ends the task: done or failed. Bytes and retries are what it has cost, and add
// up over all tries (again). So no file is counted twice, however often executors died.
//
// A try that failed in part and cannot be helped by another one ends the task too: its files count as failed, and the
// job goes on with the others. Only a listing that fails, and a full target, end the job at once.
func (s *Scheduler) finish(now time.Time, t *task, r *proto.ReportTaskRequest) {
	e, counts := t.of, r.Counts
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
		s.again(now, t, reason, counts)
		return
	}
	total := e.job.Counts
	total.Bytes += counts.Bytes
	total.Removed += counts.Removed
	total.Mended += counts.Mended
	e.plan(r.Planned)
	if t.Action == proto.JobAction_JOB_LIST {
		if r.Error != nil {
			s.end(now, e, proto.JobState_JOB_FAILED, "its files could not be listed: "+reason)
			return
		}
		total.Failed += counts.Failed // directories that it could not look into
		s.listed(t, r)
	} else {
		t.note(counts)
		done := max(t.Files-counts.Failed, counts.Done) // what earlier tries have moved away, this one did not see
		if r.Error != nil {
			done = counts.Done
		}
		total.Done += done
		// What an earlier try has changed, this one has found to be so already: it was no unchanged file for the job.
		total.Unchanged += max(done-t.Changed, 0)
		total.Failed += counts.Failed
		if r.Error != nil { // the rest is not known to be done
			total.Failed += max(t.Files-counts.Done-counts.Failed, 1)
			if t.Action == proto.JobAction_JOB_WORK {
				reason = fmt.Sprintf("from %q to %q: %s", t.Range.GetAfter(), t.Range.GetLast(), reason)
			}
			e.problem(reason)
		}
		if dfs.Kind(r.Error.GetKind()) == dfs.NoSpace { // the other tasks would only find the same
			s.end(now, e, proto.JobState_JOB_FAILED, fullReason(e.job.Spec.Kind, rpc.ErrorFromProto(r.Error)))
			return
		}
		s.drop(t)
	}
	for _, p := range r.Problems {
		e.problem(p)
	}
	s.settle(now, e)
}

// fullReason says what somebody can do about a job that has found no room.
func fullReason(kind string, err error) string {
	if kind == Evacuate {
		return dfs.DetailOf(err)
	}
	return "the target is full: free some space and submit the job again, which leaves alone what it has copied"
}

// listed opens the tasks that a listing found.
// The tasks, the place of the next listing and the counts of what was found are logged together: a leader that has lost
// this entry lists the stretch again, and one that has it never does.
func (s *Scheduler) listed(t *task, r *proto.ReportTaskRequest) {
	e := t.of
	for _, found := range r.Found {
		if e.job.Spec.MetadataOnly { // the listing has loaded it
			e.job.Counts.Found += found.Files
			e.job.Counts.Done += found.Files
			continue
		}
		e.job.LastTask++
		found.Job, found.Id = e.job.Id, e.job.LastTask
		e.job.Counts.Found += found.Files
		e.job.Counts.FoundBytes += found.Bytes
		s.putTask(s.addTask(e, found))
	}
	e.job.Next, t.Attempts = r.Next, 0
	s.release(t)
	if e.job.Listed = r.End; r.End {
		e.listing = nil
	} else {
		t.state = ready
	}
}

// drop forgets a task.
func (s *Scheduler) drop(t *task) {
	s.release(t)
	delete(t.of.tasks, t.Id)
	s.open--
	s.dropTask(t)
}

// again lets a task be tried once more after a pause, or counts it as failed when it was tried often enough.
// The pause doubles from backoffMin to backoffMax. A lost executor costs a try like any other failure: a file that kills
// whoever reads it must not go around for ever. A listing has no record, so that a new leader counts its tries anew.
func (s *Scheduler) again(now time.Time, t *task, reason string, counts *proto.JobCounts) {
	if t.Attempts+1 >= MaxAttempts {
		s.finish(now, t, &proto.ReportTaskRequest{Done: true, Error: rpc.ErrorToProto(dfs.Errorf(dfs.Unavailable, "work on task", "",
			"%d tries failed, the last one: %s", MaxAttempts, reason))})
		return
	}
	t.Reason = short(reason)
	t.of.job.LastRetry = t.Reason
	t.note(counts)
	t.of.job.Counts.Bytes += counts.GetBytes()
	t.of.job.Counts.Mended += counts.GetMended() // the next try does not find it again
	if !t.of.job.Spec.DryRun {                   // the next try does not find it again
		t.of.job.Counts.Removed += counts.GetRemoved()
	}
	t.of.job.Counts.Retries++
	s.release(t)
	t.until = now.Add(min(backoffMin<<min(t.Attempts, 10), backoffMax))
	t.Attempts++
	s.wake(t)
	if t != t.of.listing {
		s.putTask(t)
	}
	s.put(t.of)
}

// note remembers how many files a try has done, since the next one finds them unchanged, or not at all.
func (t *task) note(counts *proto.JobCounts) {
	t.Changed += max(counts.GetDone()-counts.GetUnchanged(), 0)
}

// settle logs a job whose tasks have changed, and ends it when there is nothing left to do.
// What may still come, in this order: the job's last step, if no file has failed; then its end. Without any file it has
// failed, if it was only about patterns: a slip in one would pass for success otherwise. A path that was named plainly
// was seen to exist when the job was submitted, and may be an empty directory.
func (s *Scheduler) settle(now time.Time, e *entry) {
	if !e.job.Listed || len(e.tasks) > 0 {
		s.put(e)
		s.offer(e)
		return
	}
	counts := e.job.Counts
	k, _ := KindOf(e.job.Spec.Kind) // of a kind that is not known any more, no file was found or done
	if counts.Found == 0 && !k.Own && !slices.ContainsFunc(e.job.Roots, func(r *proto.JobRoot) bool { return r.Pattern == "" }) {
		s.end(now, e, proto.JobState_JOB_FAILED, "no file matches "+strings.Join(e.job.Spec.Paths, " "))
		return
	}
	if last := lastStep(e.job.Spec); last != proto.JobAction_JOB_WORK && !e.job.Finishing && counts.Failed == 0 {
		e.job.Finishing = true
		e.job.LastTask++
		s.putTask(s.addTask(e, &proto.JobTask{Job: e.job.Id, Id: e.job.LastTask, Action: last}))
		s.put(e)
		s.offer(e)
		return
	}
	if counts.Failed > 0 {
		reason := fmt.Sprintf("%d of %d files failed", counts.Failed, max(counts.Found, counts.Failed))
		if k.Name == Consistency {
			reason = fmt.Sprintf("%d paths differ from the under stores, or could not be compared", counts.Failed)
		}
		if e.job.Spec.Delete && !e.job.Finishing {
			reason += ", so nothing was removed from the target"
		}
		s.end(now, e, proto.JobState_JOB_FAILED, reason)
		return
	}
	s.end(now, e, proto.JobState_JOB_DONE, "")
}

// problem keeps the first things that went wrong, for people.
func (e *entry) problem(text string) {
	if len(e.job.Problems) < maxProblems {
		e.job.Problems = append(e.job.Problems, short(text))
	}
}

// plan keeps the first things that a dry run would do.
func (e *entry) plan(planned []string) {
	for _, text := range planned {
		if len(e.job.Planned) < MaxPlanned {
			e.job.Planned = append(e.job.Planned, short(text))
		}
	}
}

// short cuts a text that is for people, and kept in a record.
func short(text string) string {
	if len(text) > maxProblemBytes {
		return strings.ToValidUTF8(text[:maxProblemBytes], "") + "..."
	}
	return text
}
