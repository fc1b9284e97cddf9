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

// follow makes a the attempt for the version that replaces that of earlier. If that has wasted an
// upload, the file must from now on outlive it clearly before another begins.
func (a *attempt) follow(earlier *attempt, now time.Time) {
	a.behindSince, a.settle = earlier.behindSince, max(a.settle, earlier.settle)
	if earlier.worker != "" {
		a.settle = min(max(2*now.Sub(earlier.firstSeen), largeFileDelay), overdueAfter)
	}
}

// mayChangeSoon reports whether an upload in parts would probably be aborted. A smaller file costs no
// request before its commit.
func (a *attempt) mayChangeSoon(now time.Time) bool {
	unsettled := now.Sub(a.behindSince) < largeFileDelay || now.Sub(a.firstSeen) < a.settle
	return a.length >= largeFileBytes && unsettled && !a.awaited
}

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
	p.attempts[next].follow(earlier, p.Host.Now())
}

// AwaitOverdue waits a few seconds at most for an overdue file to be persisted, or for that to
// fail. It returns an error only if ctx ends.
func (p *Persister) AwaitOverdue(ctx context.Context, id dfs.InodeID) error {
	for waited := time.Duration(0); waited < maxOverdueWait && p.IsOverdue(id); waited += overduePoll {
		p.update(id, func(a *attempt) { a.awaited = true })
		if err := p.Host.Sleep(ctx, overduePoll); err != nil {
			return err
		}
	}

	p.update(id, func(a *attempt) { a.behindSince, a.awaited = p.Host.Now(), false })
	return nil
}

// update calls change with the attempt of a file, if it has one.
func (p *Persister) update(id dfs.InodeID, change func(*attempt)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if state := p.attempts[id]; state != nil {
		change(state)
	}
}
