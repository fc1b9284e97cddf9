package client

import (
	"context"
	"iter"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// statsAtOnce is the number of names that Prefetch looks up concurrently.
var statsAtOnce = host.NewLimit("client.statsAtOnce", 256, 1)

// PlanID identifies an order that Prefetch has announced.
type PlanID uint64

// Prefetch announces the order in which the named files will be read, by this or any other client.
// Workers then fetch each file shortly before its turn, and evict the files that are needed last,
// so the files need not fit into the cache. A name may be repeated, for example for each epoch of a
// training job.
//
// Prefetch returns when the workers have the plan. They follow it by watching the reads, which may
// be out of order by half of the cache. They forget it at its end, after 15 minutes without
// progress, or when they restart. Reads never depend on a plan.
//
// It returns the error of Open for the first name that is not a readable file, and
// ResourceExhausted if a worker would have more than two million planned blocks. After an error,
// it cancels the plan.
func (c *Client) Prefetch(ctx context.Context, names iter.Seq[string]) (PlanID, error) {
	conn := c.p.View.Conn
	id := conn.Host.Rand().Uint64()
	err := c.p.Data.SendPlan(ctx, id, func(yield func(*dfs.FileStatus, error) bool) {
		var batch []string
		for name := range names {
			batch = append(batch, name)
			if len(batch) == statsAtOnce.On(c.p.Data.Conn.Host) {
				if !c.yieldReadable(ctx, batch, yield) {
					return
				}
				batch = batch[:0]
			}
		}
		c.yieldReadable(ctx, batch, yield)
	})
	if err != nil {
		ctx, cancel := conn.Host.WithTimeout(context.WithoutCancel(ctx), conn.Config.Timeout)
		defer cancel()
		_, _ = c.p.Data.CancelPlan(ctx, id) // If this fails, the plan expires.
		return 0, dfs.Wrap(err, "prefetch", "")
	}
	return PlanID(id), nil
}

// yieldReadable looks the names up concurrently, and yields their statuses in order. It reports
// whether yield wants more.
func (c *Client) yieldReadable(ctx context.Context, names []string, yield func(*dfs.FileStatus, error) bool) bool {
	statuses, errs := make([]*dfs.FileStatus, len(names)), make([]error, len(names))
	g := host.NewGroup(c.p.View.Conn.Host, 0)
	forever := context.WithoutCancel(ctx)
	for i, name := range names {
		_ = g.Go(forever, "stat-planned", func() error {
			f, err := c.Open(ctx, name)
			errs[i] = err
			if err == nil {
				statuses[i] = f.Status()
				_ = f.Close()
			}
			return nil
		})
	}

	_ = g.Wait(forever) // The lookups end with ctx.
	for i := range names {
		if !yield(statuses[i], errs[i]) {
			return false
		}
	}
	return true
}

// CancelPrefetch makes the workers forget a plan, and reports whether any still had it. Files that
// have been fetched stay cached.
func (c *Client) CancelPrefetch(ctx context.Context, id PlanID) (existed bool, err error) {
	existed, err = c.p.Data.CancelPlan(ctx, uint64(id))
	return existed, dfs.Wrap(err, "cancel prefetch", "")
}
