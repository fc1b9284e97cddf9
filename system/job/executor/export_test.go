package executor

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
)

// The tests need a cluster, whose workers import this package, so they are in an external package.
// This file exports internals to them.

// Walk returns the paths below root in the range (after, last].
func Walk(
	ctx context.Context, c *client.Client, root *proto.JobRoot, after, last dfs.Path,
) (met []dfs.Path, err error) {
	w := &walk{ctx: ctx, c: c, root: root, last: last, visit: func(s *dfs.FileStatus) error {
		met = append(met, s.Path)
		return nil
	}}
	if err := w.run(after); !errors.Is(err, errEnough) {
		return met, err
	}
	return met, nil
}

// Try runs one step of a job on its first path.
func Try(ctx context.Context, c *client.Client, spec *proto.JobSpec, step proto.JobAction) *proto.ReportTaskRequest {
	t := &attempt{
		h: host.NewReal(), c: c, superuser: c, files: 4, executor: "test", job: &proto.Job{
			Spec: spec, Roots: []*proto.JobRoot{{Path: spec.Paths[0]}}, Counts: &proto.JobCounts{Found: 1},
		},
		task: &proto.JobTask{Job: 1, Id: 1, Action: step, Range: &proto.JobRange{}},
	}
	return t.run(ctx)
}

// TryStopped is like Try, but cancels the attempt when its first file starts.
func TryStopped(ctx context.Context, c *client.Client, spec *proto.JobSpec) *proto.ReportTaskRequest {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	real := actions[spec.Kind]
	defer func() { actions[spec.Kind] = real }()
	actions[spec.Kind] = func(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
		stop()
		return real(t, ctx, s)
	}
	return Try(ctx, c, spec, proto.JobAction_JOB_WORK)
}

// IsExtra reports whether pruning would remove path.
func IsExtra(ctx context.Context, c *client.Client, spec *proto.JobSpec, path dfs.Path) (bool, error) {
	p := &pruning{t: &attempt{c: c, job: &proto.Job{Spec: spec}}, ctx: ctx}
	return p.isExtra(path)
}

// ListAll runs all listings of a job.
func ListAll(
	ctx context.Context, c *client.Client, spec *proto.JobSpec, roots []*proto.JobRoot,
) (reports []*proto.ReportTaskRequest) {
	next := &proto.JobRange{}
	for {
		t := &attempt{
			h: host.NewReal(), c: c, superuser: c, files: 4, executor: "test",
			job:  &proto.Job{Spec: spec, Roots: roots, Counts: &proto.JobCounts{}},
			task: &proto.JobTask{Job: 1, Action: proto.JobAction_JOB_LIST, Range: next},
		}

		r := t.run(ctx)
		reports = append(reports, r)
		if r.Error != nil || r.End {
			return reports
		}
		next = r.Next
	}
}

// TryTask runs the given task with the given policies.
func TryTask(
	ctx context.Context, c *client.Client, j *proto.Job, task *proto.JobTask, policies ...*proto.Policy,
) *proto.ReportTaskRequest {
	t := &attempt{
		h: host.NewReal(), c: c, superuser: c, files: 4, executor: "test", job: j, task: task, policies: policies,
	}
	return t.run(ctx)
}

// Enforce applies a policy to the version of a file that s describes.
func Enforce(ctx context.Context, c *client.Client, s *dfs.FileStatus, p *proto.Policy) error {
	t := &attempt{
		h: host.NewReal(), c: c, superuser: c, policies: []*proto.Policy{p},
		job: &proto.Job{Spec: &proto.JobSpec{Kind: job.Enforce}},
	}
	_, err := enforce(t, ctx, s)
	return err
}

// RemoveMoved is the last step of moving the file s.
func RemoveMoved(ctx context.Context, c *client.Client, s *dfs.FileStatus) error {
	return (&attempt{c: c}).removeVersion(ctx, s)
}

// noSleepHost is a host whose Sleep returns immediately.
type noSleepHost struct{ host.Host }

// Sleep implements host.Host.
func (noSleepHost) Sleep(ctx context.Context, _ time.Duration) error { return ctx.Err() }

// Check runs a check job on the first path in spec. If not nil, the function fails is called before
// each comparison and may inject an error, and the function looks is called before each namespace
// read.
func Check(
	ctx context.Context, c *client.Client, spec *proto.JobSpec, fails func(dfs.Path) error, looks func(),
) *proto.ReportTaskRequest {
	spec.Kind = job.Consistency
	real, known := actions[spec.Kind], noSync
	defer func() { actions[spec.Kind], noSync = real, known }()

	if fails != nil {
		actions[spec.Kind] = func(t *attempt, ctx context.Context, s *dfs.FileStatus) (outcome, error) {
			if err := fails(s.Path); err != nil {
				return outcome{}, err
			}
			return real(t, ctx, s)
		}
	}

	if looks != nil {
		var mu sync.Mutex // The walk runs concurrently with the comparison.
		noSync = func() client.SyncOption {
			mu.Lock()
			defer mu.Unlock()
			looks()
			return known()
		}
	}

	t := &attempt{
		h: noSleepHost{host.NewReal()}, c: c, files: 1, executor: "test",
		job:  &proto.Job{Spec: spec, Roots: []*proto.JobRoot{{Path: spec.Paths[0]}}, Counts: &proto.JobCounts{}},
		task: &proto.JobTask{Job: 1, Id: 1, Action: proto.JobAction_JOB_WORK, Range: &proto.JobRange{}},
	}
	return t.run(ctx)
}

// CopyAround copies or moves the file s, and calls between once the counterpart of the job's source
// is prepared.
func CopyAround(ctx context.Context, c *client.Client, spec *proto.JobSpec, s *dfs.FileStatus, between func()) error {
	t := &attempt{h: host.NewReal(), c: c, job: &proto.Job{Spec: spec}}
	if _, err := t.copyDirectory(ctx, dfs.Path(spec.Paths[0])); err != nil {
		return err
	}

	between()
	_, err := actions[spec.Kind](t, ctx, s)
	return err
}
