package job

import (
	"cmp"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// DefaultHistory is the default number of finished jobs that are kept.
const DefaultHistory = 1000

// History bounds the finished jobs that are kept. The oldest are forgotten first.
type History struct {
	Jobs      int           // maximum number; 0 means DefaultHistory
	Retention time.Duration // maximum age; 0 means no limit
}

// SetHistory sets how many finished jobs are kept, and for how long. onEnd is called with the final
// state of each job, before that state is journaled.
func (s *Scheduler) SetHistory(h History, onEnd func(*proto.Job)) {
	h.Jobs = cmp.Or(h.Jobs, DefaultHistory)
	s.history, s.onEnd = h, onEnd
}

// ExpireHistory forgets the jobs whose retention has passed.
func (s *Scheduler) ExpireHistory(now time.Time) {
	for s.history.Retention > 0 && len(s.ended) > 0 {
		if e, ok := s.jobs.Get(s.ended[0]); ok && now.Sub(time.Unix(0, e.job.Finished)) < s.history.Retention {
			return
		}
		s.forget(s.ended[0])
		s.ended = s.ended[1:]
	}
}

// forget deletes a finished job from the history. A later submission with the same nonce
// (idempotency key) creates a new job.
func (s *Scheduler) forget(id uint64) {
	e, ok := s.jobs.Get(id)
	if !ok {
		return
	}
	s.jobs.Delete(id)
	delete(s.nonces, e.job.Nonce)
	s.changes = append(s.changes, Change{Key: jobKey(id)})
	// Allow the journal batch to be split here, because thousands of jobs may be deleted at once.
	s.markBoundary()
}
