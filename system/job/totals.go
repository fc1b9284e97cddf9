package job

import (
	"sync/atomic"

	"github.com/forebay/forebay/system/proto"
)

// Totals holds the counters that are exported as metrics. They can be read concurrently, and
// exclude the work that a restored job did under an earlier leader.
type Totals struct {
	Done, Failed, Canceled atomic.Int64 // finished jobs by state
	Retries                atomic.Int64 // task retries
	Files, Bytes           atomic.Int64 // excluding dry runs
}

// SetTotals makes the scheduler add to t from now on.
func (s *Scheduler) SetTotals(t *Totals) { s.totals = t }

// tally is the part of a job's counts that contributes to Totals.
type tally struct{ retries, files, bytes int64 }

// tallyOf returns j's tally. A dry run contributes only retries.
func tallyOf(j *proto.Job) tally {
	if j.Spec.GetDryRun() {
		return tally{retries: j.Counts.GetRetries()}
	}
	return tally{j.Counts.GetRetries(), j.Counts.GetDone(), j.Counts.GetBytes()}
}

// progressed adds the job's progress since the last call.
func (t *Totals) progressed(e *entry) {
	now := tallyOf(e.job)
	t.Retries.Add(now.retries - e.counted.retries)
	t.Files.Add(now.files - e.counted.files)
	t.Bytes.Add(now.bytes - e.counted.bytes)
	e.counted = now
}

// ended counts a finished job.
func (t *Totals) ended(state proto.JobState) {
	switch state {
	case proto.JobState_JOB_DONE:
		t.Done.Add(1)
	case proto.JobState_JOB_FAILED:
		t.Failed.Add(1)
	case proto.JobState_JOB_CANCELED:
		t.Canceled.Add(1)
	}
}
