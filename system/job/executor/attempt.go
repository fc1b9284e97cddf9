package executor

import (
	"cmp"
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
	"github.com/forebay/forebay/system/ufs"
)

// Limits of one attempt.
const (
	fileTries = 3 // tries per file before it is reported as failed
	// checkTries replaces fileTries in a check job. It is higher because, once the tries are used
	// up, the whole task is retried and repeats all of its comparisons.
	checkTries = 8
	filePause  = 100 * time.Millisecond
	// maxAttemptProblems bounds the problems that one attempt reports, because each goes into the
	// job's record.
	maxAttemptProblems = 100
)

// attempt is one execution of a task. The fields above mu are immutable. mu guards the results,
// which several goroutines update.
type attempt struct {
	h         host.Host
	c         *client.Client // acts as the job's owner
	superuser *client.Client
	job       *proto.Job
	task      *proto.JobTask
	policies  []*proto.Policy
	files     int
	leaseNs   int64
	executor  string
	limiter   *limiter // nil if the job has no rate limit
	policyRun *attempt // the attempt for which this one moves files, or nil; see moverTo
	writers   *writerFinder

	mu        sync.Mutex
	counts    proto.JobCounts
	retry     bool
	failure   dfs.Kind // of the first file that failed
	problems  []string
	planned   []string // actions of a dry run
	full      error    // the error, once the job's destination has run out of space
	wrong     int64    // files that a check counted as done, but found to differ
	inService int32    // cached result of inServiceWorkers
	counted   time.Time
	pending   []*dfs.FileStatus // files that await persistence

	counterparts map[dfs.Path]*sharedCounterpart // by source directory
	movers       map[string]*attempt             // by the target of a policy

	queuedDirs map[dfs.Path]ufs.Rank // see queueAnnouncedFiles; only the task's walk uses it
}

// report returns a report with only the identifying fields set.
func (t *attempt) report() *proto.ReportTaskRequest {
	return &proto.ReportTaskRequest{Executor: t.executor, Job: t.task.Job, Task: t.task.Id, Pass: t.job.GetPass()}
}

// progress returns a progress report, which also renews the task's lease. The report omits failed
// files, because a retry may still succeed.
func (t *attempt) progress() *proto.ReportTaskRequest {
	r := t.report()
	t.mu.Lock()
	defer t.mu.Unlock()
	r.Quota = t.limiter.currentQuota()
	r.Counts = &proto.JobCounts{
		Done: t.counts.Done, Unchanged: t.counts.Unchanged, Bytes: t.counts.Bytes, Removed: t.counts.Removed,
	}
	return r
}

// run performs the task and returns the final report, even if ctx has ended.
func (t *attempt) run(ctx context.Context) *proto.ReportTaskRequest {
	r := t.report()
	r.Done = true
	var err error
	switch t.task.Action {
	case proto.JobAction_JOB_LIST:
		err = t.list(ctx, r)
	case proto.JobAction_JOB_WORK:
		err = t.work(ctx)
	case proto.JobAction_JOB_FINISH:
		err = t.finish(ctx)
	case proto.JobAction_JOB_PRUNE:
		err = t.prune(ctx)
	default:
		err = dfs.Errorf(dfs.UnsupportedFeature, "work on task", "",
			"this worker does not support action %d: upgrade it", t.task.Action)
	}

	if err != nil {
		r.Error = rpc.ErrorToProto(err)
		t.retry = t.retry || !isPermanent(err)
	}

	t.counts.Done = max(t.counts.Done-t.wrong, 0)
	r.Counts = &t.counts
	r.Problems = t.problems
	r.Planned = t.planned
	r.Retry = t.retry
	r.ErrorKind = uint32(t.failure)
	return r
}

// finish takes the step that follows the job's last file.
func (t *attempt) finish(ctx context.Context) error {
	switch t.job.Spec.Kind {
	case job.Migrate:
		return t.finishPass(ctx)
	case job.Load:
		return t.checkStillCached(ctx)
	case job.Remove:
		return t.removeDirectories(ctx, dfs.Path(t.job.Roots[0].Path))
	}
	return t.removeEmpty(ctx, dfs.Path(t.job.Roots[0].Path))
}

// work applies the job's action to every file of the task. It returns only errors that concern the
// whole task. A failed file is counted and does not stop the others, unless the job's destination
// is out of space.
func (t *attempt) work(ctx context.Context) error {
	do, ok := actions[t.job.Spec.Kind]
	if !ok {
		return dfs.Errorf(dfs.UnsupportedFeature, "work on task", "",
			"this worker does not support %s jobs: upgrade it", t.job.Spec.Kind)
	}

	kind, err := job.KindOf(t.job.Spec.Kind)
	if err != nil {
		return err
	}

	g := host.NewGroup(t.h, t.concurrency())
	process := func(s *dfs.FileStatus) error {
		return g.Go(ctx, "job-file", func() error { t.processFile(ctx, do, s); return nil })
	}

	removals := &removalBatch{t: t, retry: process}
	err = t.each(ctx, func(s *dfs.FileStatus) error {
		if s.IsDir() && !kind.Directories {
			return nil
		}
		if t.job.Spec.Kind == job.Remove && t.limiter == nil {
			return removals.add(ctx, s)
		}
		if err := t.fullError(); err != nil {
			return err
		}
		if err := t.queueAnnouncedFiles(ctx, s); err != nil {
			return err
		}
		return process(s)
	})

	err = cmp.Or(removals.flush(ctx), err)
	_ = g.Wait(context.WithoutCancel(ctx)) // The goroutines observe ctx and record their own results.
	if ctx.Err() != nil {
		// Files that were interrupted are not counted as failed. Return an error, or the task would
		// appear to have succeeded.
		return ctx.Err()
	}

	if full := t.fullError(); full != nil {
		return full
	}
	if errors.Is(err, errEnough) {
		err = nil
	}

	if err == nil && len(t.pending) > 0 {
		err = t.awaitPersisted(ctx)
	}

	if dfs.IsKind(err, dfs.NotFound) { // The job's root directory was removed after the task was created.
		return nil
	}
	return err
}

// A job processes smallFactor times as many files concurrently if it transfers no data, or loads
// small files. The extra concurrency is safe because the client batches its requests, and masters
// and workers limit their own requests to the under store.
const (
	smallBytes  = 256 << 10 // files count as small if their average size is below this
	smallFactor = 8
)

// concurrency returns the number of files to process at a time.
func (t *attempt) concurrency() int {
	small := t.task.Bytes < t.task.Files*smallBytes
	if kind := t.job.Spec.Kind; kind == job.Free || (kind == job.Load && small) {
		return t.files * smallFactor
	}
	return t.files
}

// statOptions returns the options for reading the status of the task's files.
func (t *attempt) statOptions() []client.StatOption {
	if t.job.Pass == passCache {
		return []client.StatOption{noSync(), client.WithLocations()}
	}
	if kind := t.job.Spec.Kind; kind == job.Consistency || kind == job.Remove || needsOnlyKnownFiles(kind) {
		return []client.StatOption{noSync()} // See syncsWhileListing.
	}

	// The job's listing has synced the task's directories.
	if slices.ContainsFunc(t.policies, job.NeedsAccessTime) {
		return []client.StatOption{client.AsBulkWork(), client.WithAccess()}
	}
	return []client.StatOption{client.AsBulkWork()}
}

// each calls visit for the files that the task names or, if it names none, for the entries that are
// currently in its range of paths.
func (t *attempt) each(ctx context.Context, visit func(*dfs.FileStatus) error) error {
	if len(t.task.Paths) == 0 {
		root := t.job.Roots[t.task.Range.Root]
		w := &walk{
			ctx: ctx, c: t.c, root: root, last: dfs.Path(t.task.Range.Last), opts: t.statOptions(),
			skip: t.skipper(ctx, root),
		}
		w.visit = func(s *dfs.FileStatus) error {
			if !t.selects(root, s) {
				return nil
			}
			return visit(s)
		}

		if k := t.job.Spec.Kind; k == job.Load || k == job.Replicate {
			// Fetch block locations with the listing, so that workers need not be queried about
			// files that are not cached.
			w.opts = []client.StatOption{client.AsBulkWork(), client.WithLocations()}
		}
		return w.run(dfs.Path(t.task.Range.After))
	}

	for _, p := range t.task.Paths {
		s, err := t.c.Stat(ctx, p, t.statOptions()...)
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			continue // removed or moved concurrently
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

// processFile applies the action to one file, with a few quick retries. Longer outages are left to
// the scheduler's backoff.
func (t *attempt) processFile(ctx context.Context, do action, s *dfs.FileStatus) {
	var done outcome
	var err error
	var transferred int64
	tries := fileTries
	look := t.statOptions()
	if t.job.Spec.Kind == job.Consistency {
		tries = checkTries
	}

	for n := 1; ; n++ {
		done, err = do(t, ctx, s)
		t.addBytes(done.bytes)
		transferred += done.bytes
		err = t.stopIfThrashing(s, transferred, err)
		if err == nil || isPermanent(err) || n == tries || t.h.Sleep(ctx, filePause<<n) != nil {
			break
		}

		now, gone := t.c.Stat(ctx, string(s.Path), look...) // The file may have been overwritten.
		if gone == nil {
			s = now
		} else if err = gone; isPermanent(err) {
			break
		}
	}

	if ctx.Err() != nil {
		return // The task was abandoned.
	}

	if dfs.IsKind(err, dfs.NotFound) {
		if _, gone := t.c.Stat(ctx, string(s.Path), look...); dfs.IsKind(gone, dfs.NotFound) {
			done, err = outcome{vanished: true}, nil
		}
	}
	t.record(s, done, err)
}

// fullError returns the NoSpace or QuotaExceeded error that a file has hit, if any.
func (t *attempt) fullError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.full
}

// plan records an action of a dry run.
func (t *attempt) plan(what string, p dfs.Path) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.planned) < job.MaxPlanned {
		t.planned = append(t.planned, what+" "+string(p))
	}
}

// addBytes counts transferred bytes, including those of failed tries.
func (t *attempt) addBytes(bytes int64) {
	t.mu.Lock()
	t.counts.Bytes += bytes
	t.mu.Unlock()
}

// warn records a problem once, without counting a failure.
func (t *attempt) warn(text string) {
	if t.policyRun != nil {
		t.policyRun.warn(text)
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.problems) < maxAttemptProblems && !slices.Contains(t.problems, text) {
		t.problems = append(t.problems, text)
	}
}

// record counts the result of one file. Directories are counted only if they fail.
func (t *attempt) record(s *dfs.FileStatus, done outcome, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	switch {
	case err != nil:
		t.counts.Failed++
		t.failure = cmp.Or(t.failure, dfs.KindOf(err))
		t.retry = t.retry || !isPermanent(err)
		if dfs.IsKind(err, dfs.NoSpace) || dfs.IsKind(err, dfs.QuotaExceeded) {
			t.full = err
		}
		if len(t.problems) < maxAttemptProblems {
			t.problems = append(t.problems, dfs.Wrap(err, t.job.Spec.Kind, string(s.Path)).Error())
		}
	case done.later:
		t.pending = append(t.pending, s)
	case s.IsDir():
	case done.vanished:
		t.counts.Vanished++
	default:
		t.counts.Done++
		if done.unchanged {
			t.counts.Unchanged++
		}
	}
}
