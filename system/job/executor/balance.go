package executor

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
)

// The polling interval and the number of polls of awaitBalanced.
const (
	balancePoll  = 2 * time.Second
	balancePolls = 15
)

// balance loads each block of a persisted file on its preferred workers, which are the ones that
// readers try first. The master drops the block's other replicas once it learns of the new ones.
// awaitBalanced waits until they are dropped.
func balance(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if hasNoData(s) || s.Persist != dfs.Persisted {
		return outcome{unchanged: true}, nil
	}
	fetched, settled, err := jobclient.For(t.c).Balance(ctx, s, t.job.Spec.Replicas, t.limiter.fetches())
	return outcome{bytes: fetched, unchanged: settled, later: !settled}, err
}

// awaitBalanced repeats balance until the old replicas of each pending file are gone. Repeating is
// necessary because a drop command can be lost in a failover. Files that remain fail this attempt.
func (t *attempt) awaitBalanced(ctx context.Context) error {
	waiting := t.pending
	for look := 0; look < balancePolls && len(waiting) > 0; look++ {
		if err := t.h.Sleep(ctx, balancePoll); err != nil {
			return err
		}

		var still []*dfs.FileStatus
		for _, s := range waiting {
			var done outcome
			now, err := t.c.Stat(ctx, string(s.Path)) // The file may have been overwritten.
			if err == nil {
				done, err = balance(t, ctx, now)
			}

			t.addBytes(done.bytes)
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case dfs.IsKind(err, dfs.NotFound):
				t.record(s, outcome{vanished: true}, nil)
			case err == nil && done.later:
				still = append(still, s)
			default:
				t.record(s, outcome{}, err)
			}
		}
		waiting = still
	}

	for _, s := range waiting {
		t.record(s, outcome{}, dfs.Errorf(dfs.Unavailable, "balance", string(s.Path),
			"old replicas remain: check with 'forebay worker ls' for full or lost workers, and whether a FUSE mount "+
				"has the file open"))
	}
	return nil
}
