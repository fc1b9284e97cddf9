package linearizability

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
)

// RunLeases is like RunTargets for cfg.Clients Go clients that cache metadata under leases. Their
// new cluster has its store to itself, and suffers the faults of masters and workers.
// RunLeases returns the number of lookups that the clients answered from their caches.
func RunLeases(ctx context.Context, cfg Config, out io.Writer) (hits int64, err error) {
	dir, err := os.MkdirTemp("", "forebay-check-")
	if err != nil {
		return 0, err
	}

	r := newContentsRun(cfg, cfg.Clients, out)
	hits, err = r.runLeases(ctx, dir)
	if err := errors.Join(err, r.record.Close()); err != nil {
		return 0, fmt.Errorf("%w\nseed %d; logs and data are kept in %s", err, cfg.Seed, dir)
	}
	return hits, os.RemoveAll(dir)
}

func (r *contentsRun) runLeases(ctx context.Context, dir string) (hits int64, err error) {
	c := &storeCluster{name: "leases"}
	defer c.close()

	clients, err := c.startCaching(ctx, r.cfg, dir)
	if err != nil {
		return 0, err
	}
	if err := r.addNemesis(c, r.cfg.Seed, serverFaults); err != nil {
		return 0, err
	}

	err = withScratch(ctx, c.targets, func(scratch string) error { return r.run(ctx, c.targets, scratch) })
	for _, conn := range clients {
		hits += conn.Stats().MetadataCacheHits
	}

	// A crash shows in the history only as unknown outcomes.
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return hits, errors.Join(err, c.cluster.Ready(ctx))
}

// startCaching is like start for the cluster of RunLeases. It returns the clients of its targets.
func (c *storeCluster) startCaching(ctx context.Context, cfg Config, dir string) (all []*client.Client, err error) {
	store := filepath.Join(dir, "under")
	if err := os.Mkdir(store, 0o755); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	if err := c.startServers(ctx, cfg, dir, store); err != nil {
		return nil, err
	}

	for i := range cfg.Clients {
		conn, err := c.cluster.Client(func(cfg *hostclient.Config) { cfg.MetadataCache = true })
		if err != nil {
			return nil, err
		}

		all = append(all, conn)
		c.add(fmt.Sprint("go", i+1), &target.Cluster{Client: conn, Dir: "/"})
	}
	return all, nil
}
