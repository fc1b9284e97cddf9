package node

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// JobWorker is a process that runs job tasks but caches no data, which keeps copy traffic off the
// workers. It has no persistent state, and listens only at executor.http.address.
type JobWorker struct {
	client  *client.Client
	jobs    *executor.Executor
	monitor *Monitor
}

// RunJobWorker runs a job-worker until ctx ends.
func RunJobWorker(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error {
	return run(ctx, h, log, "job-worker", func() (stoppable, error) {
		w, err := StartJobWorker(h, cfg, log)
		if err != nil {
			return nil, err
		}
		log.Info("job-worker is up", "masters", cfg.Client.Masters, "tasks", cfg.Executor.Tasks)
		return w, nil
	})
}

// StartJobWorker starts a job-worker for the masters in client.masters, without waiting for them.
func StartJobWorker(h host.Host, cfg *config.Config, log *slog.Logger) (_ *JobWorker, err error) {
	if cfg.Executor.Tasks == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "start job-worker", "",
			"executor.tasks is 0, so it would run nothing: add --set executor.tasks=4")
	}

	t, err := openServiceTransport(cfg.Security, security.Worker)
	if err != nil {
		return nil, err
	}

	monitor, err := NewMonitor(cfg, "job-worker", log)
	if err != nil {
		return nil, err
	}
	defer monitor.closeOnError(&err)

	h = t.Host(h)
	machine, _ := os.Hostname() // The name is used only in logs.
	name := "job-worker " + machine
	c, err := ownClient(h, cfg.Client.Masters, name)
	if err != nil {
		return nil, err
	}

	open := openForTask(c, newStoreOpener(h, drivers.Drivers{}, monitor.Metrics))
	monitor.AddClient(c)
	if err := monitor.Serve(cfg.Executor.HTTP, t, nil, nil); err != nil {
		return nil, errors.Join(err, c.Close())
	}

	jobs := startExecutor(h, cfg.Executor, c, name, open, monitor.Log)
	return &JobWorker{client: c, jobs: jobs, monitor: monitor}, nil
}

type openStoreFunc = func(context.Context, dfs.MountID) (ufs.Store, func(), error)

// openForTask returns an executor.Config.OpenStore that opens a store for each task.
func openForTask(c *client.Client, stores *storeOpener) openStoreFunc {
	return func(ctx context.Context, id dfs.MountID) (ufs.Store, func(), error) {
		m, err := jobclient.For(c).Mount(ctx, id)
		if err != nil {
			return nil, nil, err
		}

		store, err := stores.open(ctx, dfs.Path(m.Path), m.Uri, m.Options)
		if err != nil {
			return nil, nil, err
		}
		if m.ReadOnly {
			store = ufs.ReadOnly(store)
		}
		return store, func() { _ = store.Close() }, nil
	}
}

// Stop stops the job-worker. It is idempotent.
func (w *JobWorker) Stop(ctx context.Context) error {
	defer w.monitor.Close()
	return errors.Join(w.jobs.Stop(ctx), w.client.Close())
}

// ownClient returns a client that acts as the superuser and reads without filling the cache. Its
// requests are background work to the masters.
func ownClient(h host.Host, masters []string, name string) (*client.Client, error) {
	return hostclient.New(hostclient.Config{
		Host: h, Coalescer: rpc.CoalescerConfig{Background: true},
		Config: client.Config{
			Masters: masters, Name: name, Identity: dfs.Identity{User: "root", Groups: []string{"root"}},
			ReadType: dfs.ReadNoCache,
		},
	})
}

func startExecutor(
	h host.Host, c config.Executor, own *client.Client, name string, open openStoreFunc, log *slog.Logger,
) *executor.Executor {
	return executor.Start(executor.Config{
		Host: h, Client: own, Name: name, Tasks: c.Tasks, Files: c.Files, OpenStore: open, Logger: log,
	})
}
