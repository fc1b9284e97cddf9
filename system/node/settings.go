package node

import (
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/admission"
	"github.com/forebay/forebay/system/worker/tier"
)

// This file applies the configuration keys that do not depend on the machine. The simulator calls
// the same functions, so a key has the same effect there. All of them need a validated
// configuration.

// ConfigureMaster returns m with the timeouts, limits and policies of c.
func ConfigureMaster(c *config.Master, m master.Config) master.Config {
	m.WorkerLostAfter, m.SessionTimeout = c.Worker.Lost.Timeout, c.Session.Timeout
	m.BlockSizeBytes, m.MaxBlocks = int64(c.Block.Size), int64(c.Block.Limit)
	m.RootSyncInterval, m.Placement = rootSyncInterval(c), c.Placement
	m.JobHistory = job.History{Jobs: c.Jobs.History, Retention: c.Jobs.Retention}
	return m
}

// ConfigureWorker returns w with the tiers, rates and policies of c.
func ConfigureWorker(c *config.Worker, w worker.Config) worker.Config {
	w.HeartbeatInterval, w.Store, w.Fetch.Admission = c.Heartbeat, storeConfig(c), admission.New(c.Admission)
	for _, t := range c.Tiers {
		w.Tiers = append(w.Tiers, tier.Config{
			Name: t.Name, Dir: t.Dir, CapacityBytes: int64(t.Capacity), High: c.Watermark.High, Low: c.Watermark.Low,
		})
	}
	return w
}

// ConfigureClient returns cfg with the timeouts and the read and write settings of c.
func ConfigureClient(c *config.Client, cfg client.Config) client.Config {
	cfg.ReadType, _ = dfs.ParseReadType(c.ReadType)
	cfg.WriteType, _ = dfs.ParseWriteType(c.WriteType)
	cfg.Timeout, cfg.KeepAlive = c.Timeout, c.KeepAlive
	cfg.BlockSizeBytes, cfg.Replication = int64(c.Block.Size), int32(c.Replication.Durable)
	cfg.ReadaheadBytes, cfg.ReadBufferBytes = int64(c.ReadAhead), int64(c.ReadBuffers)
	cfg.DisableShortCircuit, cfg.DisableTreePrefetch = !c.Local, !c.Prefetch
	return cfg
}

// Consistency returns the value of client.consistency, or false if it is the default.
func Consistency(c *config.Client) (client.Consistency, bool) {
	level, ok := map[string]client.Consistency{
		"followers": client.Followers, "lease": client.Lease, "stale": client.Stale,
	}[c.Consistency]
	return level, ok
}
