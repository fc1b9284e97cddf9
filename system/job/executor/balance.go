package executor

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// Waiting for old copies to go: a pause between two looks, in which workers tell what they got and dropped, and the looks of one try.
const (
	balanceLook  = 2 * time.Second
	balanceLooks = 15
)

// balance has a file's cached blocks fetched by the workers whose they are. The old copies go when the master has heard of the new ones,
// which is waited for later, for all files of the task together. What only workers have stays where it is.
func balance(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if hollow(s) || s.Persist != dfs.Persisted {
		return outcome{unchanged: true}, nil
	}
	fetched, settled, err := t.c.Balance(ctx, s, t.job.Spec.Replicas, t.budget.fetches())
	return outcome{bytes: fetched, unchanged: settled, later: !settled}, err
}

// awaitBalanced balances the task's files again until each has settled: a command to drop may be lost with its leader, and workers may
// have come or gone. What has not settled in the end is left to the task's next try.
// It holds the task's lease all the while, for half a minute of pauses at most, so that a job which is done has no old copy left.
func (t *try) awaitBalanced(ctx context.Context) error {
	waiting := t.pending
	for look := 0; look < balanceLooks && len(waiting) > 0; look++ {
		if err := t.h.Sleep(ctx, balanceLook); err != nil {
			return err
		}
		var still []*dfs.FileStatus
		for _, s := range waiting {
			var done outcome
			now, err := t.c.Stat(ctx, s.Path) // it may have another content by now
			if err == nil {
				done, err = balance(t, ctx, now)
			}
			t.add(done.bytes)
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case dfs.IsKind(err, dfs.NotFound): // removed meanwhile
				t.note(s, outcome{unchanged: true}, nil)
			case err == nil && done.later:
				still = append(still, s)
			default:
				t.note(s, outcome{}, err)
			}
		}
		waiting = still
	}
	for _, s := range waiting {
		t.note(s, outcome{}, dfs.Errorf(dfs.Unavailable, "balance", string(s.Path),
			"old copies are still there: see with 'forebay worker ls' whether workers are full, away, or of a former version, and whether a mount has the file open"))
	}
	return nil
}
