package job

import (
	"fmt"
	"time"

	"github.com/forebay/forebay/system/proto"
)

const (
	// WatchInterval is how often Stalled should be called.
	WatchInterval = 2 * time.Second
	// StallTime is how long a job may make no progress for a known reason before Stalled reports
	// it.
	StallTime = 15 * time.Second

	// Without a known reason, a job gets silentTime, plus the time to transfer its running tasks at
	// slowBytesPerSecond. A file counts only at its end, so a large one shows no progress for long.
	silentTime         = time.Minute
	slowBytesPerSecond = 1 << 20

	// After manyAttempts failures, a task's next attempt is expected to fail too.
	manyAttempts = 3
)

// A watermark is the most progress that Stalled has seen of a job. The counts themselves fall back
// when an attempt fails.
type watermark struct {
	pass         proto.MigrationPass
	files, bytes int64
	listedTo     string
	since        time.Time // when the job last advanced, or had a good reason not to
}

// raise records the progress of j, and reports whether there was any.
func (w *watermark) raise(j *proto.Job) bool {
	before := *w
	if j.Pass != w.pass {
		*w = watermark{pass: j.Pass, since: w.since}
	}

	n := j.Counts
	w.files = max(w.files, n.Found+n.Done+n.Failed+n.Vanished+n.Removed)
	w.bytes = max(w.bytes, n.Bytes)
	w.listedTo = fmt.Sprint(j.Next.GetRoot(), j.Next.GetAfter(), j.Next.GetCursor())
	return *w != before
}

// Stalled describes up to limit jobs that make no progress, each with its reason. It compares the
// jobs with their state at the previous calls. A job does not count while it is paused, or waits
// for another job or for its turn. hasExecutor says whether any executor is running a task or
// asking for one.
func (s *Scheduler) Stalled(now time.Time, hasExecutor bool, limit int) (problems []string) {
	s.jobs.Descend(s.last, func(id uint64, e *entry) bool {
		if !e.runnable() {
			e.watched.since = time.Time{}
			return true
		}

		reason, timeout := s.stallReason(e, hasExecutor)
		if e.watched.raise(e.view()) || reason == "" || e.watched.since.IsZero() {
			e.watched.since = now
		}

		if idle := now.Sub(e.watched.since); reason != "" && idle >= timeout && len(problems) < limit {
			problems = append(problems, fmt.Sprintf("job %d (%s) has made no progress for %v: %s",
				id, e.job.Spec.Kind, idle.Round(time.Second), reason))
		}
		return true
	})
	return problems
}

// stallReason returns what would explain a lack of progress of e, and how long that lack must last
// to be a problem. The reason is empty if no progress is to be expected.
func (s *Scheduler) stallReason(e *entry, hasExecutor bool) (reason string, timeout time.Duration) {
	if !hasExecutor {
		return "no worker runs job tasks: start a worker with its executor, or 'forebay job-worker'", StallTime
	}

	var runningBytes int64
	var failing, hung bool
	inspect := func(t *task) {
		if t.state == leased {
			runningBytes += t.Bytes
		}
		awaitsRetry := t.Attempts > 0 && t.state == waiting
		failing = failing || awaitsRetry || t.Attempts >= manyAttempts
		hung = hung || (t.state != ready && s.hangs != nil && s.usesHungStore(t))
	}

	for _, t := range e.tasks {
		inspect(t)
	}

	if e.listing != nil {
		inspect(e.listing)
	}

	remedy := fmt.Sprintf("see 'forebay job stat %d', or cancel it", e.job.Id)
	spec := e.job.Spec
	switch {
	case hung:
		return "an under store that it needs does not respond: " + remedy, StallTime
	case failing:
		return fmt.Sprintf("its tasks fail and are retried (%s): %s", e.job.LastRetry, remedy), StallTime
	case e.running == 0 || e.job.Finishing || spec.MaxRate > 0 || spec.MaxRequests > 0:
		return "", 0
	}

	transferTime := time.Duration(runningBytes/slowBytesPerSecond) * time.Second
	return "its tasks are running, but wait for a worker or an under store: " + remedy, silentTime + transferTime
}
