package admin

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// SubmitJob validates and submits a job that runs with the caller's identity. It returns once the
// job is recorded. Retries do not create duplicates.
func (c *Client) SubmitJob(ctx context.Context, spec *pb.JobSpec) (*pb.Job, error) {
	request := &pb.SubmitJobRequest{
		Spec: spec, Identity: c.view.ReadCaller.Identity, Nonce: c.view.Conn.Host.Rand().Uint64() | 1,
	}
	return session.CallJobs(ctx, c.view.Conn, "submit job", c.view.Conn.Config.Timeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.Job, error) {
		return jobs.Submit(ctx, request)
	})
}

// Job returns the state of a job. It returns NotFound if the job never existed, or ended so long
// ago that the master has discarded its record.
func (c *Client) Job(ctx context.Context, id uint64) (*pb.Job, error) {
	return session.CallJobs(ctx, c.view.Conn, "find job", session.JobCallTimeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.Job, error) {
		return jobs.Get(ctx, &pb.GetJobRequest{Identity: c.view.ReadCaller.Identity, Id: id})
	})
}

// RunJob submits a job and waits for it. If the job does not succeed, RunJob returns it together
// with its JobError. The job continues if ctx ends, and waits for as long as there is no executor.
func (c *Client) RunJob(ctx context.Context, spec *pb.JobSpec) (*pb.Job, error) {
	const firstPause, maxPause = 5 * time.Millisecond, 300 * time.Millisecond
	j, err := c.SubmitJob(ctx, spec)
	for pause := firstPause; err == nil && j.Finished == 0; pause = min(pause+pause/4, maxPause) {
		if err := c.view.Conn.Host.Sleep(ctx, pause); err != nil {
			return nil, dfs.Errorf(dfs.KindOf(err), spec.Kind, spec.Paths[0],
				"job %d is still running; its last error was: %s", j.Id, cmp.Or(j.LastRetry, "none"))
		}
		j, err = c.Job(ctx, j.Id)
	}

	if err != nil {
		return nil, err
	}
	return j, JobError(j)
}

// JobError returns nil if a finished job has succeeded, and otherwise an error with the kind of its
// first failure.
func JobError(j *pb.Job) error {
	if j.State == pb.JobState_JOB_DONE {
		return nil
	}
	return dfs.Errorf(dfs.Kind(j.ErrorKind), fmt.Sprintf("job %d", j.Id), "", "%s", cmp.Or(j.Reason, JobState(j)))
}

// Jobs yields the caller's ended or active jobs, newest first. An error ends the sequence.
func (c *Client) Jobs(ctx context.Context, ended bool) iter.Seq2[*pb.Job, error] {
	return func(yield func(*pb.Job, error) bool) {
		request := &pb.ListJobsRequest{Identity: c.view.ReadCaller.Identity, History: ended}
		for more := true; more; {
			page, err := session.CallJobs(ctx, c.view.Conn, "list jobs", session.JobCallTimeout, func(
				ctx context.Context, jobs pb.JobsClient,
			) (*pb.ListJobsResponse, error) {
				return jobs.List(ctx, request)
			})
			if err != nil {
				yield(nil, err)
				return
			}

			for _, j := range page.Jobs {
				if !yield(j, nil) {
					return
				}
				request.Before = j.Id
			}
			more = page.More
		}
	}
}

// ControlJob pauses, resumes or cancels a job, and returns its new state. It returns Conflict if
// the job has ended.
func (c *Client) ControlJob(ctx context.Context, id uint64, action pb.ControlJobRequest_Action) (*pb.Job, error) {
	return session.CallJobs(ctx, c.view.Conn, "control job", session.JobCallTimeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.Job, error) {
		return jobs.Control(ctx, &pb.ControlJobRequest{Identity: c.view.ReadCaller.Identity, Id: id, Action: action})
	})
}

// Policies returns the cluster's policies in order.
func (c *Client) Policies(ctx context.Context) (*pb.PolicySet, error) {
	return c.policies(ctx, "list policies", &pb.PoliciesRequest{})
}

// PutPolicy adds p to the ordered list of policies, replacing any policy of the same name. p is
// inserted ahead of the policy whose name is before, or at the end if before is empty.
func (c *Client) PutPolicy(ctx context.Context, p *pb.Policy, before string) (*pb.PolicySet, error) {
	return c.policies(ctx, "add policy", &pb.PoliciesRequest{Put: p, Before: before})
}

// PreviewPolicy returns the policies as they would be after PutPolicy, or the error that PutPolicy
// would return. It changes nothing.
func (c *Client) PreviewPolicy(ctx context.Context, p *pb.Policy, before string) (*pb.PolicySet, error) {
	return c.policies(ctx, "add policy", &pb.PoliciesRequest{Put: p, Before: before, DryRun: true})
}

// RemovePolicy removes a policy, and starts a policy run. It may return NotFound if a response
// was lost and the call was retried.
func (c *Client) RemovePolicy(ctx context.Context, name string) (*pb.PolicySet, error) {
	return c.policies(ctx, "remove policy", &pb.PoliciesRequest{Remove: name})
}

// RunPolicies starts a round of policy enforcement, or queues one after the current round. The
// result names the round's job.
func (c *Client) RunPolicies(ctx context.Context) (*pb.PolicySet, error) {
	return c.policies(ctx, "run policies", &pb.PoliciesRequest{Run: true})
}

func (c *Client) policies(ctx context.Context, op string, request *pb.PoliciesRequest) (*pb.PolicySet, error) {
	request.Identity = c.view.ReadCaller.Identity
	answer, err := session.CallJobs(ctx, c.view.Conn, op, session.JobCallTimeout, func(
		ctx context.Context, jobs pb.JobsClient,
	) (*pb.PoliciesResponse, error) {
		return jobs.Policies(ctx, request)
	})
	return answer.GetSet(), err
}

// PersistStatus yields the files at or below path that are waiting to be persisted and that the
// caller may list, in inode order. An error ends the sequence.
//
// It works while the under store is down. Each call scans the cluster's whole persist queue.
func (c *Client) PersistStatus(ctx context.Context, path dfs.Path) iter.Seq2[*pb.PendingFile, error] {
	return func(yield func(*pb.PendingFile, error) bool) {
		request := &pb.PersistStatusRequest{Identity: c.view.ReadCaller.Identity, Path: string(path)}
		for more := true; more; more = request.From != 0 {
			page, err := session.CallJobs(ctx, c.view.Conn, "list pending files", session.JobCallTimeout, func(
				ctx context.Context, jobs pb.JobsClient,
			) (*pb.PersistStatusResponse, error) {
				return jobs.PersistStatus(ctx, request)
			})
			if err != nil {
				yield(nil, err)
				return
			}

			for _, f := range page.Files {
				if !yield(f, nil) {
					return
				}
			}
			request.From = page.Next
		}
	}
}

// JobAttributes returns the changes in the form that a setattr job takes.
func JobAttributes(a client.Attributes) *pb.SetAttribute { return session.Attributes(a).Message() }
