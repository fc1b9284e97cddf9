package job

import (
	"cmp"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// DefaultHistory is how many jobs are remembered after their end, unless History says otherwise.
const DefaultHistory = 1000

// History says what is remembered of jobs that have ended. Those that ended first are forgotten first.
type History struct {
	Jobs      int           // at most; 0: DefaultHistory
	Retention time.Duration // after a job's end; 0: as long as there is room
}

// Keep sets the history from now on. onEnd hears of each job that ends, before that is logged. A job does not change any more then.
func (s *Scheduler) Keep(h History, onEnd func(*proto.Job)) {
	h.Jobs = cmp.Or(h.Jobs, DefaultHistory)
	s.history, s.onEnd = h, onEnd
}

// Age forgets the jobs whose retention is over.
func (s *Scheduler) Age(now time.Time) {
	for s.history.Retention > 0 && len(s.ended) > 0 {
		if e, ok := s.jobs.Get(s.ended[0]); ok && now.Sub(time.Unix(0, e.job.Finished)) < s.history.Retention {
			return
		}
		s.forget(s.ended[0])
		s.ended = s.ended[1:]
	}
}

// forget removes a job that has ended.
// Its record is all that is left of it, since end has dropped its tasks. A nonce that comes again after this makes a new
// job.
func (s *Scheduler) forget(id uint64) {
	e, ok := s.jobs.Get(id)
	if !ok {
		return
	}
	s.jobs.Delete(id)
	delete(s.nonces, e.job.Nonce)
	s.changes = append(s.changes, Change{Key: jobKey(id)})
	s.whole() // thousands may go at once
}
