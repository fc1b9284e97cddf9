// Package wiring turns configuration into the parts of masters, workers and clients that do not
// depend on the machine. Package node and the simulator both call it, so a key has the same effect
// in both. It imports no driver and no gateway. All of its functions need a validated
// configuration.
package wiring

import (
	"context"
	"io"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/system/worker"
	"github.com/forebay/forebay/system/worker/blockstore"
	"github.com/forebay/forebay/system/worker/tier"
)

// ConfigureMaster returns m with the timeouts, limits and policies of c.
func ConfigureMaster(c *config.Master, m master.Config) master.Config {
	m.WorkerLostAfter, m.SessionTimeout = c.Worker.Lost.Timeout, c.Session.Timeout
	m.BlockSizeBytes = int64(c.Block.Size)
	m.RootSyncInterval = rootSyncInterval(c)
	m.Placement = c.Placement
	m.HealthInterval = c.Health.Interval
	m.JobHistory = job.History{Jobs: c.Jobs.History, Retention: c.Jobs.Retention}
	return m
}

// ConfigureWorker returns w with the tiers, rates and policies of c.
func ConfigureWorker(c *config.Worker, w worker.Config) worker.Config {
	w.HeartbeatInterval = c.Heartbeat
	w.Store = storeConfig(c)
	for _, t := range c.Tiers {
		w.Tiers = append(w.Tiers, tier.Config{
			Name: t.Name, Dir: t.Dir, CapacityBytes: int64(t.Capacity), High: c.Watermark.High, Low: c.Watermark.Low,
			StallTimeout: c.Stall.Timeout,
		})
	}
	return w
}

// ConfigureClient returns cfg with the timeouts and the read and write settings of c.
func ConfigureClient(c *config.Client, cfg client.Config) client.Config {
	cfg.ReadType, _ = dfs.ParseReadType(c.ReadType)
	cfg.WriteType, _ = dfs.ParseWriteType(c.WriteType)
	cfg.Timeout, cfg.KeepAlive = c.Timeout, c.KeepAlive
	cfg.BlockSizeBytes = int64(c.Block.Size)
	cfg.DurableReplicas = int32(c.Replication.Durable)
	cfg.ReadaheadBytes, cfg.ReadBufferBytes = int64(c.ReadAhead), int64(c.ReadBuffers)
	cfg.DisableShortCircuit, cfg.DisablePrefetch = !c.Local, !c.Prefetch
	return cfg
}

// Consistency returns the value of client.consistency, or false if it is the default.
func Consistency(c *config.Client) (client.Consistency, bool) {
	level, ok := map[string]client.Consistency{
		"followers": client.Followers, "stale": client.Stale,
	}[c.Consistency]
	return level, ok
}

// rootSyncInterval returns the configured metadata sync interval of the root under-store mount, or
// nil to select the default.
func rootSyncInterval(c *config.Master) *time.Duration {
	if d, err := dfs.ParseSyncInterval(c.Root.Sync); err == nil {
		return &d
	}
	return nil
}

// storeConfig returns the block store's configuration.
func storeConfig(c *config.Worker) blockstore.Config {
	return blockstore.Config{Policy: c.Eviction, PackBelowBytes: storeLimit(c.Pack.Threshold),
		ScrubBytesPerSecond:   storeLimit(c.Scrub.Rate),
		PromoteBytesPerSecond: storeLimit(c.Promote.Rate), DemoteBytesPerSecond: storeLimit(c.Demote.Rate)}
}

// storeLimit converts a rate or size to the block store's convention. In the configuration, 0
// disables the activity. In the block store, 0 selects the default and -1 disables it.
func storeLimit(limit config.Size) int64 {
	if limit == 0 {
		return -1
	}
	return int64(limit)
}

// ReadRemote returns an implementation of worker.Config.ReadRemote that reads through c. The
// function passes c a made-up file path, which appears only in errors, because blocks are located
// by inode and version. c should use ReadNoCache, so that these reads do not affect other workers'
// caches.
func ReadRemote(
	c *client.Client,
) func(ctx context.Context, ref *proto.FileRef, offset, length int64) (io.ReadCloser, error) {
	return func(ctx context.Context, ref *proto.FileRef, offset, length int64) (io.ReadCloser, error) {
		status := &dfs.FileStatus{
			ID: dfs.InodeID(ref.Inode), Version: ref.Version, Length: ref.Length,
			BlockSize: ref.BlockSize, Completed: true,
			Persist: dfs.NotPersisted, MountID: dfs.MountID(ref.MountId), UfsPath: ref.UfsPath,
			Path: dfs.Path("/" + ref.UfsPath),
		}

		// WithThisVersion keeps the client from looking up the made-up path.
		f, err := c.OpenStatus(ctx, status, client.WithThisVersion())
		if err != nil {
			return nil, err
		}

		return struct {
			io.Reader
			io.Closer
		}{io.NewSectionReader(f, offset, length), f}, nil
	}
}

// WrapStore adds metrics, throttling and retries to s. The throttle is inside the retry wrapper, so
// that retries count against the rate limit too.
func WrapStore(h host.Host, s ufs.Store, c *ufs.Counters, limits ufs.ThrottleOptions) ufs.Store {
	s = ufs.Metrics(h, s, c)
	if limits != (ufs.ThrottleOptions{}) {
		s = ufs.Throttle(h, s, limits)
	}
	return ufs.Final(ufs.Retry(h, s, ufs.RetryOptions{ProbeInterval: time.Second}))
}
