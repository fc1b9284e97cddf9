package master

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxListedJobs bounds one page of a list of jobs.
const maxListedJobs = 1000

// errorOf is the error of a batch with one operation.
func errorOf(b *proto.ResultBatch) error {
	if err := rpc.ErrorFromProto(b.Error); err != nil {
		return err
	}
	return rpc.ErrorFromProto(b.Results[0].Error)
}

// jobsServer is the master as the Jobs service. It has a type of its own, since Admin has a Report too.
// Answers that only tell something wait for a proof of leadership first (reads.Wait): a master that was deposed without knowing it would tell of
// the past. Changes need none, since they hold once they are logged, and a deposed master cannot log.
type jobsServer struct {
	proto.UnimplementedJobsServer
	m *Master
}

// here are the jobs of this moment's leadership; NotLeader names the leader.
func (s *jobsServer) here(op string) (*jobs, error) {
	if l := s.m.leader.Load(); l != nil {
		return l.jobs, nil
	}
	return nil, rpc.ToStatus(s.m.notLeader(op))
}

// Submit implements proto.JobsServer.
// Everything that can be known to go wrong is refused before the job exists. One that comes again is not looked at anew: its job may have
// moved its source away by now.
// The paths are looked at between two holds of the scheduler's lock: that may ask under stores, and nobody else should wait for it. Of two
// requests with one nonce that pass each other there, the scheduler makes one job.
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
		if r.Spec.After != 0 { // how that one ends is not for everybody to know
			if _, err := s.m.visible(all, "submit job behind another", r.Spec.After, r.Identity); err != nil {
				return err
			}
		}
		made, err = all.Submit(now, r.Spec, roots, r.Identity, r.Nonce)
		return err
	})
	if err == nil {
		s.m.log.Info("a job was submitted", "job", made.Id, "kind", r.Spec.Kind, "user", r.Identity.GetUser(), "paths", len(roots))
	}
	return made, rpc.ToStatus(err)
}

// maySee tells whether who may look at a job and control it: its owner, and the superuser.
// Groups do not count. A job's problems name paths, which others may not be allowed to know.
func (m *Master) maySee(who *proto.Identity, j *proto.Job) bool {
	return rpc.IdentityFromProto(who).Superuser(m.cfg.Superuser) || who.GetUser() == j.Owner.GetUser()
}

// List implements proto.JobsServer.
// Jobs that the caller may not see are passed over and take no place in the page.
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

// visible finds a job for somebody who may see it.
func (m *Master) visible(all *job.Scheduler, op string, id uint64, who *proto.Identity) (*proto.Job, error) {
	found := all.Get(id)
	switch {
	case found == nil:
		return nil, job.ErrUnknown(op, id)
	case !m.maySee(who, found):
		return nil, dfs.Errorf(dfs.PermissionDenied, op, "", "job %d is %s's: ask them, or the superuser", id, found.Owner.GetUser())
	}
	return found, nil
}

// Control implements proto.JobsServer.
// A job that has ended cannot be changed: the scheduler says Conflict. Executors hear of it with the answer to their next report.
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
		s.m.log.Info("a job was controlled", "job", r.Id, "action", r.Action.String(), "user", r.Identity.GetUser())
	}
	return after, rpc.ToStatus(err)
}

// Lease implements proto.JobsServer.
// Executors are called by themselves and not by a user, and get tasks of everybody's jobs. Each task says on whose behalf it is done.
func (s *jobsServer) Lease(ctx context.Context, r *proto.LeaseTaskRequest) (*proto.LeaseTaskResponse, error) {
	j, err := s.here("lease task")
	if err != nil {
		return nil, err
	}
	given, err := j.lease(ctx, r, time.Duration(r.WaitNs))
	return given, rpc.ToStatus(err)
}

// Report implements proto.JobsServer.
// An executor reports while it works, which keeps its lease, and once when it is done. Revoked tells it to drop the task, which somebody else may
// have by now; what it had done is done again, and harmless. Its share of the job's limits comes with every answer.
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

// Policies implements proto.JobsServer.
// Whoever may look at files may know what is done to them; only the superuser changes it, since it holds for everybody's files.
// The answer has all policies as they are after the change, so that a caller need not ask again.
func (s *jobsServer) Policies(ctx context.Context, r *proto.PoliciesRequest) (*proto.PoliciesResponse, error) {
	const op = "change policies"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	if changes := r.Put != nil || r.Remove != "" || r.Run; changes && !rpc.IdentityFromProto(r.Identity).Superuser(s.m.cfg.Superuser) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.PermissionDenied, op, r.Put.GetName()+r.Remove, "only the superuser may: they hold for everybody's files"))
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
