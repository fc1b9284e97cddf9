package client

import (
	"context"
	"iter"
	"time"

	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// jobCallTimeout bounds one question to one master, besides what it is asked to wait.
const jobCallTimeout = 5 * time.Second

// SubmitJob has the cluster do something in the background, on behalf of this identity. It returns when the job is on record,
// once, whatever became of earlier tries. What can be known to go wrong is refused before that.
func (c *Client) SubmitJob(ctx context.Context, spec *pb.JobSpec) (*pb.Job, error) {
	request := &pb.SubmitJobRequest{Spec: spec, Identity: c.reads.Identity, Nonce: c.core.h.Rand().Uint64() | 1}
	return askJobs(ctx, c.core, "submit job", c.core.cfg.Timeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.Job, error) {
		return jobs.Submit(ctx, request)
	})
}

// Job tells how a job goes. NotFound: there is none, or its history is gone.
func (c *Client) Job(ctx context.Context, id uint64) (*pb.Job, error) {
	return askJobs(ctx, c.core, "find job", jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.Job, error) {
		return jobs.Get(ctx, &pb.GetJobRequest{Identity: c.reads.Identity, Id: id})
	})
}

// Jobs yields the jobs that this identity may see, the newest first: those that have ended, or those that have not. The
// error comes last, with a nil job.
func (c *Client) Jobs(ctx context.Context, ended bool) iter.Seq2[*pb.Job, error] {
	return func(yield func(*pb.Job, error) bool) {
		request := &pb.ListJobsRequest{Identity: c.reads.Identity, History: ended}
		for more := true; more; {
			page, err := askJobs(ctx, c.core, "list jobs", jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.ListJobsResponse, error) {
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

// ControlJob pauses, resumes or cancels a job, and tells how it is then. Conflict: it has ended.
func (c *Client) ControlJob(ctx context.Context, id uint64, action pb.ControlJobRequest_Action) (*pb.Job, error) {
	return askJobs(ctx, c.core, "control job", jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.Job, error) {
		return jobs.Control(ctx, &pb.ControlJobRequest{Identity: c.reads.Identity, Id: id, Action: action})
	})
}

// LeaseTask is for executors: it waits for a task, up to wait. An answer without a task says that there was none.
func (c *Client) LeaseTask(ctx context.Context, executor string, wait time.Duration) (*pb.LeaseTaskResponse, error) {
	return askJobs(ctx, c.core, "lease task", wait+jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.LeaseTaskResponse, error) {
		return jobs.Lease(ctx, &pb.LeaseTaskRequest{Executor: executor, WaitNs: int64(wait)})
	})
}

// ReportTask is for executors: it prolongs a lease or ends it. It may be sent again.
func (c *Client) ReportTask(ctx context.Context, report *pb.ReportTaskRequest) (*pb.ReportTaskResponse, error) {
	return askJobs(ctx, c.core, "report task", jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.ReportTaskResponse, error) {
		return jobs.Report(ctx, report)
	})
}

// askJobs asks the leader, wherever it moves, until it answers or time runs out. Each try has its own time, so that a machine
// which died silently is given up for the next one. All questions may be asked again.
func askJobs[T any](ctx context.Context, c *core, op string, try time.Duration, ask func(context.Context, pb.JobsClient) (T, error)) (T, error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	retry := c.newRetrier(ctx)
	for {
		answer, err := askLeader(ctx, c, try, ask)
		if err == nil || !worthRetry(err) {
			return answer, dfs.Wrap(err, op, "")
		}
		ended := c.ended(ctx)
		if ended == nil {
			ended = retry.wait(ctx)
		}
		if ended != nil {
			return answer, dfs.Wrap(gaveUp(ended, err), op, "")
		}
	}
}

// askLeader is one try, at the master that probably leads.
func askLeader[T any](ctx context.Context, c *core, try time.Duration, ask func(context.Context, pb.JobsClient) (T, error)) (answer T, err error) {
	m, err := c.leader()
	if err != nil {
		return answer, err
	}
	conn, err := c.conns.Get(m.address)
	if err != nil {
		return answer, err
	}
	bounded, cancel := c.h.WithTimeout(ctx, try)
	defer cancel()
	answer, err = ask(bounded, pb.NewJobsClient(conn))
	if err = rpc.FromStatus(err); err == nil {
		return answer, nil
	}
	silent := dfs.IsKind(err, dfs.DeadlineExceeded) && ctx.Err() == nil
	if silent || dfs.IsKind(err, dfs.NotLeader) || dfs.IsKind(err, dfs.Unavailable) {
		c.masters.failed(m.address, leaderHint(err))
		err = atAddress(err, m.address)
	}
	return answer, err
}

// Policies tells the rules that the cluster holds files to, the first one first.
func (c *Client) Policies(ctx context.Context) (*pb.PolicySet, error) {
	return c.policies(ctx, "list policies", &pb.PoliciesRequest{})
}

// PutPolicy adds a rule at the end, or before the one of that name; one that has its name already is replaced. Files are held to it
// from then on, in rounds.
func (c *Client) PutPolicy(ctx context.Context, p *pb.Policy, before string) (*pb.PolicySet, error) {
	return c.policies(ctx, "add policy", &pb.PoliciesRequest{Put: p, Before: before})
}

// RemovePolicy removes a rule; what it has done to files stays. A retry after a lost answer may find it gone, which is NotFound.
func (c *Client) RemovePolicy(ctx context.Context, name string) (*pb.PolicySet, error) {
	return c.policies(ctx, "remove policy", &pb.PoliciesRequest{Remove: name})
}

// RunPolicies begins a round now, or another one behind the present one. The answer names its job, or the present one's.
func (c *Client) RunPolicies(ctx context.Context) (*pb.PolicySet, error) {
	return c.policies(ctx, "run policies", &pb.PoliciesRequest{Run: true})
}

// policies sends a question about policies, or a change of them, and gives the set as it is afterwards.
func (c *Client) policies(ctx context.Context, op string, request *pb.PoliciesRequest) (*pb.PolicySet, error) {
	request.Identity = c.reads.Identity
	answer, err := askJobs(ctx, c.core, op, jobCallTimeout, func(ctx context.Context, jobs pb.JobsClient) (*pb.PoliciesResponse, error) {
		return jobs.Policies(ctx, request)
	})
	return answer.GetSet(), err
}
