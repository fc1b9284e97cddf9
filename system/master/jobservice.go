package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxListedJobs is the maximum page size of List.
const maxListedJobs = 1000

// errorOf is the error of a batch with one operation.
func errorOf(b *proto.ResultBatch) error {
	if err := rpc.ErrorFromProto(b.Error); err != nil {
		return err
	}
	return rpc.ErrorFromProto(b.Results[0].Error)
}

// jobsServer implements the Jobs service. It is separate from Master because the Admin service also
// has a Report method.
//
// Reads confirm leadership first. Mutations need not, because a deposed leader cannot commit them.
type jobsServer struct {
	proto.UnimplementedJobsServer
	m *Master
}

// leader returns the current leader state, or a NotLeader status.
func (s *jobsServer) here(op string) (*jobs, error) {
	if l := s.m.leader.Load(); l != nil {
		return l.jobs, nil
	}
	return nil, rpc.ToStatus(s.m.notLeader(op))
}

// Submit implements proto.JobsServer. It validates the job before creating it. A retry is not
// validated again, because the job may already have moved its source. Validation can contact under
// stores and so runs outside the scheduler's lock; the scheduler deduplicates concurrent retries by
// nonce.
func (s *jobsServer) Submit(ctx context.Context, r *proto.SubmitJobRequest) (*proto.Job, error) {
	j, err := s.here("submit job")
	if err != nil {
		return nil, err
	}
	var made *proto.Job
	err = j.with(ctx, func(_ time.Time, all *job.Scheduler) error {
		made = all.Submitted(r.Identity, r.Nonce)
		return nil
	})
	if err != nil || made != nil {
		return made, rpc.ToStatus(err)
	}
	roots, err := j.check(ctx, r.Spec, r.Identity)
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	err = j.with(ctx, func(now time.Time, all *job.Scheduler) (err error) {
		if r.Spec.After != 0 { // Waiting for a job reveals its outcome.
			if _, err := s.m.visible(all, "submit a job after another", r.Spec.After, r.Identity); err != nil {
				return err
			}
		}
		made, err = all.Submit(now, r.Spec, roots, r.Identity, r.Nonce)
		return err
	})
	if err == nil {
		s.m.log.Info("job submitted", "job", made.Id, "kind", r.Spec.Kind, "user", r.Identity.GetUser(), "paths", len(roots))
	}
	return made, rpc.ToStatus(err)
}

// maySee reports whether who may view and control j. Only the owner and the superuser may, because
// a job's errors contain paths.
func (m *Master) maySee(who *proto.Identity, j *proto.Job) bool {
	return rpc.IdentityFromProto(who).Superuser(m.cfg.Superuser) || who.GetUser() == j.Owner.GetUser()
}

// List implements proto.JobsServer. It omits jobs that the caller may not see.
func (s *jobsServer) List(ctx context.Context, r *proto.ListJobsRequest) (*proto.ListJobsResponse, error) {
	j, err := s.here("list jobs")
	if err != nil {
		return nil, err
	}
	limit := int(r.Limit)
	if limit <= 0 || limit > maxListedJobs {
		limit = maxListedJobs
	}
	if err := j.l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	out := &proto.ListJobsResponse{}
	err = j.with(ctx, func(_ time.Time, all *job.Scheduler) error {
		out.Jobs, out.More = all.List(r.History, r.Before, limit, func(one *proto.Job) bool { return s.m.maySee(r.Identity, one) })
		return nil
	})
	return out, rpc.ToStatus(err)
}

// Get implements proto.JobsServer.
func (s *jobsServer) Get(ctx context.Context, r *proto.GetJobRequest) (*proto.Job, error) {
	const op = "find job"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	if err := j.l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	var found *proto.Job
	err = j.with(ctx, func(_ time.Time, all *job.Scheduler) error {
		found, err = s.m.visible(all, op, r.Id, r.Identity)
		return err
	})
	return found, rpc.ToStatus(err)
}

// visible returns a job if who may see it.
func (m *Master) visible(all *job.Scheduler, op string, id uint64, who *proto.Identity) (*proto.Job, error) {
	found := all.Get(id)
	switch {
	case found == nil:
		return nil, job.ErrUnknown(op, id)
	case !m.maySee(who, found):
		return nil, dfs.Errorf(dfs.PermissionDenied, op, "", "job %d belongs to %s: only that user or the superuser may access it", id, found.Owner.GetUser())
	}
	return found, nil
}

// Control implements proto.JobsServer. It returns Conflict for a finished job. Executors learn of
// the change from the response to their next report.
func (s *jobsServer) Control(ctx context.Context, r *proto.ControlJobRequest) (*proto.Job, error) {
	const op = "control job"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	var after *proto.Job
	err = j.with(ctx, func(now time.Time, all *job.Scheduler) error {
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
	j, err := s.here("lease task")
	if err != nil {
		return nil, err
	}
	given, err := j.lease(ctx, r, time.Duration(r.WaitNs))
	return given, rpc.ToStatus(err)
}

// Report implements proto.JobsServer. Reports renew an executor's lease. Revoked in the response
// means that the executor must abandon the task, which may have been reassigned.
func (s *jobsServer) Report(ctx context.Context, r *proto.ReportTaskRequest) (*proto.ReportTaskResponse, error) {
	j, err := s.here("report task")
	if err != nil {
		return nil, err
	}
	answer := &proto.ReportTaskResponse{}
	err = j.with(ctx, func(now time.Time, all *job.Scheduler) error {
		answer.Revoked = all.Report(now, r)
		answer.Quota = all.Quota(r.Job, r.Task)
		return nil
	})
	return answer, rpc.ToStatus(err)
}

// Policies implements proto.JobsServer. Any user may list the policies, but only the superuser may
// change them. The response has all policies after the change.
func (s *jobsServer) Policies(ctx context.Context, r *proto.PoliciesRequest) (*proto.PoliciesResponse, error) {
	const op = "change policies"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	if changes := r.Put != nil || r.Remove != "" || r.Run; changes && !rpc.IdentityFromProto(r.Identity).Superuser(s.m.cfg.Superuser) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.PermissionDenied, op, r.Put.GetName()+r.Remove, "only the superuser may change policies, because they apply to all users' files"))
	}
	if err := j.l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	if r.Put != nil {
		if err := j.checkPolicy(ctx, r.Put, r.Identity); err != nil {
			return nil, rpc.ToStatus(err)
		}
	}
	answer := &proto.PoliciesResponse{}
	err = j.with(ctx, func(now time.Time, all *job.Scheduler) (err error) {
		switch {
		case r.Put != nil:
			err = all.PutPolicy(now, r.Put, r.Before, r.Identity)
		case r.Remove != "":
			err = all.RemovePolicy(r.Remove)
		case r.Run:
			all.RunPolicies(now)
		}
		answer.Set = all.Policies()
		return err
	})
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return answer, nil
}
