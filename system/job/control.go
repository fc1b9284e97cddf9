package job

import (
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Control pauses, resumes or cancels a job, and is idempotent. Executors stop their tasks at their
// next report. A task that has finished by then still counts, and can even complete a paused job.
//
// It returns NotFound for an unknown job, and Conflict if the job has already ended in another
// state.
func (s *Scheduler) Control(now time.Time, id uint64, action proto.ControlJobRequest_Action) (*proto.Job, error) {
	op := "control job"
	e, ok := s.jobs.Get(id)
	if !ok {
		return nil, ErrUnknown(op, id)
	}

	switch {
	case action == proto.ControlJobRequest_CANCEL && e.job.State == proto.JobState_JOB_CANCELED:
	case hasEnded(e.job.State):
		return nil, dfs.Errorf(dfs.Conflict, op, "", "job %d has ended: submit it again", id)
	case action == proto.ControlJobRequest_CANCEL:
		s.end(now, e, proto.JobState_JOB_CANCELED, "")
	case action == proto.ControlJobRequest_PAUSE && isSwitching(e.job):
		return nil, dfs.Errorf(dfs.Conflict, op, "",
			"job %d keeps its mount read-only: let it finish, or cancel it", id)
	case action == proto.ControlJobRequest_PAUSE:
		e.job.State = proto.JobState_JOB_PAUSED
		s.put(e)
	case action == proto.ControlJobRequest_RESUME && e.job.Held:
		return nil, dfs.Errorf(dfs.Conflict, op, "", "job %d cannot be resumed, because %s", id, heldReason)
	case action == proto.ControlJobRequest_RESUME:
		if e.job.State == proto.JobState_JOB_PAUSED {
			e.job.State = proto.JobState_JOB_QUEUED
			s.put(e)
			s.offer(e)
		}
	default:
		return nil, dfs.Errorf(dfs.UnsupportedFeature, op, "", "this master does not support action %d: upgrade it",
			action)
	}
	return e.view(), nil
}

// ErrUnknown returns the NotFound error for a job ID.
func ErrUnknown(op string, id uint64) error {
	return dfs.Errorf(dfs.NotFound, op, "", "there is no job %d: it never existed, or has left the history", id)
}

// end finishes a job and drops its open tasks. Executors learn of this at their next report.
//
// If the job did not succeed, the jobs that wait for it fail too, and their failures are journaled
// first. Otherwise a new leader could see that this job has ended and start the waiting jobs.
// Changes that the caller has already queued in s.changes are journaled in the same entry as this
// job's record, which keeps the job's counts consistent with its tasks.
func (s *Scheduler) end(now time.Time, e *entry, state proto.JobState, reason string) {
	e.job.State = state
	e.job.Reason = truncate(reason)
	e.job.Finished = now.UnixNano()
	needsCleanup := leavesUnfinishedSnapshot(e.job)
	e.job.Held = false
	dropSnapshotCursor(e.job)

	own := s.changes
	s.changes = nil
	s.releaseDependents(now, e.job)
	s.changes = append(s.changes, own...)

	for _, id := range slices.Sorted(maps.Keys(e.tasks)) {
		s.drop(e.tasks[id])
	}

	if e.listing != nil {
		s.release(e.listing)
		e.listing = nil
	}

	e.queue = nil
	s.active--
	s.byUser.Add(e.user, -1)
	s.totals.ended(state)
	s.moving.Delete(e.job.Id)
	s.put(e)
	s.policyRunEnded(now, e.job)
	s.revisitSpared(e.job)
	if needsCleanup {
		s.startCleanup(now, e.job)
	}

	s.markBoundary()
	s.ended = append(s.ended, e.job.Id)
	s.onEnd(e.job)
}

// leavesUnfinishedSnapshot reports whether j is the creation of a dataset snapshot that has ended
// without its executor, which otherwise cleans up. A held job may have completed its snapshot in
// the history that the cluster has lost.
func leavesUnfinishedSnapshot(j *proto.Job) bool {
	return j.Spec.GetKind() == CreateSnapshot && j.State != proto.JobState_JOB_DONE && j.ErrorKind == 0 &&
		j.Started != 0 && !j.Held
}

// startCleanup starts a CleanUpSnapshot job, which takes the place of j in its owner's share.
func (s *Scheduler) startCleanup(now time.Time, j *proto.Job) {
	j = clone(j)
	j.Spec.Kind = CleanUpSnapshot
	j.Spec.After = 0
	s.start(now, j.Spec, j.Roots, j.Owner, 0)
}
