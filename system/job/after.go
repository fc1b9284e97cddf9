package job

import (
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// mayFollow tells whether a new job can wait for another one: one that is under way, or is done. Jobs wait for older ones alone, so that no two
// wait for each other.
// NotFound also for one that was done long ago and is forgotten (History): nobody can tell any more how it ended.
func (s *Scheduler) mayFollow(id uint64) error {
	if id == 0 {
		return nil
	}
	e, ok := s.jobs.Get(id)
	switch {
	case !ok:
		return Unknown("submit job behind another", id)
	case hasEnded(e.job.State) && e.job.State != proto.JobState_JOB_DONE:
		return dfs.Errorf(dfs.Conflict, "submit job", "", "job %d, which has to be done before it, is not and never will be: submit that one again", id)
	}
	return nil
}

// follow has a job wait for the one that it names, if that has not ended.
// It is called for records that are restored too. They come in the order of ids, so that the older job is known by then.
func (s *Scheduler) follow(e *entry) {
	after := e.job.Spec.GetAfter()
	if before, ok := s.jobs.Get(after); ok && !hasEnded(before.job.State) {
		e.waits = true
		s.behind[after] = append(s.behind[after], e)
	}
}

// released lets the jobs begin that have waited for one that is done. If it has ended in another way they end with it, and theirs after them.
// Jobs that ended before the one that they waited for are taken out of its list by their own end, so that they take no
// memory until it has ended too.
func (s *Scheduler) released(now time.Time, j *proto.Job) {
	if after := j.Spec.GetAfter(); s.behind[after] != nil { // it was cancelled while it waited itself
		s.behind[after] = slices.DeleteFunc(s.behind[after], func(e *entry) bool { return e.job == j })
	}
	waiting := s.behind[j.Id]
	delete(s.behind, j.Id)
	for _, e := range waiting {
		e.waits = false
		if j.State == proto.JobState_JOB_DONE {
			s.offer(e)
			continue
		}
		s.end(now, e, proto.JobState_JOB_FAILED, fmt.Sprintf("job %d, which had to be done before it, was not: see `forebay job stat %d`", j.Id, j.Id))
	}
}
