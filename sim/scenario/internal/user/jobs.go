package user

import (
	"context"

	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// RunPolicies waits for a policy run that began after the call. It returns Unavailable if that run
// fails.
func (u *User) RunPolicies(ctx context.Context) error {
	var j *proto.Job
	for range 2 { // The first run may have been in progress.
		set, err := admin.For(u.Client).RunPolicies(ctx)
		if err == nil {
			j, err = u.AwaitJob(ctx, &proto.Job{Id: set.Job})
		}
		if err != nil {
			return err
		}
	}

	if j.State != proto.JobState_JOB_DONE {
		return dfs.Errorf(dfs.Unavailable, "run policies", "", "the job ended in state %v: %s", j.State, j.Reason)
	}
	return nil
}

// RunJob submits a job, sometimes pauses it, and waits for it to finish. It returns Unavailable if
// the job fails.
func (u *User) RunJob(ctx context.Context, spec *proto.JobSpec) error {
	j, err := admin.For(u.Client).SubmitJob(ctx, spec)
	if err != nil {
		return err
	}
	return u.FinishJob(ctx, j)
}

// FinishJob is RunJob for a job that was submitted.
func (u *User) FinishJob(ctx context.Context, j *proto.Job) error {
	if u.Rand.IntN(4) == 0 {
		_, _ = admin.For(u.Client).ControlJob(ctx, j.Id, proto.ControlJobRequest_PAUSE) // fails if the job has finished
	}
	j, err := u.AwaitJob(ctx, j)
	if err == nil && j.State != proto.JobState_JOB_DONE {
		err = dfs.Errorf(dfs.Unavailable, j.Spec.Kind, j.Spec.Paths[0], "the job ended in state %v: %s %q",
			j.State, j.Reason, j.Problems)
	}
	return err
}

// AwaitJob polls a job until it has ended, and resumes it if it is paused.
func (u *User) AwaitJob(ctx context.Context, j *proto.Job) (_ *proto.Job, err error) {
	for err == nil && j.Finished == 0 {
		if j.State == proto.JobState_JOB_PAUSED {
			_, _ = admin.For(u.Client).ControlJob(ctx, j.Id, proto.ControlJobRequest_RESUME) // retried at the next poll
		}
		if err = u.Node.Sleep(ctx, spec.JobPollInterval/10); err == nil {
			j, err = admin.For(u.Client).Job(ctx, j.Id)
		}
	}
	return j, err
}
