package persister

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Only a file's current version is committed, so repeated changes share an upload. But a log that
// changes every second would never get one. So its writers wait for an upload now and then.
const (
	overdueAfter   = 30 * time.Second
	maxOverdueWait = 5 * time.Second
	overduePoll    = 50 * time.Millisecond
)

// IsOverdue reports whether the next change of a file should first call AwaitOverdue.
func (p *Persister) IsOverdue(id dfs.InodeID) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.attempts[id]
	return state != nil && state.failures == 0 && p.Host.Now().Sub(state.behindSince) > overdueAfter
}

// Succeed makes the file next as overdue as the file that it is about to replace.
func (p *Persister) Succeed(replaced, next dfs.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()

	earlier := p.attempts[replaced]
	if earlier == nil {
		return
	}
	if p.attempts[next] == nil { // Schedule fills it in.
		p.attempts[next] = &attempt{round: p.round, firstSeen: p.Host.Now()}
	}
	p.attempts[next].behindSince = earlier.behindSince
}

// AwaitOverdue waits a few seconds at most for an overdue file to be persisted, or for that to
// fail. It returns an error only if ctx ends.
func (p *Persister) AwaitOverdue(ctx context.Context, id dfs.InodeID) error {
	for waited := time.Duration(0); waited < maxOverdueWait && p.IsOverdue(id); waited += overduePoll {
		if err := p.Host.Sleep(ctx, overduePoll); err != nil {
			return err
		}
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if state := p.attempts[id]; state != nil {
		state.behindSince = p.Host.Now()
	}
	return nil
}
