package job

import (
	"container/heap"
	"slices"
	"time"
)

// fairQueue decides which job runs next. It serves users round-robin, and each user's jobs by
// priority and then round-robin. Priorities therefore order only the jobs of one user. A job is
// queued at most once, and is removed lazily when it has no work.
type fairQueue struct {
	users  []*userQueue
	byUser map[string]*userQueue
}

// systemUser is the pseudo-user under which system jobs are queued. If they were queued under the
// superuser, the superuser's high-priority jobs could starve re-replication.
const systemUser = "\x00"

// userQueue holds one user's jobs.
type userQueue struct {
	user string
	jobs [2*MaxPriority + 1][]*entry // highest priority first
}

// first returns the non-empty queue with the highest priority, or nil.
func (l *userQueue) first() *[]*entry {
	for i := range l.jobs {
		if len(l.jobs[i]) > 0 {
			return &l.jobs[i]
		}
	}
	return nil
}

// offer queues e if it has work and is not queued yet. Call it whenever a job may have become
// runnable.
func (s *Scheduler) offer(e *entry) {
	if e.queued || !s.hasWork(e) {
		return
	}

	e.queued = true
	l := s.queue.byUser[e.user]
	if l == nil {
		if s.queue.byUser == nil {
			s.queue.byUser = map[string]*userQueue{}
		}
		l = &userQueue{user: e.user}
		s.queue.byUser[e.user] = l
		s.queue.users = append(s.queue.users, l)
	}

	at := &l.jobs[MaxPriority-min(max(e.job.Spec.Priority, -MaxPriority), MaxPriority)]
	if len(*at) == cap(*at) {
		*at = withoutEnded(*at)
	}
	*at = append(*at, e)
}

// withoutEnded removes finished jobs from a queue whose slice is at capacity. Finished jobs are
// normally removed when the queue is served, but a queue is not served while there are jobs of
// higher priority, so it could grow without limit.
func withoutEnded(jobs []*entry) []*entry {
	full := len(jobs)
	jobs = slices.DeleteFunc(jobs, func(e *entry) bool { return hasEnded(e.job.State) })
	if len(jobs) > full/2 { // Few jobs were removed, so grow the slice to avoid rescanning it soon.
		jobs = slices.Grow(jobs, len(jobs))
	}
	return jobs
}

// next removes and returns the next job, or nil if the queue is empty.
func (t *fairQueue) next() *entry {
	if len(t.users) == 0 {
		return nil
	}

	l := t.users[0]
	t.users[0], t.users = nil, t.users[1:]
	jobs := l.first() // Only users with jobs are queued.
	e := (*jobs)[0]
	(*jobs)[0], *jobs = nil, (*jobs)[1:]

	if l.first() != nil {
		t.users = append(t.users, l)
	} else {
		delete(t.byUser, l.user)
	}

	e.queued = false
	return e
}

// hasWork reports whether e has a task to lease now.
func (s *Scheduler) hasWork(e *entry) bool { return e.runnable() && (e.ready > 0 || s.listingDue(e)) }

// HasWork reports whether any job has a task to lease now.
func (s *Scheduler) HasWork() bool {
	for len(s.queue.users) > 0 {
		if s.hasWork((*s.queue.users[0].first())[0]) {
			return true
		}
		s.queue.next() // Remove the idle job; offer queues it again when it has work.
	}
	return false
}

// listingDue reports whether job e is running low on tasks and may run its listing task, which
// scans for more files.
func (s *Scheduler) listingDue(e *entry) bool {
	return e.listing != nil && e.listing.state == ready && e.ready < readyTasks && len(e.tasks) < openTasks &&
		(s.open < allTasks || len(e.tasks) == 0)
}

// timers is a min-heap of the times at which task leases and retry backoffs end. Entries are never
// removed early. Instead, an entry is ignored if its time differs from its task's timer field.
type timers []timer

// timer is an entry in timers.
type timer struct {
	at time.Time
	t  *task
}

// Len implements heap.Interface.
func (t timers) Len() int { return len(t) }

// Less implements heap.Interface. Ties are broken by job and task ID, for determinism.
func (t timers) Less(i, j int) bool {
	a, b := t[i], t[j]
	switch {
	case !a.at.Equal(b.at):
		return a.at.Before(b.at)
	case a.t.Job != b.t.Job:
		return a.t.Job < b.t.Job
	}
	return a.t.Id < b.t.Id
}

// Swap implements heap.Interface.
func (t timers) Swap(i, j int) { t[i], t[j] = t[j], t[i] }

// Push implements heap.Interface.
func (t *timers) Push(x any) { *t = append(*t, x.(timer)) }

// Pop implements heap.Interface.
func (t *timers) Pop() any {
	old := *t
	x := old[len(old)-1]
	old[len(old)-1] = timer{}
	*t = old[:len(old)-1]
	return x
}

// setTimer schedules expire to examine t no later than t.until. If t already has an earlier timer,
// that timer is kept, so renewing a lease does not touch the heap.
func (s *Scheduler) setTimer(t *task) {
	if t.timer.IsZero() || t.until.Before(t.timer) {
		t.timer = t.until
		heap.Push(&s.timers, timer{t.until, t})
	}
}

// ExpireLeases handles the leases and backoffs that have ended.
func (s *Scheduler) ExpireLeases(now time.Time) {
	for len(s.timers) > 0 && !s.timers[0].at.After(now) {
		x := heap.Pop(&s.timers).(timer)
		t := x.t
		if !t.timer.Equal(x.at) {
			continue // stale entry
		}

		t.timer = time.Time{}
		switch {
		case t.state == ready || s.find(t.Job, t.Id) != t:
		case t.until.After(now):
			s.setTimer(t)
		case t.state == leased:
			s.retry(now, t, "executor "+t.executor+" stopped reporting", t.progress)
			s.markBoundary()
		default:
			s.makeReady(t)
		}
	}
}

// Next returns when the scheduler next has timed work, or zero if it has none. The result may be
// early, but is never late.
func (s *Scheduler) Next() time.Time {
	next := s.policiesDue()
	if len(s.timers) > 0 && (next.IsZero() || s.timers[0].at.Before(next)) {
		next = s.timers[0].at
	}
	return next
}
