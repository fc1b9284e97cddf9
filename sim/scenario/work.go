package scenario

import (
	"context"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/ops"
	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/dfs"
)

// errorText returns the message of err, or "" if it is nil.
func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// work runs operations until the scenario's duration has passed. Without a settle time, the run may
// end while an operation is still in progress.
//
// The first operation is delayed randomly, so that thousands of clients do not start at the same
// instant.
func (r *run) work(u *user.User) {
	ctx := context.Background()
	ramp := r.Spec.RampUp / time.Duration(r.Spec.Clients) * time.Duration(u.ID)
	_ = u.Node.Sleep(ctx,
		max(spec.WarmUp, u.Group.From)+ramp+
			time.Duration(u.Rand.Float64()*float64(max(u.Group.Batch, 1))*float64(time.Second)/u.Group.Rate))
	if !u.Connect() {
		return
	}

	until := r.Spec.Duration
	if u.Group.Until > 0 {
		until = min(until, u.Group.Until)
	}

	for r.snapshotPending && r.World.Sched.Elapsed() < until {
		_ = u.Node.Sleep(ctx, time.Second)
	}

	for n := 1; r.World.Sched.Elapsed() < until; n++ {
		r.runOperation(ctx, u, r.nextOperation(u))
		if d := u.Pause(n); d > 0 {
			_ = u.Node.Sleep(ctx, d)
		}
	}
}

// runOperation performs and records one operation. An operation that has no file to work on
// succeeds immediately.
func (r *run) runOperation(ctx context.Context, u *user.User, name string) {
	bounded, cancel := u.Node.WithTimeout(ctx, user.OperationTimeout)
	defer cancel()

	before := r.meter.BeginOperation()
	u.Began = before
	u.UseStreamOf(name)
	span := u.TraceOperation(name)
	err := ops.ByName[name](bounded, u)
	span.End(r.World.Sched.Elapsed(), errorText(err))
	r.meter.RecordOperation(name, before, err)

	// Two errors are acceptable without faults. Each operation checks for itself whether NotFound
	// is legitimate, and a register's file is Incomplete while it is first being written.
	expected := err == nil || dfs.IsKind(err, dfs.NotFound) ||
		(name == "register-read" && dfs.IsKind(err, dfs.Incomplete))
	if !expected && r.MustSucceed() {
		r.Violations.Report("workload", "client %d: %s failed in a run without faults: %v", u.ID, name, err)
	}

	if bounded.Err() != nil && r.mustHaveRecovered(name) {
		r.Violations.Report("liveness", "client %d: %s still hangs %v after the last fault: %v",
			u.ID, name, recoveryTime, err)
	}

	if r.Spec.Settle > 0 && r.World.Sched.Elapsed()-u.Audited >= user.AuditInterval {
		u.AuditReplicas()
	}
}

// recoveryTime is how long after the last fault an operation may still be waiting. It covers the
// longest backoff of a client, the expiry of a lock's lease, and the loss of a worker.
const recoveryTime = 40 * time.Second

// mustHaveRecovered reports whether an operation has no more reason to wait. Jobs retry for
// minutes, and a write may wait for space for as long as it has time. So may the rename of a tree
// for its uploads, if only a few of them start with each heartbeat.
func (r *run) mustHaveRecovered(operation string) bool {
	if _, fewUploads := r.Spec.Limits["persister.MaxInFlight"]; fewUploads && operation == "fuse-tree" {
		return false
	}

	healed := min(r.Faults.Until, r.Spec.Duration)
	return r.Spec.Settle > 0 && r.World.Sched.Elapsed() >= healed+recoveryTime && !spec.RunsJobs(operation) &&
		r.Spec.WorkerCache == 0 && r.Spec.Store.Unlimited()
}
