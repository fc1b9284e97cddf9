package job

import (
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// checkDependency returns an error unless a new job can wait for job id, which must be unfinished
// or successful. Jobs can wait only for older jobs, so there are no cycles. It returns NotFound for
// a job that has left the history.
func (s *Scheduler) checkDependency(id uint64) error {
	if id == 0 {
		return nil
	}

	e, ok := s.jobs.Get(id)
	switch {
	case !ok:
		return ErrUnknown("submit job after another", id)
	case hasEnded(e.job.State) && e.job.State != proto.JobState_JOB_DONE:
		return dfs.Errorf(dfs.Conflict, "submit job", "",
			"job %d, on which it depends, failed or was canceled: submit that job again", id)
	}
	return nil
}

// addDependency blocks job e until the job that it depends on has ended. This also works during
// Restore, which loads jobs in ID order, because a dependency always has the lower ID.
func (s *Scheduler) addDependency(e *entry) {
	after := e.job.Spec.GetAfter()
	if before, ok := s.jobs.Get(after); ok && !hasEnded(before.job.State) {
		e.blocked = true
		s.dependents[after] = append(s.dependents[after], e)
	}
}

// releaseDependents unblocks the jobs that wait for j if j succeeded. Otherwise it fails them, and
// their dependents in turn.
func (s *Scheduler) releaseDependents(now time.Time, j *proto.Job) {
	if after := j.Spec.GetAfter(); s.dependents[after] != nil { // j ended while it was itself waiting.
		s.dependents[after] = slices.DeleteFunc(s.dependents[after], func(e *entry) bool { return e.job == j })
	}

	waiting := s.dependents[j.Id]
	delete(s.dependents, j.Id)

	for _, e := range waiting {
		e.blocked = false
		if j.State == proto.JobState_JOB_DONE {
			s.offer(e)
			continue
		}
		s.end(now, e, proto.JobState_JOB_FAILED,
			fmt.Sprintf("job %d, on which it depends, did not succeed: see `forebay job stat %d`", j.Id, j.Id))
	}
}
