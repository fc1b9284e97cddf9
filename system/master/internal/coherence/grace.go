package coherence

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/leadership"
)

// gracePeriod tracks the sessions that may still hold cache leases from an earlier leader. A new
// leader sends no replies until they have all reconnected with empty caches, or StreamLease has
// passed.
type gracePeriod struct {
	over host.Event

	mu      sync.Mutex
	missing map[dfs.SessionID]bool
}

// startGracePeriod starts a new leader's wait for the sessions that the journal records as caching
// metadata. When the wait ends, it clears that record for the sessions that did not reconnect, so
// that they do not delay later failovers.
func startGracePeriod(epoch *leadership.Epoch, table *cachelease.Table) (*gracePeriod, error) {
	ids, err := epoch.State.CachingSessions()
	if err != nil {
		return nil, err
	}

	f := &gracePeriod{over: epoch.Host.NewEvent(), missing: map[dfs.SessionID]bool{}}
	for _, id := range ids {
		f.missing[id] = true
	}

	if len(ids) == 0 {
		f.over.Set()
		return f, nil
	}

	epoch.Go("await-watches", func() {
		if epoch.Host.Sleep(epoch.Ctx, StreamLease) != nil {
			return
		}

		f.over.Set()
		for _, id := range ids {
			f.mu.Lock()
			missing := f.missing[id]
			f.mu.Unlock()
			if missing && epoch.Evaluator.MarkCaching(epoch.Ctx, id, func() bool {
				return table.HasStream(id)
			}) != nil {
				return
			}
		}
	})
	return f, nil
}

// returned records that a session has reconnected.
func (f *gracePeriod) returned(id dfs.SessionID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.missing, id)
	if len(f.missing) == 0 {
		f.over.Set()
	}
}

// InGracePeriod reports whether clients may still hold cache leases from an earlier leader.
func (s *Service) InGracePeriod() bool { return !s.grace.over.IsSet() }

// AwaitGracePeriod blocks until the grace period is over or ctx ends.
func (s *Service) AwaitGracePeriod(ctx context.Context) error { return s.grace.over.Wait(ctx) }
