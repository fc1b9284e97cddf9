package job

import (
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// Control pauses, resumes or cancels a job. Executors give its tasks up with their next report; what they have done by
// then stays done. Asking for what is so already is no error.
// A paused job gives out no task. Those that are leased go back when their executors report; one that was done by then
// counts, and may even end the job. A resumed job is queued until its next task is leased, as a new one.
//
// NotFound: it is not known, or no more. Conflict: it has ended, in another way than was asked for.
func (s *Scheduler) Control(now time.Time, id uint64, action proto.ControlJobRequest_Action) (*proto.Job, error) {
	op := "control job"
	e, ok := s.jobs.Get(id)
	if !ok {
		return nil, Unknown(op, id)
	}
	switch {
	case action == proto.ControlJobRequest_CANCEL && e.job.State == proto.JobState_JOB_CANCELED:
	case hasEnded(e.job.State):
		return nil, dfs.Errorf(dfs.Conflict, op, "", "job %d has ended: submit it again", id)
	case action == proto.ControlJobRequest_CANCEL:
		s.end(now, e, proto.JobState_JOB_CANCELED, "")
	case action == proto.ControlJobRequest_PAUSE:
		e.job.State = proto.JobState_JOB_PAUSED
		s.put(e)
	case action == proto.ControlJobRequest_RESUME:
		if e.job.State == proto.JobState_JOB_PAUSED {
			e.job.State = proto.JobState_JOB_QUEUED
			s.put(e)
			s.offer(e)
		}
	default:
		return nil, dfs.Errorf(dfs.UnsupportedFeature, op, "", "this master does not know action %d: upgrade it", action)
	}
	return e.view(), nil
}

// Unknown is the error for a job that is not there.
func Unknown(op string, id uint64) error {
	return dfs.Errorf(dfs.NotFound, op, "", "there is no job %d: it never was, or its history is gone", id)
}

// end ends a job, whatever it had open. Those that have waited for it in vain are logged before it: a leader that learns of them alone has
// this one still to end, while one that had only this one's end would let them begin.
// Executors that work for it find out with their next report, since its tasks are gone. What the caller has changed
// already (the task that was the last) is put beside the job's own record: apart from it, it would break INV-2.
//
// It calls itself for the jobs behind this one, and those behind them: as deep as the chain is long.
func (s *Scheduler) end(now time.Time, e *entry, state proto.JobState, reason string) {
	e.job.State, e.job.Reason, e.job.Finished = state, reason, now.UnixNano()
	own := s.changes
	s.changes = nil
	s.released(now, e.job)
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
	s.totals.ended(state)
	s.moving.Delete(e.job.Id)
	s.put(e)
	s.heldToPolicies(now, e.job)
	s.whole()
	s.ended = append(s.ended, e.job.Id)
	s.onEnd(e.job)
}
