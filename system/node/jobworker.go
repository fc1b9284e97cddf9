package node

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job/executor"
)

// JobWorker is a process that does the tasks of jobs and holds no data: bytes that are copied pass through it, and not through the executors of workers
// that are to serve readers. It listens nowhere and keeps nothing on a disk, so that any number of them can come and go.
type JobWorker struct {
	client *client.Client
	jobs   *executor.Executor
}

// RunJobWorker runs one until ctx ends; then it gives its tasks back.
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

// StartJobWorker needs no master to start: it asks those of client.masters for as long as it runs.
func StartJobWorker(h host.Host, cfg *config.Config, log *slog.Logger) (*JobWorker, error) {
	if cfg.Executor.Tasks == 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "start job-worker", "", "executor.tasks is 0, which is for workers: add --set executor.tasks=4")
	}
	machine, _ := os.Hostname() // for people who read logs
	name := "job-worker " + machine
	c, err := ownClient(h, cfg.Client.Masters, name)
	if err != nil {
		return nil, err
	}
	return &JobWorker{client: c, jobs: startExecutor(h, cfg.Executor, c, name, log)}, nil
}

// Stop may be called more than once.
func (w *JobWorker) Stop(ctx context.Context) error {
	return errors.Join(w.jobs.Stop(ctx), w.client.Close())
}

// ownClient is how a process of the cluster reads: as its own user, and without moving anything in the caches.
func ownClient(h host.Host, masters []string, name string) (*client.Client, error) {
	user, group := processUser()
	return client.New(client.Config{Host: h, Masters: masters, Name: name, Identity: dfs.Identity{User: user, Groups: []string{group}}, ReadType: dfs.ReadNoCache})
}

func startExecutor(h host.Host, c config.Executor, own *client.Client, name string, log *slog.Logger) *executor.Executor {
	return executor.Start(executor.Config{Host: h, Client: own, Name: name, Tasks: c.Tasks, Files: c.Files, Logger: log})
}
