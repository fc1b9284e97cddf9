package executor

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Bounds of one try.
const (
	fileTries  = 3 // before the task reports a file as failed; the task is tried again later
	checkTries = 8 // of a check, of which another try of the task finds nothing done
	filePause  = 100 * time.Millisecond
	// maxTryProblems bounds the problems that one try reports, because each goes into the job's
	// record.
	maxTryProblems = 100
)

// try is one try of a task. Its files are done by several goroutines; mu guards what they report.
// The fields above mu are set before it begins and do not change. Those below it are final when run returns: the
// goroutines of all files have ended by then, also after an error.
type try struct {
	h        host.Host
	c        *client.Client // the owner's
	job      *proto.Job
	task     *proto.JobTask
	policies []*proto.Policy
	files    int
	leaseNs  int64
	executor string
	budget   *budget // nil: the job has none

	mu       sync.Mutex
	counts   proto.JobCounts
	retry    bool
	problems []string
	planned  []string // by a dry run
	full     error    // the target has no room: the rest would only find the same
	wrong    int64    // files that a check has visited, and whose directory has shown that they differ
	staying  int32    // workers, when they were counted last
	counted  time.Time
	pending  []*dfs.FileStatus // persist: asked for, and not seen in the under store yet; balance: old copies are still there
}

// report is the frame of every report.
func (t *try) report() *proto.ReportTaskRequest {
	return &proto.ReportTaskRequest{Executor: t.executor, Job: t.task.Job, Task: t.task.Id}
}

// progress is a report that the task goes on.
// Failures are not in it: another try may still do those files.
func (t *try) progress() *proto.ReportTaskRequest {
	r := t.report()
	t.mu.Lock()
	defer t.mu.Unlock()
	r.Share = t.budget.shared()
	r.Counts = &proto.JobCounts{Done: t.counts.Done, Unchanged: t.counts.Unchanged, Bytes: t.counts.Bytes, Removed: t.counts.Removed}
	return r
}

// run does the task and tells how it ended.
// It always answers, also when ctx has ended: the caller knows whether anybody is to hear it.
func (t *try) run(ctx context.Context) *proto.ReportTaskRequest {
	r := t.report()
	r.Done = true
	var err error
	switch t.task.Action {
	case proto.JobAction_JOB_LIST:
		err = t.list(ctx, r)
	case proto.JobAction_JOB_WORK:
		err = t.work(ctx)
	case proto.JobAction_JOB_FINISH:
		err = t.removeEmpty(ctx, dfs.Path(t.job.Roots[0].Path))
	case proto.JobAction_JOB_PRUNE:
		err = t.prune(ctx)
	default:
		err = dfs.Errorf(dfs.UnsupportedFeature, "work on task", "", "this worker does not know action %d: upgrade it", t.task.Action)
	}
	if err != nil {
		r.Error = rpc.ErrorToProto(err)
		t.retry = t.retry || !lasting(err)
	}
	t.counts.Done = max(t.counts.Done-t.wrong, 0)
	r.Counts, r.Problems, r.Planned, r.Retry = &t.counts, t.problems, t.planned, t.retry
	return r
}

// work does what the job is for with every file of the task's range.
// An error is one of the walk, or of the task as a whole. What went wrong with a file is in the counts and problems, and
// keeps no other file from being done; only a full target does.
func (t *try) work(ctx context.Context) error {
	do, ok := actions[t.job.Spec.Kind]
	if !ok {
		return dfs.Errorf(dfs.UnsupportedFeature, "work on task", "", "this worker does not know %s jobs: upgrade it", t.job.Spec.Kind)
	}
	kind, err := job.KindOf(t.job.Spec.Kind)
	if err != nil {
		return err
	}
	g := host.NewGroup(t.h, t.atOnce())
	err = t.each(ctx, func(s *dfs.FileStatus) error {
		if s.IsDir() && !kind.Directories {
			return nil
		}
		if err := t.isFull(); err != nil {
			return err
		}
		return g.Go(ctx, "job-file", func() error { t.one(ctx, do, s); return nil })
	})
	_ = g.Wait(context.WithoutCancel(ctx)) // each ends with ctx, and reports by itself
	if ctx.Err() != nil {                  // files that were given up are in no count: without an error the task would pass for done
		return ctx.Err()
	}
	if full := t.isFull(); full != nil {
		return full
	}
	if errors.Is(err, errEnough) {
		err = nil
	}
	if err == nil && len(t.pending) > 0 {
		await := t.awaitPersisted
		if kind.Name == job.Balance {
			await = t.awaitBalanced
		}
		err = await(ctx)
	}
	if dfs.IsKind(err, dfs.NotFound) { // the root went away since it was listed, and all of its files with it
		return nil
	}
	return err
}

// A load of small files has smallFactor times as many under way. They take no memory here, the client packs those for one worker into one call, and
// each worker bounds what it asks of the under store.
const (
	smallBytes  = 256 << 10 // on average
	smallFactor = 8
)

// atOnce is how many of the task's files are worked on at a time.
func (t *try) atOnce() int {
	if t.job.Spec.Kind == job.Load && t.task.Bytes < t.task.Files*smallBytes {
		return t.files * smallFactor
	}
	return t.files
}

// look is how files are looked at, the first time and again.
func (t *try) look() []client.Option {
	if t.job.Spec.Kind == job.Consistency {
		return asKnown // else a second look would find the namespace mended
	}
	if slices.ContainsFunc(t.policies, job.AsksForAccess) {
		return []client.Option{client.WithAccess()}
	}
	return nil
}

// each visits the task's files: those that it names, or those of its range.
// A range is gone through as it is now, and not as it was listed: what was removed is missing, and what is new is
// visited too.
func (t *try) each(ctx context.Context, visit func(*dfs.FileStatus) error) error {
	if len(t.task.Paths) == 0 {
		w := &walk{ctx: ctx, c: t.c, root: t.job.Roots[t.task.Range.Root], last: dfs.Path(t.task.Range.Last), visit: visit, opts: t.look()}
		if k := t.job.Spec.Kind; k == job.Load || k == job.Replicate { // what no worker has need not be looked for file by file
			w.opts = []client.Option{client.WithLocations()}
		}
		return w.run(dfs.Path(t.task.Range.After))
	}
	for _, p := range t.task.Paths {
		s, err := t.c.Stat(ctx, dfs.Path(p), t.look()...)
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			continue // it was removed or moved meanwhile
		}
		if err == nil {
			err = visit(s)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// one does a file, trying again a few times: a store that fails one request in five should not cost a task.
// The pauses are short: a longer outage is for the scheduler to wait out, which holds no place here meanwhile.
func (t *try) one(ctx context.Context, do action, s *dfs.FileStatus) {
	var done outcome
	var err error
	tries, look := fileTries, t.look()
	if t.job.Spec.Kind == job.Consistency {
		tries = checkTries
	}
	for n := 1; ; n++ {
		done, err = do(t, ctx, s)
		t.add(done.bytes)
		if err == nil || lasting(err) || n == tries || t.h.Sleep(ctx, filePause<<n) != nil {
			break
		}
		now, gone := t.c.Stat(ctx, s.Path, look...) // it may be another content by now
		if gone == nil {
			s = now
		} else if err = gone; lasting(err) {
			break
		}
	}
	if ctx.Err() != nil {
		return // the task is given up, and nobody is told of it
	}
	if dfs.IsKind(err, dfs.NotFound) {
		if _, gone := t.c.Stat(ctx, s.Path, look...); dfs.IsKind(gone, dfs.NotFound) { // removed meanwhile: nothing is left to do
			done, err = outcome{unchanged: true}, nil
		}
	}
	t.note(s, done, err)
}

// isFull tells whether some file found the target without room.
func (t *try) isFull() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.full
}

// plan keeps what a dry run would do.
func (t *try) plan(what string, p dfs.Path) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.planned) < job.MaxPlanned {
		t.planned = append(t.planned, what+" "+string(p))
	}
}

// add counts bytes as they come, so that a job that fails shows what it has cost.
func (t *try) add(bytes int64) {
	t.mu.Lock()
	t.counts.Bytes += bytes
	t.mu.Unlock()
}

// warn keeps what went wrong without making a file fail.
func (t *try) warn(text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.problems) < maxTryProblems {
		t.problems = append(t.problems, text)
	}
}

// note counts one file. Directories count only when they fail: people ask for files.
func (t *try) note(s *dfs.FileStatus, done outcome, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case err != nil:
		t.counts.Failed++
		t.retry = t.retry || !lasting(err)
		if dfs.IsKind(err, dfs.NoSpace) {
			t.full = err
		}
		if len(t.problems) < maxTryProblems {
			t.problems = append(t.problems, dfs.Wrap(err, t.job.Spec.Kind, string(s.Path)).Error())
		}
	case done.later:
		t.pending = append(t.pending, s)
	case !s.IsDir():
		t.counts.Done++
		if done.unchanged {
			t.counts.Unchanged++
		}
	}
}
