package executor

import (
	"context"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/job/executor/snapshotjob"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/snapshot"
)

// perform runs a task of any job, and returns the final report.
func (x *Executor) perform(ctx context.Context, t *attempt) *proto.ReportTaskRequest {
	if t.job.Spec.Snapshot == nil {
		t.writers = newWriterFinder(x.c)
		defer t.writers.close()
		return t.run(ctx)
	}

	step := &snapshotjob.Step{
		Host: t.h, Spec: t.job.Spec, Owner: rpc.IdentityFromProto(t.job.Owner), Client: t.c, Superuser: x.c.Client,
		OpenStore: x.c.OpenStore, Pace: t.limiter.take, Warn: t.warn, Count: t.addCounts, Retries: t.retriesStep,
	}
	next, result, err := step.Run(ctx, t.task.Range.GetCursor())

	r := t.report()
	r.Done = true
	r.Began, r.Next = t.task.Range, &proto.JobRange{Cursor: next}
	r.End = err == nil && next == nil
	r.Snapshot = result
	r.Counts = &t.counts
	r.Problems = t.problems
	if err != nil {
		r.Error = rpc.ErrorToProto(err)
		r.Retry = t.retriesStep(err)
	}
	return r
}

// retriesStep reports whether a job for a dataset snapshot continues after err.
func (t *attempt) retriesStep(err error) bool {
	hopeless := isPermanent(err) || dfs.IsKind(err, dfs.Corrupted) || dfs.IsKind(err, dfs.Conflict)
	return !hopeless && t.task.Attempts+1 < job.MaxAttempts
}

func (t *attempt) addCounts(n *proto.JobCounts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.counts.Found += n.Found
	t.counts.Done += n.Done
	t.counts.Bytes += n.Bytes
	t.counts.Removed += n.Removed
}

// snapshotNeeds reports whether a dataset snapshot has no other source for a file than the object
// of s. The job's owner need not be able to see that snapshot. The listings are not reused for
// other files, because they would miss a snapshot that is created during the task.
func (t *attempt) snapshotNeeds(ctx context.Context, s *dfs.FileStatus) (bool, error) {
	for dir := s.Path; !dir.IsRoot(); {
		dir = dir.Parent()
		for record, err := range admin.For(t.superuser).KnownSnapshots(ctx, dir, false) {
			if err != nil {
				return false, err
			}
			if record.Removing || record.Protection != proto.SnapshotProtection_SNAPSHOT_PROTECTION_NONE {
				continue
			}

			named, err := t.superuser.Stat(ctx, string(snapshot.Root(record))+"/"+dir.Relative(s.Path))
			switch {
			case dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory):
			case err != nil:
				return false, err
			case named.Snapshot != nil && named.Length > 0 && named.Fingerprint == s.Fingerprint:
				return true, nil
			}
		}
	}
	return false, nil
}
