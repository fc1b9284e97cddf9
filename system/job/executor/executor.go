// Package executor does the work of jobs. It leases tasks from the leading master, a bounded number at a time, and acts
// through a client on behalf of each job's owner: it can do what its owner could, and sees what any client sees. Workers have
// one, and so has a job-worker; the master and package job know what there is to do.
//
//	INV-1  A task that its master has revoked, or not prolonged for a lease's time, is given up: somebody else may have it.
//	INV-2  Doing a task again does no harm: what is done already is found to be so and left alone.
//	INV-3  What failed is reported with the reason, and whether another try can help.
//	INV-4  A file that moves to another store goes only once its copy is in that store, and if it is still what was copied.
//	INV-5  Pruning removes only what the source's own store has just said that it does not have.
//	INV-6  What a policy has moved no job replaces or takes away from its link. Only a policy about that place itself lets it expire alone.
//
// # A task's life
//
// An executor asks for a task when it has room for one, and then makes one try of it (type try): a listing, a range of
// files, or the job's last step. Beside the try it reports every job.RenewTime that it goes on. The last report has the
// counts, what went wrong, and whether another try may help; the scheduler decides whether there is one.
//
// An executor that dies says nothing. Its leases run out, others get its tasks, and find done what was done (INV-2). It
// has no state on a disk, and nothing to clean up when it starts again.
//
// At most Config.Tasks tasks run at a time, with Config.Files files each. What a try keeps in memory is a page of
// entries for each level of the tree, some texts for people, and the tasks that it has found or the files that it waits
// for.
package executor

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config is what an executor is made of. Zero fields of the second part take the defaults.
type Config struct {
	Host   host.Host
	Client *client.Client // the superuser's; it stays the caller's to close
	Name   string         // for people who read logs

	Tasks  int           // at a time; 4
	Files  int           // of one task at a time; 16
	Wait   time.Duration // for a task, in one question; 10 s
	Logger *slog.Logger
}

// Executor works until it is stopped.
// A task has its slot before it is leased, so that none waits here while another executor could begin it.
type Executor struct {
	c      Config
	name   string // of this life: a former one's leases are not its own
	ctx    context.Context
	cancel context.CancelFunc
	slots  *host.Semaphore
	tasks  *host.Group
}

// Pauses after a question that failed: the client has tried for a while by itself.
const (
	pauseAfterError = time.Second
	pauseOldMaster  = time.Minute // that knows no jobs
	farewellTimeout = 2 * time.Second
)

// Start begins to ask for tasks. It does not wait for a master.
func Start(c Config) *Executor {
	if c.Tasks == 0 {
		c.Tasks = 4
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
	x := &Executor{c: c, name: fmt.Sprintf("%s/%08x", c.Name, c.Host.Rand().Uint32()), slots: host.NewSemaphore(c.Host, int64(c.Tasks)),
		tasks: host.NewGroup(c.Host, 0)}
	x.ctx, x.cancel = c.Host.WithCancel(context.Background())
	_ = x.tasks.Go(x.ctx, "lease-tasks", func() error { x.run(); return nil }) // a group without a limit takes every task
	return x
}

// Stop gives up what is being done, and tells the master so. ctx bounds the wait for that.
// Each of them counts as a try, and is given out again after a pause. An error is ctx's: the work ends all the same,
// behind the caller's back.
func (x *Executor) Stop(ctx context.Context) error {
	x.cancel()
	return dfs.Wrap(x.tasks.Wait(ctx), "stop executor", x.name)
}

// run asks one question at a time, while there is room for a task.
func (x *Executor) run() {
	for x.slots.Acquire(x.ctx, 1) == nil && x.ctx.Err() == nil {
		given, err := x.c.Client.LeaseTask(x.ctx, x.name, x.c.Wait)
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
			x.c.Logger.Debug("no task could be asked for", "error", err)
			pause := pauseAfterError
			if dfs.IsKind(err, dfs.UnsupportedFeature) {
				pause = pauseOldMaster
			}
			_ = x.c.Host.Sleep(x.ctx, pause)
		}
	}
}

// work does one task, and reports beside it that it goes on.
// A task that was taken away is not reported: what it has done stays, and whoever has it now finds it so. A report that
// gets lost makes the lease run out, and the task is done again. It is tried for LeaseTime: after that somebody else may
// have the task.
func (x *Executor) work(given *proto.LeaseTaskResponse) {
	ctx, cancel := x.c.Host.WithCancel(x.ctx)
	defer cancel()
	t := x.newTry(given)
	renewing := host.NewGroup(x.c.Host, 0)
	_ = renewing.Go(ctx, "renew-lease", func() error { x.renew(ctx, cancel, t); return nil })
	report := t.run(ctx)
	// The context may have ended for two reasons: the lease is lost, and then nobody is to hear of the work; or the
	// executor stops, and then the master is told, so that others need not wait for the lease's end.
	revoked := ctx.Err() != nil && x.ctx.Err() == nil
	cancel()
	_ = renewing.Wait(context.Background()) // it ends with ctx
	if revoked {
		return
	}
	last, done := context.WithoutCancel(x.ctx), farewellTimeout
	if x.ctx.Err() == nil {
		last, done = x.ctx, job.LeaseTime
	}
	last, cancel = x.c.Host.WithTimeout(last, done)
	defer cancel()
	if _, err := x.c.Client.ReportTask(last, report); err != nil && x.ctx.Err() == nil {
		x.c.Logger.Warn("a task's end could not be reported: it will be done again", "job", report.Job, "task", report.Task, "error", err)
	}
}

// renew prolongs a lease until ctx ends, and ends the work when it cannot (INV-1).
// A report that fails is no reason to stop while the lease lasts. The time counts from when the answer came, which is a
// little later than the master's: two executors may work on a task for that long, which INV-2 allows.
func (x *Executor) renew(ctx context.Context, giveUp context.CancelFunc, t *try) {
	h := x.c.Host
	for until := h.Now().Add(time.Duration(t.leaseNs)); h.Sleep(ctx, job.RenewTime) == nil; {
		bounded, cancel := h.WithTimeout(ctx, until.Sub(h.Now()))
		answer, err := x.c.Client.ReportTask(bounded, t.progress())
		cancel()
		switch {
		case err == nil && !answer.Revoked:
			t.budget.set(answer.Share)
			until = h.Now().Add(time.Duration(t.leaseNs))
		case err == nil || !h.Now().Before(until):
			giveUp()
			return
		}
	}
}

// lasting tells whether another try would fail in the same way, whoever makes it.
// What is not listed here is worth another try: kinds that a newer cluster has among them.
func lasting(err error) bool {
	switch dfs.KindOf(err) {
	case dfs.NotFound, dfs.AlreadyExists, dfs.NotDirectory, dfs.IsDirectory, dfs.NotEmpty, dfs.InvalidArgument, dfs.NameTooLong,
		dfs.PermissionDenied, dfs.DataLost, dfs.ReadOnly, dfs.UnsupportedFeature, dfs.NoSpace:
		return true
	}
	return false
}

// newTry prepares one try of a task.
// Its client is a view of the executor's with the identity of the job's owner, and needs no closing.
func (x *Executor) newTry(given *proto.LeaseTaskResponse) *try {
	return &try{
		h: x.c.Host, c: x.c.Client.As(rpc.IdentityFromProto(given.Job.Owner)), job: given.Job, task: given.Task, policies: given.Policies, files: x.c.Files,
		leaseNs: given.LeaseNs, executor: x.name, counts: proto.JobCounts{}, budget: newBudget(x.c.Host, given.Job.Spec, given.Share),
	}
}
