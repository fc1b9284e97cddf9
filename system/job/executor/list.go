package executor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

const (
	// listingTime is how long a listing task scans before it reports the files found, so that work
	// on them can start.
	listingTime = 2 * time.Second
	// firstListingTime replaces listingTime for a job's first listing task, because executors are
	// idle until it reports.
	firstListingTime = 250 * time.Millisecond
)

// list runs a listing task: it scans the job's directories and groups the files into new tasks. It
// syncs each directory with the under store, so that those tasks can rely on the namespace. It
// checks its deadline only after finding an entry, so every listing makes progress.
func (t *attempt) list(ctx context.Context, r *proto.ReportTaskRequest) error {
	kind, err := job.KindOf(t.job.Spec.Kind)
	if err != nil {
		return err
	}

	r.Began = t.task.Range
	l := job.NewListing(t.h, t.task.Range)
	after := dfs.Path(t.task.Range.After)
	until := t.h.Now().Add(listingTime)
	if t.task.Range.Root == 0 && after == "" {
		until = t.h.Now().Add(firstListingTime)
	}
	if job.InSteps(t.job.Spec, t.job.Roots[t.task.Range.Root]) {
		return t.runSteps(ctx, r, t.h.Now().Add(listingTime))
	}

	var next *prefetcher
	if t.syncsWhileListing() && t.limiter == nil {
		// A rate-limited job does not prefetch directories, because prefetching bypasses the
		// limiter.
		next = newPrefetcher(t.h, until)
	}
	defer next.wait()

	ctx, cancel := t.h.WithCancel(ctx)
	defer cancel()

	add := func(s *dfs.FileStatus) bool {
		late := t.h.Now().Sub(until)
		return l.Add(s) || (late > 0 && !next.busy()) || late > 2*listingTime
	}
	for _, root := range t.job.Roots[t.task.Range.Root:] {
		if job.InSteps(t.job.Spec, root) {
			err = errEnough // The next listing task handles it.
			break
		}

		err = t.listRoot(&walk{ctx: ctx, c: t.c, root: root, prefetcher: next, skip: t.skipper(ctx, root)}, kind,
			after, add)
		if errors.Is(err, errEnough) {
			break
		}
		if err != nil {
			return err
		}

		l.NextRoot()
		after = ""
	}

	r.Found, r.Next = l.Found()
	r.End = err == nil
	t.warnIfTooLarge(ctx, r.Found)
	return nil
}

// syncsWhileListing reports whether the job's listing syncs each directory with the under store. A
// check must not, because that would hide the differences that it looks for. A removal must not,
// unless it is forced, because it would then remove files that were added after their directory was
// listed. A policy run has synced the whole tree beforehand.
func (t *attempt) syncsWhileListing() bool {
	spec := t.job.Spec
	if needsOnlyKnownFiles(spec.Kind) || t.job.Pass == passCache {
		return false
	}
	return spec.Kind != job.Consistency && spec.Kind != job.Enforce && (spec.Kind != job.Remove || spec.Force)
}

// needsOnlyKnownFiles reports whether a kind of job works on cached data, which no file has that
// only the under store knows.
func needsOnlyKnownFiles(kind string) bool { return kind == job.Free || kind == job.Persist }

// listRoot walks one of the job's roots, starting after the path after, and passes each entry to
// add. It returns errEnough as soon as add returns true. It warns if the root matches nothing.
func (t *attempt) listRoot(w *walk, kind job.Kind, after dfs.Path, add func(*dfs.FileStatus) (enough bool)) error {
	ctx := w.ctx
	root := w.root
	met := after != ""
	w.opts = []client.StatOption{fresh}
	if !t.syncsWhileListing() {
		w.opts = []client.StatOption{noSync()}
	}

	w.beforePage = func() error { return t.limiter.take(ctx, 0, 1) }
	w.denied = func(dir dfs.Path, err error) { t.record(&dfs.FileStatus{Path: dir}, outcome{}, err) }

	if kind.HasTarget || kind.Name == job.Load || kind.Name == job.Consistency || kind.Name == job.Remove {
		w.unmappable = func(u dfs.Unmappable) {
			if job.Includes(root, u.Dir) {
				t.noteUnmappable(u)
			}
		}
	}

	w.visit = func(s *dfs.FileStatus) error {
		named := string(s.Path) == root.Path
		met = true

		switch {
		case kind.HasTarget && t.job.Pass != passCache && (s.IsDir() || named):
			if err := t.syncTarget(ctx, s); err != nil {
				return err
			}
		case named && !kind.System && kind.Name != job.Remove && s.Symlink() != "":
			t.warn(fmt.Sprintf("%s is a symbolic link, which jobs do not follow: name %s", s.Path, s.Symlink()))
		}

		if (!s.IsDir() || kind.Directories) && t.selects(root, s) && add(s) {
			return errEnough
		}
		return nil
	}

	err := w.run(after)
	if kind.System && dfs.IsKind(err, dfs.NotFound) { // A policy's directory need not exist.
		return nil
	}

	if err == nil && !met && !kind.System && len(t.job.Roots) > 1 {
		// Warn only if the job has several roots. With a single root, the whole job fails if
		// nothing matches.
		t.warn("nothing matches " + root.Pattern)
	}
	return err
}

// noteUnmappable reports under-store entries whose names are not valid in the namespace, so that
// the job cannot process them. They count as failed unless the job has SkipUnmappable set.
func (t *attempt) noteUnmappable(u dfs.Unmappable) {
	for _, err := range u.Errors() {
		t.warn(err.Error())
	}
	if u.Count > 0 && !t.job.Spec.SkipUnmappable {
		t.mu.Lock()
		t.counts.Failed += u.Count
		t.failure = cmp.Or(t.failure, dfs.UnsupportedFeature)
		t.mu.Unlock()
	}
}

// syncTarget syncs the metadata of the path to which s will be copied, so that a copy that the
// under store has lost is made again. Permanent errors are ignored here; the task that copies the
// file reports them.
func (t *attempt) syncTarget(ctx context.Context, s *dfs.FileStatus) error {
	if err := t.limiter.take(ctx, 0, 1); err != nil {
		return err
	}
	for _, err := range t.c.List(ctx, string(job.TargetOf(t.job.Spec, s.Path)), fresh) {
		if !isPermanent(err) {
			return err // Fetching the first page syncs the directory.
		}
	}
	return nil
}

// warnIfTooLarge warns once if the files of a load job exceed the total cache capacity, since the
// files loaded last would evict those loaded first.
func (t *attempt) warnIfTooLarge(ctx context.Context, found []*proto.JobTask) {
	spec := t.job.Spec
	if spec.Kind != job.Load && spec.Kind != job.Replicate {
		return
	}

	copies := int64(max(spec.Replicas, 1))
	before := copies * t.job.Counts.GetFoundBytes()
	after, capacity := before, int64(0)
	for _, task := range found {
		after += copies * task.Bytes
	}

	if after == before {
		return
	}

	workers, err := admin.For(t.c).Workers(ctx)
	for _, w := range workers {
		for _, tier := range w.Tiers {
			if w.Live && !w.Decommissioning && !tier.Failed {
				capacity += tier.CapacityBytes
			}
		}
	}

	if err == nil && capacity > 0 && before <= capacity && capacity < after {
		t.warn(fmt.Sprintf("the files need more than the %d MiB of cache that all workers have, so some will be "+
			"evicted: load less, or add workers", capacity>>20))
	}
}
