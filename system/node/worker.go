package node

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/format"
	"github.com/forebay/forebay/system/format0"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/job/executor"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/ufs/drivers"
	"github.com/forebay/forebay/system/version"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/tier"
)

// positionInterval is worker.Config.PositionInterval. ext4 commits its journal as often anyway.
const positionInterval = 5 * time.Second

// Worker is a running worker process: the gRPC and HTTP servers, the worker itself, a job executor,
// and a client for reading from other workers. Its methods are safe for concurrent use.
type Worker struct {
	h        host.Host
	worker   *worker.Worker // nil if the tiers could not be opened
	server   host.Server
	address  string // advertised address
	monitor  *Monitor
	security *serverSecurity
	client   *client.Client // for jobs and for reading from other workers
	jobs     *executor.Executor
	drain    config.Drain
	oneMount bool
	stop     once
}

// RunWorker runs a worker until ctx is canceled. It then waits for the writes in progress, for up
// to worker.drain.timeout, and stops the worker within stopTimeout.
func RunWorker(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error {
	if err := awaitConvertedMaster(ctx, h, &cfg.Worker, log); err != nil || ctx.Err() != nil {
		return err
	}

	return run(ctx, h, log, "worker", func() (stoppable, error) {
		w, err := StartWorker(h, cfg, log, drivers.Drivers{})
		if err != nil {
			return nil, err
		}
		log.Info("worker is up", "worker", w.worker.ID(), "address", w.address, "http", w.monitor.http.Addr())
		return w, nil
	})
}

// StartWorker recovers a worker's tiers and starts serving. It needs no master, and registers with
// one in the background. Recovery has no timeout; clients that connect wait until it is done. On
// error, all ports and files are released.
func StartWorker(h host.Host, cfg *config.Config, log *slog.Logger, d drivers.Drivers) (*Worker, error) {
	return startWorker(h, cfg, log, d, false)
}

// startWorker implements StartWorker. oneMount is dataserver.Config.OneMount.
func startWorker(
	h host.Host, cfg *config.Config, log *slog.Logger, d drivers.Drivers, oneMount bool,
) (_ *Worker, err error) {
	if err := checkWorkerFormat(h, &cfg.Worker); err != nil {
		return nil, err
	}

	monitor, err := NewMonitor(cfg, "worker", log)
	if err != nil {
		return nil, err
	}
	defer monitor.closeOnError(&err)

	log = monitor.Log
	c := &cfg.Worker
	_, port, _ := net.SplitHostPort(c.Address)
	secure, err := openSecurity(h, cfg.Security, security.Worker, "worker-"+port, log,
		[2]string{"worker.address", c.Address})
	if err != nil {
		return nil, err
	}

	h = secure.Host(h)
	server, err := host.ListenForData(h, c.Address)
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "start worker", c.Address, "%v", err)
	}

	w := &Worker{h: h, server: server, security: secure, monitor: monitor, drain: c.Drain, oneMount: oneMount}
	requests := monitor.Metrics.Part("worker").Requests("RPCs, each of which may be a whole stream", kindResults)

	if err := w.open(cfg, newStoreOpener(h, d, monitor.Metrics), log); err != nil {
		ctx, cancel := h.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		_ = w.Stop(ctx) // The error from open is the relevant one.
		return nil, err
	}

	w.worker.Register(monitor.observe(server, requests))
	server.Serve()
	w.worker.Start()
	if cfg.Executor.Tasks > 0 {
		w.jobs = startExecutor(h, cfg.Executor, w.client, string(w.worker.ID()), w.worker.BorrowStore, log)
	}
	return w, nil
}

// open creates the client, recovers the tiers and starts the HTTP server. The HTTP server starts
// last, so a health check succeeds only after recovery. On error, the caller must call Stop.
func (w *Worker) open(cfg *config.Config, stores *storeOpener, log *slog.Logger) error {
	c := &cfg.Worker
	var err error
	w.address, err = advertisedAddress(c.Advertise, c.Address, w.server.Addr(), "")
	if err != nil {
		return err
	}

	w.client, err = ownClient(w.h, c.Masters, "worker "+w.address)
	if err != nil {
		return err
	}

	if err := disk.MakePrivateDir(disk.Real, c.Dir); err != nil {
		return dirError(err, "start worker", c.Dir, "worker.dir")
	}

	settings := wiring.ConfigureWorker(c, worker.Config{
		Host: w.h, Dir: c.Dir, Address: w.address, Masters: c.Masters, Version: version.Version, Logger: log,
		Security: w.security.config, ReadRemote: wiring.ReadRemote(w.client),
		Pin: fuseclient.For(w.client).ClusterPin(), Resolve: hostclient.SnapshotResolver(w.client),
		OpenUFS: func(ctx context.Context, m *proto.Mount) (ufs.Store, error) {
			return stores.open(ctx, dfs.Path(m.Path), m.Uri, m.Options)
		},
		Diagnostics: w.monitor.diagnostics, Machine: cfg.Locality.Machine, Zone: cfg.Locality.Zone,
		PositionInterval: positionInterval, ConvertTier: format0.ConvertTier,
	})

	settings.Data.OneMount = w.oneMount
	if cfg.Security.Private { // A shared leader must not get a request for each miss in a snapshot.
		settings.Fetch.ReadLive = wiring.ReadLive(w.h, w.client)
	}

	makeAbsolute(settings.Tiers)
	w.worker, err = worker.New(context.Background(), settings)
	if err != nil {
		return err
	}

	hostclient.RememberMasters(w.client, w.worker.Masters())
	statedir.MarkFiles(c.Dir)
	format.Mark(disk.Of(w.h), c.Dir)
	for _, t := range settings.Tiers {
		statedir.MarkTree(t.Dir)
	}

	w.worker.RegisterMetrics(w.monitor.Metrics.Part("worker"))
	return w.monitor.Serve(c.HTTP, w.security.Transport, nil, w.worker.Ready)
}

// makeAbsolute makes the paths of the tiers absolute, as short-circuit reads require.
func makeAbsolute(tiers []tier.Config) {
	for i, t := range tiers {
		if dir, err := filepath.Abs(t.Dir); err == nil { // Otherwise short-circuit reads are disabled.
			tiers[i].Dir = dir
		}
	}
}

// Address returns the worker's advertised address.
func (w *Worker) Address() string { return w.address }

// Drain rejects new writes, and waits for those in progress until they end, ctx ends or
// worker.drain.timeout has passed. The worker keeps serving reads.
func (w *Worker) Drain(ctx context.Context) {
	ctx, cancel := w.h.WithTimeout(ctx, w.drain.Timeout)
	defer cancel()
	if err := w.worker.Drain(ctx); err != nil {
		w.monitor.Log.Warn("stopping although writes are in progress; raise worker.drain.timeout to wait longer")
	}
}

// Stop stops the executor, the RPC server and then the worker. It also works on a partially opened
// worker. Further calls return the result of the first.
func (w *Worker) Stop(ctx context.Context) error {
	return w.stop.do(ctx, w.h, func() error {
		defer w.security.file.Flush()
		defer w.monitor.Close()

		w.monitor.http.close()
		var err error
		if w.jobs != nil {
			// Stop the job executor first, while it can still hand its unfinished tasks back to the
			// master.
			err = w.jobs.Stop(ctx)
		}

		stopServer(ctx, w.h, w.server)
		if w.worker != nil {
			err = errors.Join(err, w.worker.Stop(ctx))
		}
		if w.client != nil {
			_ = w.client.Close() // This client never writes files, so closing it cannot lose data.
		}
		return err
	})
}
