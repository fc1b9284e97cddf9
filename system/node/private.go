package node

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs/drivers"
)

// PrivateConfig configures a private cluster.
type PrivateConfig struct {
	Dir           string // for all state and the cached data; must be absolute
	CapacityBytes int64
	Drivers       drivers.Drivers
	Log           *slog.Logger
}

// StartPrivateCluster starts one master and one worker in this process, and returns once they are
// ready. They listen on free loopback ports, serve no HTTP, and close the connections of other
// users. A new cluster has no under-store mount. On error, nothing is left running.
func StartPrivateCluster(ctx context.Context, h host.Host, cfg PrivateConfig) (*Cluster, error) {
	c := &Cluster{Dir: cfg.Dir, h: h}
	err := c.startPrivate(cfg)
	if err == nil {
		err = c.Ready(ctx)
	}
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Cluster) startPrivate(private PrivateConfig) error {
	const anyPort = "127.0.0.1:0"
	cfg := config.Default()
	fitMemory(cfg, privateCacheShare)
	cfg.Security.Private = true
	cfg.Security.Rate = 0 // There are no other users to protect.
	cfg.Master.Address = anyPort
	cfg.Master.HTTP.Address = ""
	cfg.Master.Journal = config.Journal{Address: anyPort, Dir: filepath.Join(c.Dir, privateJournalDir)}
	cfg.Master.Metadata.Dir = filepath.Join(c.Dir, privateMetadataDir)

	m, err := StartMaster(c.h, cfg, private.Log.With("node", "master"), private.Drivers)
	if err != nil {
		return err
	}
	c.masters = append(c.masters, m)

	if err := c.awaitLeader(); err != nil {
		return err
	}

	workerCfg := *cfg // The master keeps its configuration, for diagnostics.
	w := &workerCfg.Worker
	w.Address = anyPort
	w.HTTP.Address = ""
	w.Masters = c.Masters()
	w.Dir = filepath.Join(c.Dir, "worker")
	w.Tiers = []config.Tier{
		{Name: "SSD", Dir: filepath.Join(w.Dir, "ssd"), Capacity: config.Size(private.CapacityBytes)},
	}

	started, err := startWorker(c.h, &workerCfg, private.Log.With("node", "worker"), private.Drivers, true)
	if err != nil {
		return err
	}
	c.workers = append(c.workers, started)
	return nil
}

// SetLocalCheck makes the doctor report the problems that check returns.
func (c *Cluster) SetLocalCheck(check func() []string) {
	for _, m := range c.masters {
		m.master.SetLocalCheck(check)
	}
}

// CheckAccess calls master.Master.CheckAccess for a private cluster.
func (c *Cluster) CheckAccess(ctx context.Context) ([]dfs.Path, error) {
	return c.masters[0].master.CheckAccess(ctx)
}

// HasRestrictions calls master.Master.HasRestrictions for a private cluster.
func (c *Cluster) HasRestrictions(ctx context.Context) (bool, error) {
	return c.masters[0].master.HasRestrictions(ctx)
}

// AwaitCache waits until the worker of a private cluster has loaded the index of its cache. Until
// then, reads of cached files can miss.
func (c *Cluster) AwaitCache() error { return c.workers[0].worker.Store().AwaitLoaded() }
