// Package executor runs the tasks of jobs. It leases tasks from the leader and performs them
// through a client, with the permissions of each job's owner. Every worker and job-worker runs an
// executor.
//
// # Guarantees
//
//   - A task is abandoned if its lease is revoked or expires, because another executor may have it.
//   - Tasks are idempotent: finished work is detected and skipped.
//   - Each failure is reported with its reason and whether a retry can help.
//   - A move removes a source only once its copy is in the target's store, and only if the source
//     is unchanged.
//   - A copy job deletes from its target only paths that the source's under store has just reported
//     as missing.
//   - A policy that moves a file never replaces a file with other content.
//
// # Attempts
//
// An executor leases a task when it runs fewer than Config.Tasks, and makes one attempt at it. It
// renews the lease every job.RenewTime, and finally reports the result; the scheduler decides
// whether to retry. An executor has no persistent state. If it dies, its leases expire and other
// executors take over.
//
// At most Config.Tasks tasks run at a time, each with Config.Files files in flight. An attempt
// keeps one page of entries per directory level in memory.
package executor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/ufs"
)

// Config configures an Executor.
type Config struct {
	Host   host.Host
	Client *client.Client // a superuser's client, which the caller closes
	Name   string         // identifies the executor in logs
	// OpenStore returns the store of an under-store mount, and a function that releases it. Jobs
	// use it for dataset snapshots, and to look for the writers of a file before they remove it.
	OpenStore func(context.Context, dfs.MountID) (ufs.Store, func(), error)

	Tasks  int           // concurrent tasks; default 4
	Files  int           // concurrent files per task; default 16
	Wait   time.Duration // long-poll time of a Lease RPC; default 10 s
	Logger *slog.Logger
}

// Executor leases and runs tasks until it is stopped.
type Executor struct {
	c      Config
	name   string // name is unique per start, so that a restarted executor does not inherit its old leases.
	ctx    context.Context
	cancel context.CancelFunc
	slots  *host.Semaphore
	tasks  *host.Group
}

const (
	defaultTasks       = 4
	pauseAfterError    = time.Second
	finalReportTimeout = 2 * time.Second
)

// Start starts an executor in the background, without waiting for a master.
func Start(c Config) *Executor {
	c.Client = hostclient.NoFollow(c.Client) // A link must not lead a task out of its tree.
	if c.Tasks == 0 {
		c.Tasks = defaultTasks
	}
	if c.Files == 0 {
		c.Files = 16
	}
	if c.Wait == 0 {
		c.Wait = 10 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}

	x := &Executor{
		c: c, name: fmt.Sprintf("%s/%08x", c.Name, c.Host.Rand().Uint32()),
		slots: host.NewSemaphore(c.Host, int64(c.Tasks)),
		tasks: host.NewGroup(c.Host, 0),
	}

	x.ctx, x.cancel = c.Host.WithCancel(context.Background())
	// Go cannot fail, because the group has no concurrency limit.
	_ = x.tasks.Go(x.ctx, "lease-tasks", func() error { x.run(); return nil })
	return x
}

// Stop cancels the running tasks and reports them as failed attempts, so that they are reassigned
// promptly. If ctx ends first, it returns ctx's error and the shutdown continues in the background.
func (x *Executor) Stop(ctx context.Context) error {
	x.cancel()
	return dfs.Wrap(x.tasks.Wait(ctx), "stop executor", x.name)
}

// run leases and starts a task whenever fewer than Config.Tasks are running.
func (x *Executor) run() {
	for x.slots.Acquire(x.ctx, 1) == nil && x.ctx.Err() == nil {
		given, err := jobclient.For(x.c.Client).LeaseTask(x.ctx, x.name, x.c.Wait)
		if err == nil && given.Task != nil {
			_ = x.tasks.Go(x.ctx, "job-task", func() error {
				defer x.slots.Release(1)
				x.work(given)
				return nil
			})
			continue
		}

		x.slots.Release(1)
		if err != nil && x.ctx.Err() == nil {
			x.c.Logger.Debug("failed to lease a task", "error", err)
			_ = x.c.Host.Sleep(x.ctx, pauseAfterError)
		}
	}
}

// work runs one task while renewing its lease, and reports the result unless the lease was lost. If
// the report does not arrive within LeaseTime, the task is repeated.
func (x *Executor) work(given *proto.LeaseTaskResponse) {
	ctx, cancel := x.c.Host.WithCancel(x.ctx)
	defer cancel()

	t := x.newAttempt(given)
	renewing := host.NewGroup(x.c.Host, 0)
	_ = renewing.Go(ctx, "renew-lease", func() error { x.renew(ctx, cancel, t); return nil })
	report := x.perform(ctx, t)

	// ctx ends if the lease is lost or the executor stops. If the lease was lost, there is nothing
	// to report. If the executor is stopping, a report lets the leader reassign the task without
	// waiting for the lease to expire.
	revoked := ctx.Err() != nil && x.ctx.Err() == nil
	cancel()
	_ = renewing.Wait(context.Background()) // The renewal goroutine returns now that ctx is canceled.
	if revoked {
		return
	}

	last := context.WithoutCancel(x.ctx)
	done := finalReportTimeout
	if x.ctx.Err() == nil {
		last, done = x.ctx, job.LeaseTime
	}

	last, cancel = x.c.Host.WithTimeout(last, done)
	defer cancel()

	if _, err := jobclient.For(x.c.Client).ReportTask(last, report); err != nil && x.ctx.Err() == nil {
		x.c.Logger.Warn("failed to report a task's result; the task will be repeated", "job", report.Job, "task",
			report.Task, "error", err)
	}
}

// renew renews the task's lease until ctx ends, and calls giveUp if the lease is revoked or
// expires. The executor sees the expiry slightly later than the master, so two executors may
// briefly run the same task. That is safe because tasks are idempotent.
func (x *Executor) renew(ctx context.Context, giveUp context.CancelFunc, t *attempt) {
	h := x.c.Host
	for until := h.Now().Add(time.Duration(t.leaseNs)); h.Sleep(ctx, job.RenewTime) == nil; {
		bounded, cancel := h.WithTimeout(ctx, until.Sub(h.Now()))
		answer, err := jobclient.For(x.c.Client).ReportTask(bounded, t.progress())
		cancel()

		switch {
		case err == nil && !answer.Revoked:
			t.limiter.setQuota(answer.Quota)
			until = h.Now().Add(time.Duration(t.leaseNs))
		case err == nil || !h.Now().Before(until):
			giveUp()
			return
		}
	}
}

// isPermanent reports whether a retry would fail in the same way.
func isPermanent(err error) bool {
	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.AlreadyExists, dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty,
		dfs.InvalidArgument, dfs.NameTooLong,
		dfs.PermissionDenied, dfs.DataLost, dfs.ReadOnly, dfs.UnsupportedFeature, dfs.NoSpace, dfs.QuotaExceeded:
		return true
	}
	return errors.Is(err, ufs.ErrHasWriter)
}

// newAttempt prepares an attempt that runs as the job's owner.
func (x *Executor) newAttempt(given *proto.LeaseTaskResponse) *attempt {
	return &attempt{
		h: x.c.Host, c: x.c.Client.As(rpc.IdentityFromProto(given.Job.Owner)), job: given.Job, task: given.Task,
		policies: given.Policies, files: x.c.Files, superuser: x.c.Client,
		leaseNs: given.LeaseNs, executor: x.name, counts: proto.JobCounts{},
		limiter: newLimiter(x.c.Host, given.Job.Spec, given.Quota),
	}
}
