package executor

import (
	"cmp"
	"context"
	"errors"
	"time"

	gproto "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// Loading metadata and changing attributes are done by the leader, which has the namespace at hand.
// It works on a tree in steps of a few seconds, each of which returns a cursor. A job's listing
// task requests the steps, and reports the cursor, which the scheduler journals. So such a job has
// progress, can be paused or canceled, and survives failures like any other.

// runSteps has the leader work on the trees that the task's root selects, until the time until.
func (t *attempt) runSteps(ctx context.Context, r *proto.ReportTaskRequest, until time.Time) error {
	at := gproto.CloneOf(t.task.Range)
	root := t.job.Roots[at.Root]
	work := func() error {
		for {
			if err := t.step(ctx, root, at); err != nil {
				return err
			}
			if t.h.Now().After(until) {
				return errEnough
			}
			if len(at.Cursor) == 0 {
				return nil
			}
		}
	}

	var err error
	if len(at.Cursor) > 0 {
		err = work()
	}

	if err == nil {
		w := &walk{ctx: ctx, c: t.c, root: root, opts: []client.StatOption{fresh}, visit: func(
			s *dfs.FileStatus,
		) error {
			at.After = string(s.Path)
			return work()
		}}

		w.skip = func(dir dfs.Path) (bool, error) { return job.Includes(w.root, dir), nil }
		w.denied = func(dir dfs.Path, err error) { t.record(&dfs.FileStatus{Path: dir}, outcome{}, err) }
		if root.Pattern == "" || root.Pattern == root.Path {
			w.opts = []client.StatOption{noSync()} // The leader syncs the root.
		}
		err = w.run(dfs.Path(at.After))
	}

	switch {
	case errors.Is(err, errEnough):
	case err == nil || (root.SyncOnly && dfs.IsKind(err, dfs.NotFound)): // A policy's directory need not exist.
		if at.After == "" && !root.SyncOnly && len(t.job.Roots) > 1 {
			t.warn("nothing matches " + root.Pattern)
		}
		at = &proto.JobRange{Root: at.Root + 1}
	default:
		return err
	}

	r.Next, r.End = at, int(at.Root) == len(t.job.Roots)
	return nil
}

// step requests one step on the tree at.After, and updates at.Cursor.
func (t *attempt) step(ctx context.Context, root *proto.JobRoot, at *proto.JobRange) (err error) {
	spec, done := t.job.Spec, int64(0)
	if spec.Kind == job.SetAttributes {
		op := gproto.CloneOf(spec.Attributes)
		op.Path = at.After
		op.Recursive = true
		op.Cursor = at.Cursor
		done, at.Cursor, err = jobclient.For(t.c).SetAttributeStep(ctx, op)
	} else {
		var step admin.LoadStep
		step, err = admin.For(t.c).LoadStep(ctx, &proto.Load{
			Path: at.After, Recursive: true, Cursor: at.Cursor, Inventory: spec.Inventory,
			MaxRequests: spec.MaxRequests, IfNeeded: root.SyncOnly,
		})
		at.Cursor = step.Cursor
		if !root.SyncOnly {
			done = step.Files
			t.noteUnmappable(step.Unmappable)
		}

		for _, err := range step.Skipped {
			t.warn(err.Error())
			t.failure = cmp.Or(t.failure, dfs.KindOf(err))
		}

		t.mu.Lock()
		t.counts.Failed += step.SkippedCount
		t.mu.Unlock()
	}

	t.mu.Lock()
	t.counts.Done += done
	t.mu.Unlock()

	if dfs.IsKind(err, dfs.NotFound) && at.After != root.Path { // A match was removed meanwhile.
		return nil
	}
	return err
}

// skipper returns the function with which the job's walks skip directories, or nil if they must
// visit all files.
func (t *attempt) skipper(ctx context.Context, root *proto.JobRoot) func(dfs.Path) (bool, error) {
	if !needsOnlyKnownFiles(t.job.Spec.Kind) {
		return t.unneededTrees(ctx, root)
	}

	// Listing a directory for the first time would load it from the under store. The leader has no
	// totals for the directories of a dataset snapshot.
	return func(dir dfs.Path) (bool, error) {
		u, err := admin.For(t.superuser).KnownUsage(ctx, dir)
		return err == nil && u.Files == 0, nil
	}
}
