package job

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// yieldTime is how long a job that has yielded an executor runs no task that needs a hung store.
const yieldTime = time.Minute

// SetHangDetector sets the function that reports whether the under store of a path hangs. It must
// not block.
func (s *Scheduler) SetHangDetector(hangs func(dfs.Path) bool) { s.hangs = hangs }

// shouldYield reports whether the leased task t, which now reports counts, is stuck on a hung store
// while another job waits for an executor. Unchanged counts alone prove nothing, because a large
// file is counted only at its end.
func (s *Scheduler) shouldYield(now time.Time, t *task, counts *proto.JobCounts) bool {
	advanced := counts.GetDone() > t.progress.GetDone() || counts.GetRemoved() > t.progress.GetRemoved()
	if advanced || s.hangs == nil || !s.usesHungStore(t) {
		return false
	}
	return now.Before(t.owner.yieldsUntil) || s.otherJobWaits(t.owner)
}

// usesHungStore reports whether the store of t's files or of its job's target hangs. A range of
// files is judged by its last path, or by its root if it has no end.
func (s *Scheduler) usesHungStore(t *task) bool {
	job := t.owner.job
	position := t.Range
	if t == t.owner.listing {
		position = job.Next
	}

	paths := append([]string{job.Spec.Target, position.GetLast()}, t.Paths...)
	if i := int(position.GetRoot()); i < len(job.Roots) && position.GetLast() == "" {
		paths = append(paths, job.Roots[i].Path)
	}

	return slices.ContainsFunc(paths, func(text string) bool {
		p, err := dfs.ParsePath(text)
		return err == nil && s.hangs(p)
	})
}

// otherJobWaits reports whether a job other than e has a task to lease.
func (s *Scheduler) otherJobWaits(e *entry) bool {
	for _, user := range s.queue.users {
		for _, jobs := range user.jobs {
			if slices.ContainsFunc(jobs, func(other *entry) bool { return other != e && s.hasWork(other) }) {
				return true
			}
		}
	}
	return false
}

// yield ends the lease of t, without counting an attempt. The job's other tasks that need a hung
// store follow at their next renewal.
func (s *Scheduler) yield(now time.Time, t *task, counts *proto.JobCounts) {
	t.owner.yieldsUntil = now.Add(yieldTime)
	s.countInterrupted(t, counts)
	s.postpone(t)
}

// postpone makes t wait until its job stops yielding.
func (s *Scheduler) postpone(t *task) {
	s.release(t)
	t.until = t.owner.yieldsUntil
	s.setTimer(t)
}
