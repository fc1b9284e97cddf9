package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
)

// maxListedJobs is the maximum page size of List.
const maxListedJobs = 1000

// jobsServer implements the Jobs service. It is separate from Master because the Admin service also
// has a Report method.
//
// Reads confirm leadership first. Mutations need not, because a deposed leader cannot commit them.
type jobsServer struct {
	proto.UnimplementedJobsServer
	m *Master
}

// leader returns the current leader state, or a NotLeader status.
func (s *jobsServer) leader(op string) (*leader, error) {
	if l := s.m.leader.Load(); l != nil {
		return l, nil
	}
	return nil, rpc.ToStatus(s.m.notLeader(op))
}

// jobQueuePrefix gives a user's job calls their own queue. Behind that user's metadata requests,
// they could wait for so long that the client would take the leader for dead.
const jobQueuePrefix = "jobs\x00"

// admit is like leader, and also waits for the turn of a user's request. The caller must release
// the slot. Lease and Report do not use it, because they keep leases alive.
func (s *jobsServer) admit(ctx context.Context, op string, who *proto.Identity) (*leader, overload.Slot, error) {
	l, err := s.leader(op)
	if err != nil {
		return nil, overload.Slot{}, err
	}

	slot, err := s.m.gate.Enter(ctx, overload.Request{User: jobQueuePrefix + who.GetUser()})
	return l, slot, rpc.ToStatus(err)
}

// Submit implements proto.JobsServer. It validates the job before creating it. A retried request is
// not validated again, because the job may already have moved its source files. Validation can
// contact under stores, so it runs outside the scheduler's lock. The scheduler recognizes
// concurrent retries by the request's nonce.
func (s *jobsServer) Submit(ctx context.Context, r *proto.SubmitJobRequest) (*proto.Job, error) {
	l, slot, err := s.admit(ctx, "submit job", r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	var submitted *proto.Job
	err = l.jobs.With(ctx, func(_ time.Time, all *job.Scheduler) error {
		submitted = all.Submitted(r.Identity, r.Nonce)
		return nil
	})
	if err != nil || submitted != nil {
		return submitted, rpc.ToStatus(err)
	}

	if r.Spec.GetKind() == job.Migrate { // The job changes mounts.
		if err := security.PrincipalOf(ctx).Require(security.Admin|security.Gateway, "migrate"); err != nil {
			return nil, rpc.ToStatus(err)
		}
	}

	roots, err := l.validator.CheckJob(ctx, r.Spec, r.Identity)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}

	err = l.jobs.With(ctx, func(now time.Time, all *job.Scheduler) (err error) {
		if r.Spec.After != 0 {
			// A dependent job reveals the outcome of the job that it waits for, so the caller must
			// be allowed to see that job.
			if _, err := s.m.visible(all, "submit a job after another", r.Spec.After, r.Identity); err != nil {
				return err
			}
		}
		submitted, err = all.Submit(now, r.Spec, roots, r.Identity, r.Nonce)
		return err
	})
	if err == nil {
		s.m.log.Info("job submitted", "job", submitted.Id, "kind", r.Spec.Kind, "user", r.Identity.GetUser(),
			"paths", len(roots))
	}
	return submitted, rpc.ToStatus(err)
}

// ListStoredSnapshots implements proto.JobsServer.
func (s *jobsServer) ListStoredSnapshots(
	ctx context.Context, r *proto.ListStoredSnapshotsRequest,
) (*proto.ListStoredSnapshotsResponse, error) {
	l, slot, err := s.admit(ctx, "list stored dataset snapshots", r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	page, err := l.validator.StoredSnapshots(ctx, r)
	return page, rpc.ToStatus(err)
}

// maySee reports whether the given user may view and control job j. Only the job's owner and the
// superuser may, because a job's errors contain paths.
func (m *Master) maySee(who *proto.Identity, j *proto.Job) bool {
	return rpc.IdentityFromProto(who).Superuser(m.cfg.Superuser) || who.GetUser() == j.Owner.GetUser()
}

// List implements proto.JobsServer. It omits jobs that the caller may not see.
func (s *jobsServer) List(ctx context.Context, r *proto.ListJobsRequest) (*proto.ListJobsResponse, error) {
	l, slot, err := s.admit(ctx, "list jobs", r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	limit := int(r.Limit)
	if limit <= 0 || limit > maxListedJobs {
		limit = maxListedJobs
	}

	if err := l.ReadIndex.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}

	out := &proto.ListJobsResponse{}
	err = l.jobs.With(ctx, func(_ time.Time, all *job.Scheduler) error {
		out.Jobs, out.More = all.List(r.History, r.Before, limit, func(one *proto.Job) bool {
			return s.m.maySee(r.Identity, one)
		})
		return nil
	})
	return out, rpc.ToStatus(err)
}

// Get implements proto.JobsServer.
func (s *jobsServer) Get(ctx context.Context, r *proto.GetJobRequest) (*proto.Job, error) {
	const op = "find job"
	l, slot, err := s.admit(ctx, op, r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	if err := l.ReadIndex.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}

	var found *proto.Job
	err = l.jobs.With(ctx, func(now time.Time, all *job.Scheduler) error {
		all.ExpireLeases(now) // Without executors, no other call would do that.
		found, err = s.m.visible(all, op, r.Id, r.Identity)
		if err == nil {
			found.NoExecutor = all.HasReadyTask(r.Id) && l.jobs.NoExecutor()
		}
		return err
	})
	return found, rpc.ToStatus(err)
}

// visible returns the job with the given ID, or an error if it does not exist or the user may not
// see it.
func (m *Master) visible(all *job.Scheduler, op string, id uint64, who *proto.Identity) (*proto.Job, error) {
	found := all.Get(id)
	switch {
	case found == nil:
		return nil, job.ErrUnknown(op, id)
	case !m.maySee(who, found):
		return nil, dfs.Errorf(dfs.PermissionDenied, op, "",
			"job %d belongs to %s: only that user or the superuser may access it", id, found.Owner.GetUser())
	}
	return found, nil
}

// Control implements proto.JobsServer. It returns Conflict for a finished job. Executors learn of
// the change from the response to their next report.
func (s *jobsServer) Control(ctx context.Context, r *proto.ControlJobRequest) (*proto.Job, error) {
	const op = "control job"
	l, slot, err := s.admit(ctx, op, r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	var after *proto.Job
	err = l.jobs.With(ctx, func(now time.Time, all *job.Scheduler) error {
		if _, err := s.m.visible(all, op, r.Id, r.Identity); err != nil {
			return err
		}
		after, err = all.Control(now, r.Id, r.Action)
		return err
	})
	if err == nil {
		s.m.log.Info("job state changed", "job", r.Id, "action", r.Action.String(), "user", r.Identity.GetUser())
	}
	return after, rpc.ToStatus(err)
}

// Lease implements proto.JobsServer. An executor receives tasks of all users; each task carries its
// owner's identity.
func (s *jobsServer) Lease(ctx context.Context, r *proto.LeaseTaskRequest) (*proto.LeaseTaskResponse, error) {
	l, err := s.leader("lease task")
	if err != nil {
		return nil, err
	}
	given, err := l.jobs.Lease(ctx, r, time.Duration(r.WaitNs))
	return given, rpc.ToStatus(err)
}

// Report implements proto.JobsServer. Reports renew an executor's lease. Revoked in the response
// means that the executor must abandon the task, which may have been reassigned.
func (s *jobsServer) Report(ctx context.Context, r *proto.ReportTaskRequest) (*proto.ReportTaskResponse, error) {
	l, err := s.leader("report task")
	if err != nil {
		return nil, err
	}
	if err := job.CheckReport(r); err != nil {
		return nil, rpc.ToStatus(err)
	}

	res := &proto.ReportTaskResponse{}
	err = l.jobs.With(ctx, func(now time.Time, all *job.Scheduler) error {
		res.Revoked = all.Report(now, r)
		res.Quota = all.Quota(r.Job, r.Task)
		return nil
	})
	return res, rpc.ToStatus(err)
}

// Policies implements proto.JobsServer. Any user may list the policies, but only the superuser may
// change them. The response has all policies after the change.
func (s *jobsServer) Policies(ctx context.Context, r *proto.PoliciesRequest) (*proto.PoliciesResponse, error) {
	const op = "change policies"
	l, slot, err := s.admit(ctx, op, r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	if changes := r.Put != nil || r.Remove != "" ||
		r.Run; changes && !rpc.IdentityFromProto(r.Identity).Superuser(s.m.cfg.Superuser) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.PermissionDenied, op, r.Put.GetName()+r.Remove,
			"only the superuser may change policies, because they apply to all users' files"))
	}

	if err := l.ReadIndex.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}

	if r.Put != nil {
		if err := l.validator.CheckPolicy(ctx, r.Put, r.Identity); err != nil {
			return nil, rpc.ToStatus(err)
		}
	}

	res := &proto.PoliciesResponse{}
	err = l.jobs.With(ctx, func(now time.Time, all *job.Scheduler) (err error) {
		switch {
		case r.Put != nil && r.DryRun:
			res.Set = &proto.PolicySet{}
			res.Set.Policies, err = all.PoliciesWith(r.Put, r.Before)
			return err
		case r.Put != nil:
			err = all.PutPolicy(now, r.Put, r.Before, r.Identity)
		case r.Remove != "":
			err = all.RemovePolicy(now, r.Remove)
		case r.Run:
			all.RunPolicies(now)
		}

		res.Set = all.Policies()
		return err
	})
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return res, nil
}

// Decommission implements proto.JobsServer. It adds workers to the list of decommissioning workers,
// or removes them, and returns the list. Only the superuser may change the list. A request that
// names no workers changes nothing.
func (s *jobsServer) Decommission(
	ctx context.Context, r *proto.DecommissionRequest,
) (*proto.DecommissionResponse, error) {
	const op = "decommission"
	l, slot, err := s.admit(ctx, op, r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	if len(r.Workers) > 0 && !rpc.IdentityFromProto(r.Identity).Superuser(s.m.cfg.Superuser) {
		return nil, rpc.ToStatus(
			dfs.Errorf(dfs.PermissionDenied, op, r.Workers[0], "only the superuser may decommission workers"))
	}
	if err := l.ReadIndex.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}

	var all []*proto.DecommissioningWorker
	err = l.jobs.With(ctx, func(now time.Time, scheduler *job.Scheduler) error {
		if len(r.Workers) > 0 {
			named, err := l.blocks.FindWorkers(op, r.Workers, scheduler.Decommissioning())
			if err != nil {
				return err
			}

			if r.Cancel {
				scheduler.Recommission(idsOf(named))
			} else if err := scheduler.Decommission(now, named); err != nil {
				return err
			}
			// Update the worker registry under the scheduler's lock, so that concurrent requests
			// leave the registry and the scheduler with the same list.
			l.blocks.SetDecommissioning(scheduler.Decommissioning())
		}

		all = scheduler.Decommissioning()
		return nil
	})
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return &proto.DecommissionResponse{Workers: l.decommissioner.Status(all)}, nil
}

// idsOf returns the IDs of workers.
func idsOf(workers []*proto.DecommissioningWorker) (ids []string) {
	for _, w := range workers {
		ids = append(ids, w.Id)
	}
	return ids
}

// PersistStatus implements proto.JobsServer. It lists the files below a path that are waiting to be
// persisted. Each call examines one page of the persist queue, so a response can be empty without
// being the last. The reasons for failed attempts are held only in memory and are lost in a
// failover.
func (s *jobsServer) PersistStatus(
	ctx context.Context, r *proto.PersistStatusRequest,
) (*proto.PersistStatusResponse, error) {
	const op = "list files waiting to be persisted"
	l, slot, err := s.admit(ctx, op, r.GetIdentity())
	if err != nil {
		return nil, err
	}
	defer slot.Release()

	below, err := dfs.ParsePath(r.Path)
	if err == nil {
		below, err = l.executor.RealPath(ctx, below, r.Identity, true)
	}
	if err == nil {
		// Stat confirms leadership and checks permissions. It skips the metadata sync, because the
		// under store may be down.
		_, err = l.executor.Stat(ctx, string(below), r.Identity, dfs.SyncNever)
	}

	if err != nil {
		return nil, rpc.ToStatus(dfs.Wrap(err, op, r.Path))
	}

	page, err := l.persister.Status(l.RequestFor(r.Identity), below, dfs.InodeID(r.From))
	return page, rpc.ToStatus(err)
}
