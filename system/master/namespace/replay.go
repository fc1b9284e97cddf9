package namespace

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
)

var (
	probeReplayed        = host.NewProbe("a retried mutation gets its recorded result")
	probeReplayedPending = host.NewProbe("a mutation is retried before its entry is applied")
)

// replay returns the proposal of a mutation that was evaluated before. It returns nil and no error
// if the mutation is new and its session may run it. Recorded results are returned even if the
// session is at its limit. The caller holds e.mu.
func (e *Evaluator) replay(r Request) (*Proposal, error) {
	if r.Sequence == 0 && r.Session == 0 {
		return nil, nil
	}
	if p, ok := e.pending[pendingKey{r.Session, r.Sequence}]; ok {
		probeReplayedPending.Reached(e.h)
		return &Proposal{batch: p.batch, result: p.result, Replayed: true, e: e}, nil
	}
	e.m.mu.RLock()
	defer e.m.mu.RUnlock()
	s := e.m.sessions.byID[r.Session]
	if s == nil || e.closing(r.Session) {
		return nil, dfs.Errorf(dfs.SessionExpired, "check session", "",
			"session %d has expired or was never opened: open a new one", r.Session)
	}
	if r.Sequence == 0 {
		return nil, nil
	}
	if a, ok := s.results[r.Sequence]; ok {
		probeReplayed.Reached(e.h)
		return &Proposal{result: a, Replayed: true, e: e}, nil
	}
	if r.Sequence < s.ackedBelow {
		return nil, dfs.Errorf(dfs.InvalidArgument, "check session", "",
			"sequence %d was acknowledged already (everything below %d)", r.Sequence, s.ackedBelow)
	}
	return nil, s.checkCapacity(r.AckedBelow)
}

// closing reports whether the end of a session is proposed but not yet applied.
func (e *Evaluator) closing(id dfs.SessionID) bool {
	p, pending := e.view.records[recordKey{inodestore.TableSession, string(idKey(uint64(id)))}]
	return pending && p.value == nil
}

// checkCapacity returns ResourceExhausted if the session has too many unacknowledged results. It
// takes the request's own ackedBelow into account, or a full session could never recover.
func (s *session) checkCapacity(ackedBelow uint64) error {
	if len(s.results) < maxResultsPerSession {
		return nil
	}
	waiting := 0
	for sequence := range s.results {
		if sequence >= ackedBelow {
			waiting++
		}
	}
	if waiting < maxResultsPerSession {
		return nil
	}
	return dfs.Errorf(dfs.ResourceExhausted, "check session", "",
		"the session has %d unacknowledged results: send acked_below", waiting)
}

// Replay returns the proposal of a mutation that was evaluated before, or nil if it is new. The
// proposal may still be pending. Callers use it before they contact an under store.
func (e *Evaluator) Replay(r Request) (*Proposal, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.failed != nil {
		return nil, e.failed
	}
	return e.replay(r)
}
