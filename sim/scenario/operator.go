package scenario

import (
	"context"
	"strings"

	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// startOperator submits the scenario's policies and jobs, retrying until the cluster accepts them.
// It uses a dedicated node, so that its requests do not queue behind the workload. Policies are
// added sequentially, because their order matters.
func (r *run) startOperator() {
	if len(r.Spec.Policies)+len(r.Spec.Jobs) == 0 && !r.Spec.DatasetSnapshot {
		return
	}

	n := r.World.NewNode("operator", world.NodeConfig{})
	n.Go("policies", func() {
		ctx := context.Background()
		c, err := r.Cluster.Client(n)
		for i := 0; err == nil && i < len(r.Spec.Policies); {
			if _, refused := admin.For(c).PutPolicy(ctx, r.Spec.Policies[i].ToProto(i), ""); refused == nil {
				i++
			} else {
				err = n.Sleep(ctx, spec.WarmUp)
			}
		}
	})

	if r.Spec.DatasetSnapshot {
		r.snapshotPending = true
		n.Go("snapshot", func() { r.snapshotSharedFiles(n) })
	}

	r.meter.Report.Jobs = make([]measure.JobOutcome, len(r.Spec.Jobs))
	for i, j := range r.Spec.Jobs {
		out := &r.meter.Report.Jobs[i]
		out.Job = strings.TrimSpace(j.Kind + " " + j.Path + " " + j.Target)
		out.State = "not submitted"
		n.Go("job", func() { r.trackJob(n, j, out) })
	}
}

// snapshotSharedFiles tries to create the dataset snapshot of the shared files until it exists.
func (r *run) snapshotSharedFiles(n *world.Node) {
	ctx := context.Background()
	c, err := r.Cluster.Client(n)
	for err == nil && r.snapshotPending {
		err = n.Sleep(ctx, spec.WarmUp)

		// An attempt may take effect although it fails, so only the record counts.
		_, _ = admin.For(c).CreateSnapshot(ctx, spec.SharedDir, spec.SharedSnapshot, admin.SnapshotOptions{})
		_, missing := admin.For(c).Snapshot(ctx, spec.SharedDir, spec.SharedSnapshot)
		r.snapshotPending = missing != nil
	}
}

// trackJob submits a job at its start time and polls it until it finishes. Took may be too long by
// one poll interval plus the duration of an election.
func (r *run) trackJob(n *world.Node, j spec.Job, out *measure.JobOutcome) {
	ctx := context.Background()
	c, err := r.Cluster.Client(n)
	if err == nil {
		err = n.Sleep(ctx, max(j.At, spec.WarmUp))
	}

	began := r.World.Sched.Elapsed()
	var now *proto.Job
	for ; err == nil && now.GetFinished() == 0; err = n.Sleep(ctx, spec.JobPollInterval) {
		next, failed := now, error(nil)
		if now == nil {
			next, failed = admin.For(c).SubmitJob(ctx, j.Spec())
		} else {
			next, failed = admin.For(c).Job(ctx, now.Id)
		}

		if failed != nil {
			continue // no leader yet
		}

		now, out.Ended = next, next.Finished != 0
		out.State = strings.ToLower(strings.TrimPrefix(now.State.String(), "JOB_"))
		out.Files = now.Counts.GetDone()
		out.Bytes = now.Counts.GetBytes()
		out.Failed = now.Counts.GetFailed()
		out.Evicted = j.Kind == job.Load && now.Finishing && dfs.Kind(now.ErrorKind) == dfs.NoSpace
		out.Took = r.World.Sched.Elapsed() - began
	}
}
