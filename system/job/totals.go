package job

import (
	"sync/atomic"

	"github.com/forebay/forebay/system/proto"
)

// Totals is what jobs have come to, for metrics. It only grows, may be read at any time, and may outlive a scheduler: what a restored
// job had done was counted by the leader before.
type Totals struct {
	Done, Failed, Canceled atomic.Int64 // jobs that have ended so
	Retries                atomic.Int64 // of tasks
	Files, Bytes           atomic.Int64 // done, and moved; without those of dry runs
}

// CountIn has the scheduler add to t from now on.
func (s *Scheduler) CountIn(t *Totals) { s.totals = t }

// tally is the part of a job's counts that Totals has.
type tally struct{ retries, files, bytes int64 }

// tallyOf leaves out the files and bytes of a dry run, which counts what it would have done.
func tallyOf(j *proto.Job) tally {
	if j.Spec.GetDryRun() {
		return tally{retries: j.Counts.GetRetries()}
	}
	return tally{j.Counts.GetRetries(), j.Counts.GetDone(), j.Counts.GetBytes()}
}

// progressed adds what a job has done since its record was last put.
func (t *Totals) progressed(e *entry) {
	now := tallyOf(e.job)
	t.Retries.Add(now.retries - e.counted.retries)
	t.Files.Add(now.files - e.counted.files)
	t.Bytes.Add(now.bytes - e.counted.bytes)
	e.counted = now
}

// ended counts a job's end.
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
