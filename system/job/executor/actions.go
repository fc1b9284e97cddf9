package executor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// outcome is the result of processing one file successfully.
type outcome struct {
	bytes     int64 // bytes transferred
	unchanged bool  // there was nothing to do
	vanished  bool  // the file was removed before the work was done
	later     bool  // the work is asynchronous, and the task waits for it at the end
}

// action processes one file, or one directory if the job's kind visits them. It must be idempotent.
type action func(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error)

// actions maps each job kind to its action.
var actions = map[string]action{
	job.Load: load, job.Replicate: replicate, job.Free: free,
	job.Persist: persist, job.Copy: copyOne, job.Move: moveOne, job.Repair: repair, job.Enforce: enforce,
	job.Evacuate: evacuate, job.Consistency: check, job.Remove: removeFile, job.Migrate: migrateOne,
}

// hasNoData reports whether a file is empty or incomplete.
func hasNoData(s *dfs.FileStatus) bool { return s.Length == 0 || !s.Completed }

// load caches a file.
func load(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if hasNoData(s) {
		return outcome{unchanged: true}, nil
	}
	return t.cacheWhatFits(ctx, s, t.replicasToLoad(s))
}

func (t *attempt) replicasToLoad(s *dfs.FileStatus) int32 {
	return max(t.job.Spec.Replicas, s.ReplicationMin, 1)
}

// replicate is like load, but skips files that require no replicas.
func replicate(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	copies := max(t.job.Spec.Replicas, s.ReplicationMin)
	if hasNoData(s) || copies < 1 {
		return outcome{unchanged: true}, nil
	}
	return t.cacheWhatFits(ctx, s, copies)
}

// cacheWhatFits is like cache, but makes at most one replica per worker, and warns if that is fewer
// than copies.
func (t *attempt) cacheWhatFits(ctx context.Context, s *dfs.FileStatus, copies int32) (outcome, error) {
	// Count the workers only after a failure, because a new leader does not know all of them yet.
	done, err := t.cache(ctx, s, copies)
	if !dfs.IsKind(err, dfs.ResourceExhausted) && !dfs.IsKind(err, dfs.Incomplete) {
		return done, err
	}

	copies = job.CapReplicas(copies, s.ReplicationMax)
	workers, countErr := t.inServiceWorkers(ctx)
	if countErr != nil || workers == 0 || workers >= copies {
		return done, err
	}

	t.addBytes(done.bytes)
	t.warn(fmt.Sprintf("only %d of %d replicas are cached, because that is the number of workers in service: "+
		"add workers and run the command again", workers, copies))
	return t.cache(ctx, s, workers)
}

// workerCountTTL is how long an attempt caches the number of workers, whose list is expensive to
// fetch.
const workerCountTTL = time.Second

// inServiceWorkers returns the number of live workers that are not decommissioning.
func (t *attempt) inServiceWorkers(ctx context.Context) (int32, error) {
	t.mu.Lock()
	inService, counted := t.inService, t.counted
	t.mu.Unlock()

	if !counted.IsZero() && t.h.Now().Sub(counted) < workerCountTTL {
		return inService, nil
	}

	workers, err := admin.For(t.c).Workers(ctx)
	if err != nil {
		return 0, err
	}

	inService = 0
	for _, w := range workers {
		if w.Live && !w.Decommissioning {
			inService++
		}
	}

	t.mu.Lock()
	t.inService, t.counted = inService, t.h.Now()
	t.mu.Unlock()
	return inService, nil
}

// repair restores a file's minimum replication, as far as there are enough workers.
func repair(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	live, err := t.inServiceWorkers(ctx)
	if err != nil {
		return outcome{}, err
	}
	if hasNoData(s) || s.ReplicationMin < 1 || s.Persist != dfs.Persisted {
		return outcome{unchanged: true}, nil
	}
	return t.cache(ctx, s, max(min(s.ReplicationMin, live), 1))
}

// evacuate re-replicates an unpersisted file to workers that are in service.
func evacuate(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if hasNoData(s) || s.Persist == dfs.Persisted {
		return outcome{unchanged: true}, nil
	}
	copied, err := jobclient.For(t.c).Replicate(ctx, s, int(max(s.ReplicationDurable, 1)))
	return outcome{bytes: copied, unchanged: copied == 0}, err
}

// cache makes workers fetch the missing replicas. The data does not pass through this process.
func (t *attempt) cache(ctx context.Context, s *dfs.FileStatus, copies int32) (outcome, error) {
	if s.OpenInStore() {
		return outcome{}, t.errOpen(s)
	}

	fetched, err := jobclient.For(t.c).Cache(ctx, s, int(job.CapReplicas(copies, s.ReplicationMax)),
		t.limiter.fetches())
	return outcome{bytes: fetched, unchanged: fetched == 0}, err
}

// free drops a file's cached copies, if the master allows it.
func free(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if s.Pinned && !t.job.Spec.Force {
		t.warn("pinned files stay cached: unpin them, or add --force")
		return outcome{unchanged: true}, nil
	}
	n, err := t.c.Free(ctx, string(s.Path), client.FreeOptions{Force: t.job.Spec.Force})
	return outcome{unchanged: n == 0}, err
}

// persist queues a file for persistence. awaitPersisted later waits for all of the task's files
// together.
func persist(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
	if s.Persist == dfs.Persisted || !s.Completed || s.Symlink() != "" || s.Special() != "" {
		return outcome{unchanged: true}, nil
	}
	if err := t.limiter.take(ctx, s.Length, requestsFor(s.Length)+1); err != nil {
		return outcome{}, err
	}
	_, err := t.c.Persist(ctx, string(s.Path))
	return outcome{later: true}, err
}

// queueAnnouncedFiles prepares a persist job for the cache-only file s, if that is named like a
// marker. The leader holds a marker back only behind queued files, and the job may not have reached
// the others yet. So it queues the job's files of lower ranks below the marker's directory. Their
// own tasks count them, and report those that fail for good.
func (t *attempt) queueAnnouncedFiles(ctx context.Context, s *dfs.FileStatus) error {
	dir := s.Path.Parent()
	rank := ufs.RankOf(s.Name, s.Length)
	if t.job.Spec.Kind != job.Persist || !isCacheOnly(s) || rank == ufs.RankEmpty || rank <= t.queuedDirs[dir] {
		return nil
	}

	if t.queuedDirs == nil {
		t.queuedDirs = map[dfs.Path]ufs.Rank{}
	}
	t.queuedDirs[dir] = rank

	root := &proto.JobRoot{Path: string(dir)}
	w := &walk{ctx: ctx, c: t.c, root: root, opts: t.statOptions(), skip: t.skipper(ctx, root)}
	w.visit = func(file *dfs.FileStatus) error {
		inJob := slices.ContainsFunc(t.job.Roots, func(r *proto.JobRoot) bool {
			return dfs.Path(r.Path).Contains(file.Path) && job.Includes(r, file.Path)
		})
		if !inJob || !isCacheOnly(file) || ufs.RankOf(file.Name, file.Length) >= rank {
			return nil
		}
		if _, err := persist(t, ctx, file); err != nil && !isPermanent(err) {
			return err
		}
		return nil
	}

	if err := w.run(""); err != nil && !isPermanent(err) {
		return err
	}
	return nil
}

func isCacheOnly(s *dfs.FileStatus) bool {
	return s.Type == dfs.TypeFile && s.Persist == dfs.NotPersisted
}

// The polling intervals and the timeout of awaitPersisted.
const (
	firstPersistPoll = 20 * time.Millisecond
	maxPersistPoll   = 500 * time.Millisecond
	persistTimeout   = time.Minute
)

// awaitPersisted waits until the task's pending files are persisted. Files that take longer than
// persistTimeout fail this attempt.
func (t *attempt) awaitPersisted(ctx context.Context) error {
	until := t.h.Now().Add(persistTimeout)
	waiting := t.pending
	for pause := firstPersistPoll; ; pause = min(pause+pause/4, maxPersistPoll) {
		late := !t.h.Now().Before(until)
		waiting = t.stillWaiting(ctx, waiting, late)
		if len(waiting) == 0 || late {
			return ctx.Err()
		}
		if err := t.h.Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// stillWaiting checks whether each file has been persisted, counts those that have, and returns the
// rest. The argument late means that the wait has timed out; the rest are then recorded as failed
// instead. A file whose Stat fails is treated as not persisted yet, since the error may be due to a
// failover.
func (t *attempt) stillWaiting(ctx context.Context, files []*dfs.FileStatus, late bool) (waiting []*dfs.FileStatus) {
	now := make([]*dfs.FileStatus, len(files))
	errs := make([]error, len(files))
	g := host.NewGroup(t.h, t.files)
	for i, s := range files {
		look := func() error { now[i], errs[i] = t.c.Stat(ctx, string(s.Path), client.AsBulkWork()); return nil }
		if g.Go(ctx, "job-file", look) != nil {
			break // ctx has ended.
		}
	}

	_ = g.Wait(context.WithoutCancel(ctx)) // The goroutines observe ctx themselves.
	if ctx.Err() != nil {
		return nil
	}

	for i, s := range files {
		switch {
		case dfs.IsKind(errs[i], dfs.NotFound):
			t.record(s, outcome{vanished: true}, nil)
		case errs[i] == nil && now[i].Persist == dfs.Persisted:
			t.addBytes(now[i].Length)
			t.record(s, outcome{}, nil)
		case !late:
			waiting = append(waiting, s)
		case errs[i] != nil:
			t.record(s, outcome{}, errs[i])
		default:
			t.record(s, outcome{},
				dfs.Errorf(dfs.Unavailable, "persist", string(s.Path),
					"it is not persisted after %v: 'forebay fs persist --status' shows why", persistTimeout))
		}
	}
	return waiting
}
