package ops

import (
	"context"
	"time"

	"github.com/forebay/forebay/sim/scenario/internal/user"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// This file has the administrative operations. Most of them require job executors.

// submitJob runs persist, copy, move and consistency jobs on a small tree. A job may fail under
// faults, but a job that reports success must have done its work.
func submitJob(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	from := dir.Join("from")
	synced := dir.Join("synced")
	moved := dir.Join("moved")
	f, extra := u.NewFile(from+"/d/f", 100), u.NewFile(synced+"/e/extra", 100)
	run := func(j spec.Job) func() error { return func() error { return runJob(ctx, u, j) } }
	return u.RunSteps("job", dir,
		func() error { return u.Put(ctx, f.Name, f) },
		func() error { return u.Put(ctx, extra.Name, extra) },
		run(spec.Job{Kind: job.Persist, Path: string(from)}),
		func() error { u.Run.CheckStored(u.ID, f.Name, f); return nil },
		run(spec.Job{Kind: job.Copy, Path: string(from), Target: string(synced), Delete: true}),
		func() error { return u.CheckAbsent(ctx, extra.Name) },
		run(spec.Job{Kind: job.Move, Path: string(synced), Target: string(moved), Verify: true}),
		func() error { return u.CheckAbsent(ctx, synced+"/d/f") },
		func() error { return u.ReadAndCheck(ctx, moved+"/d/f", f) },
		run(spec.Job{Kind: job.Consistency, Path: string(dir), Data: true}),
	)
}

// mirror runs a copy job with --delete while the under store fails every request for one source
// path. The job must not delete the file of that name in the target, because an error does not
// prove that the source lacks the file. Once the under store recovers, the job must delete it.
func mirror(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	from, to := dir.Join("from"), dir.Join("to")
	f, extra := u.NewFile(from+"/f", 100), u.NewFile(to+"/extra", 100)
	f.WriteType, extra.WriteType = dfs.WriteCacheThrough, dfs.WriteThrough
	spec := spec.Job{Kind: job.Copy, Path: string(from), Target: string(to), Delete: true}
	kind, _ := user.Choose(u, []dfs.Kind{dfs.PermissionDenied, dfs.UnderStore, dfs.Unavailable})
	return u.RunSteps("mirror", dir,
		func() error { return u.Put(ctx, f.Name, f) },
		func() error { return u.Put(ctx, extra.Name, extra) },
		func() error {
			repair := u.Run.Cluster.Store.Break(string(from[1:])+"/extra", kind)
			j, err := admin.For(u.Client).SubmitJob(ctx, spec.Spec())
			if err == nil {
				err = u.Node.Sleep(ctx, 4*time.Second)
			}

			u.Run.CheckStored(u.ID, extra.Name, extra)
			repair()
			if err == nil {
				j, err = u.AwaitJob(ctx, j)
			}
			if err == nil && j.State != proto.JobState_JOB_DONE {
				err = runJob(ctx, u, spec)
			}
			return err
		},
		func() error { return u.CheckAbsent(ctx, extra.Name) },
		func() error { return u.ReadAndCheck(ctx, to+"/f", f) },
	)
}

// pinByPolicy adds a policy that pins two files, of which the user has pinned one, and removes it
// again. Only the user's pin may remain.
func pinByPolicy(ctx context.Context, u *user.User) error {
	dir := u.Scratch()
	own, other := string(dir.Join("own")), string(dir.Join("other"))
	policy := &proto.Policy{Name: dir.Name(), Pattern: string(dir), Pin: new(true)}
	operator := admin.For(u.Client)

	create := func(p string) func() error {
		return func() error {
			_, err := u.Client.CreateEmpty(ctx, p, client.WithParents(), client.WithWriteType(dfs.WriteMustCache))
			return err
		}
	}

	check := func(p string, want bool) func() error {
		return func() error {
			s, err := u.Client.Stat(ctx, p)
			// After a fault, an executor that has lost its task may still apply an old policy.
			if err == nil && s.Pinned != want && (want || u.Run.FaultFree()) {
				u.Run.Violations.Report("acknowledged", "client %d: %s has pinned=%v after a policy run",
					u.ID, p, s.Pinned)
			}
			return err
		}
	}

	remove := func() error {
		if _, err := operator.RemovePolicy(ctx, policy.Name); !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
		return nil // The call was retried.
	}
	run := func() error { return u.RunPolicies(ctx) }

	return u.RunSteps("policy", dir,
		create(own), create(other),
		func() error { return u.Client.Pin(ctx, own) },
		func() error { _, err := operator.PutPolicy(ctx, policy, ""); return err },
		run, check(other, true),
		remove, run, check(other, false), check(own, true),
	)
}

// runJob is User.RunJob for a job of a scenario.
func runJob(ctx context.Context, u *user.User, j spec.Job) error { return u.RunJob(ctx, j.Spec()) }

// drain decommissions a worker for three seconds and then recommissions it, which must not lose
// data. Only the first user does this, and only if enough workers remain for writes.
func drain(ctx context.Context, u *user.User) error {
	if u.ID != 0 || u.Run.Spec.Workers <= max(u.Run.Spec.Replicas, 1) || u.Run.Draining {
		return nil
	}

	u.Run.Draining = true
	defer func() { u.Run.Draining = false }()

	workers, err := admin.For(u.Client).Workers(ctx)
	w, ok := user.Choose(u, workers)
	if !ok {
		return err
	}

	if _, err = admin.For(u.Client).Decommission(ctx, string(w.ID)); err == nil {
		err = u.Node.Sleep(ctx, 3*time.Second)
	}
	if err != nil {
		return err
	}
	return user.Recommission(ctx, u.Client)
}

// persistStatus lists the files in the user's home that await persistence. A written-through file
// must never appear.
func persistStatus(ctx context.Context, u *user.User) error {
	if u.Tree.Len() == 0 {
		return nil
	}

	for waiting, err := range admin.For(u.Client).PersistStatus(ctx, u.Home()) {
		if err != nil {
			return err
		}
		if f := u.Tree.File(dfs.Path(waiting.Path)); f != nil && f.WrittenThrough() {
			u.Run.Violations.Report("persisted", "client %d: %s was written with %v, but is listed as %v",
				u.ID, waiting.Path, f.WriteType, waiting)
		}
	}
	return nil
}
