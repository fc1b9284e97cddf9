package executor

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
)

// outcome is what became of one file without an error.
type outcome struct {
	bytes     int64 // moved
	unchanged bool  // it was as it should be
	later     bool  // it is on its way: the task waits for it in the end
}

// action does what a kind of job is for with one file; with directories too for kinds that move. It may be called again for the same
// file, after a failure or a failover.
type action func(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error)

// actions has every kind.
var actions = map[string]action{
	job.Load: ofContent(load), job.Replicate: ofContent(replicate), job.Free: ofContent(free), job.Balance: ofContent(balance),
	job.Persist: persist, job.Copy: copyOne, job.Move: moveOne, job.Repair: repair, job.Hold: hold, job.Evacuate: evacuate, job.Consistency: check,
}

// ofContent has an action done to a file's content, wherever a policy has moved that.
func ofContent(do action) action {
	return func(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
		s, err := t.c.Content(ctx, s)
		if err != nil {
			return outcome{}, err
		}
		return do(t, ctx, s)
	}
}

// hollow tells whether a file has no content to cache: it is empty, or was never completed.
func hollow(s *dfs.FileStatus) bool { return s.Length == 0 || !s.Completed }

// load makes as many copies as the job asks for, or the file itself if that is more: a load must not end with fewer than
// the repair would make a moment later.
func load(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if hollow(s) {
		return outcome{unchanged: true}, nil
	}
	return t.cache(ctx, s, max(t.job.Spec.Replicas, s.ReplicationMin, 1))
}

// replicate leaves alone what asks for no copies.
func replicate(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	copies := max(t.job.Spec.Replicas, s.ReplicationMin)
	if hollow(s) || copies < 1 {
		return outcome{unchanged: true}, nil
	}
	return t.cache(ctx, s, copies)
}

// countedFor is how long a number of workers is gone by: their list has thousands of them, and a task a thousand files.
const countedFor = time.Second

// stayingWorkers is how many workers live and are not about to leave.
func (t *try) stayingWorkers(ctx context.Context) (int32, error) {
	t.mu.Lock()
	staying, counted := t.staying, t.counted
	t.mu.Unlock()
	if !counted.IsZero() && t.h.Now().Sub(counted) < countedFor {
		return staying, nil
	}
	workers, err := t.c.Workers(ctx)
	if err != nil {
		return 0, err
	}
	staying = 0
	for _, w := range workers {
		if w.Live && !w.Leaving {
			staying++
		}
	}
	t.mu.Lock()
	t.staying, t.counted = staying, t.h.Now()
	t.mu.Unlock()
	return staying, nil
}

// repair makes as many copies as there are workers for: more are made when more have come.
func repair(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	live, err := t.stayingWorkers(ctx)
	if err != nil {
		return outcome{}, err
	}
	if hollow(s) || s.ReplicationMin < 1 || s.Persist != dfs.Persisted {
		return outcome{unchanged: true}, nil
	}
	return t.cache(ctx, s, max(min(s.ReplicationMin, live), 1))
}

// evacuate has as many copies as the file's writer asked for on workers that stay. Once the under store has the file it needs none.
func evacuate(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if hollow(s) || s.Persist == dfs.Persisted {
		return outcome{unchanged: true}, nil
	}
	copied, err := t.c.Spread(ctx, s, int(max(s.ReplicationDurable, 1)))
	return outcome{bytes: copied, unchanged: copied == 0}, err
}

// cache has workers fetch what is missing. The bytes do not pass through this process.
func (t *try) cache(ctx context.Context, s *dfs.FileStatus, copies int32) (outcome, error) {
	fetched, err := t.c.CachePaced(ctx, s, int(job.AtMost(copies, s.ReplicationMax)), t.budget.fetches())
	return outcome{bytes: fetched, unchanged: fetched == 0}, err
}

// free is asked for one file at a time, since the walk goes through directories. Whether a copy may go at all is the
// master's to say.
func free(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	n, err := t.c.Free(ctx, s.Path, false, t.job.Spec.Force)
	return outcome{unchanged: n == 0}, err
}

// persist puts a file on the master's queue. That its bytes are there is seen later, for all files of the task together.
func persist(t *try, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if s.Persist == dfs.Persisted || !s.Completed || s.Symlink() != "" || s.Special() != "" {
		return outcome{unchanged: true}, nil
	}
	if err := t.budget.take(ctx, s.Length, requestsFor(s.Length)+1); err != nil {
		return outcome{}, err
	}
	_, err := t.c.Persist(ctx, s.Path, false)
	return outcome{later: true}, err
}

// Waiting for files to be persisted: a pause between two looks, and how long one try waits.
const (
	persistLook = 500 * time.Millisecond
	persistWait = time.Minute
)

// awaitPersisted waits until the under store has what the task asked for. What takes longer than persistWait is asked for again
// by the next try, and failed by the last one.
// It begins when all files of the task were asked for, so that the wait is one for all of them. A task has about
// job.TaskFiles files, which bounds what one look asks.
func (t *try) awaitPersisted(ctx context.Context) error {
	until := t.h.Now().Add(persistWait)
	for waiting := t.pending; ; {
		late := !t.h.Now().Before(until)
		if waiting = t.stillWaiting(ctx, waiting, late); len(waiting) == 0 || late {
			return ctx.Err()
		}
		if err := t.h.Sleep(ctx, persistLook); err != nil {
			return err
		}
	}
}

// stillWaiting looks at each file once, and counts those that are settled; all of them when it is too late to wait.
// A status that cannot be had is waited on like a file that is not persisted yet, since a failover ends by itself. When ctx ends nothing is counted.
func (t *try) stillWaiting(ctx context.Context, files []*dfs.FileStatus, late bool) (waiting []*dfs.FileStatus) {
	now := make([]*dfs.FileStatus, len(files))
	errs := make([]error, len(files))
	g := host.NewGroup(t.h, t.files)
	for i, s := range files {
		if g.Go(ctx, "job-file", func() error { now[i], errs[i] = t.c.Stat(ctx, s.Path); return nil }) != nil {
			break // ctx has ended, which is looked at below
		}
	}
	_ = g.Wait(context.WithoutCancel(ctx)) // each ends with ctx
	if ctx.Err() != nil {
		return nil
	}
	for i, s := range files {
		switch {
		case dfs.IsKind(errs[i], dfs.NotFound): // removed meanwhile
			t.note(s, outcome{unchanged: true}, nil)
		case errs[i] == nil && now[i].Persist == dfs.Persisted:
			t.add(now[i].Length)
			t.note(s, outcome{}, nil)
		case !late:
			waiting = append(waiting, s)
		case errs[i] != nil:
			t.note(s, outcome{}, errs[i])
		default:
			t.note(s, outcome{}, dfs.Errorf(dfs.Unavailable, "persist", string(s.Path), "the under store does not have it after %v: 'forebay fs persist --status' says why", persistWait))
		}
	}
	return waiting
}
