// Package overload offers three real masters more requests than they can serve. The masters' CPU is
// limited, so that clients on the same machine can exceed their capacity many times.
//
// A heavy user has all clients but one, each with its own connections. Its load is an open loop:
// requests arrive as a Poisson process, however many are outstanding. Half are stats and half are
// listings. A light user meanwhile makes a stat and a mkdir at a steady, low rate. Goodput counts
// the requests that succeed within the timeout.
package overload

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/cgroup"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/node/testcluster"
)

// Config configures a run. It is part of the scenario of the experiment "overload".
type Config struct {
	Clients   int           `yaml:"clients"`
	Cores     float64       `yaml:"cores"`     // of each master
	Multiples []int         `yaml:"multiples"` // the offered loads, as multiples of the capacity
	Load      time.Duration `yaml:"load"`      // how long each is offered; the last two thirds are measured
	Calm      time.Duration `yaml:"calm"`      // how long a low load follows
	Timeout   time.Duration `yaml:"timeout"`   // of each request
	Runs      int           `yaml:"runs"`
}

const (
	entries       = 50 // in the directory that is listed
	calmShare     = 0.3
	lightInterval = 250 * time.Millisecond
	// Service is normal once all further requests succeed within normalLatency.
	normalLatency = 500 * time.Millisecond
	// capacityCallers is the number of closed-loop callers that measure the capacity.
	capacityCallers = 64
)

// System is the name under which the results are recorded.
const System = "Forebay"

// bench is a running cluster with its clients.
type bench struct {
	Config
	cluster  *testcluster.Cluster
	heavy    []*client.Client
	light    *client.Client
	mkdirs   atomic.Int64
	listings atomic.Int64 // that have succeeded
}

// Run measures the capacity and then each load, and records them as the given run.
func Run(ctx context.Context, binary string, cfg Config, result *harness.Result, run int) error {
	dir, err := os.MkdirTemp("", "forebay-overload-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	b := &bench{Config: cfg}
	b.cluster, err = testcluster.Start(testcluster.Config{
		Binary: binary, Dir: dir, Masters: 3, Workers: 1, Capacity: "64MiB",
	})
	if err != nil {
		return err
	}

	var cgroups []string
	defer func() {
		b.close()
		for _, dir := range cgroups {
			_ = os.Remove(dir) // An empty cgroup has no effect.
		}
	}()

	if err := b.prepare(ctx); err != nil {
		return err
	}
	for _, master := range b.cluster.Nodes("master") {
		dir, err := cgroup.LimitCPU(master.PID(), cfg.Cores)
		if err != nil {
			return err
		}
		cgroups = append(cgroups, dir)
	}

	capacity, err := b.capacity(ctx)
	if err != nil {
		return err
	}

	result.Add(harness.Point{Case: "capacity", System: System}, run, harness.Metrics{"operations_per_s": capacity})
	for _, multiple := range cfg.Multiples {
		m := b.measure(ctx, capacity, multiple)
		if err := ctx.Err(); err != nil {
			return err
		}
		result.Add(harness.Point{Case: "overload", System: System, X: float64(multiple)}, run, m)
	}
	return nil
}

// prepare creates the directories, and connects the clients.
func (b *bench) prepare(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := b.cluster.Ready(ctx); err != nil {
		return err
	}

	root, err := b.cluster.Client(nil)
	if err != nil {
		return err
	}
	defer root.Close()

	err = root.Mkdir(ctx, "/light", client.WithMode(0o777))
	for i := 0; i < entries && err == nil; i++ {
		err = root.Mkdir(ctx, entry(i), client.WithParents())
	}

	if err == nil {
		b.light, err = b.connect(ctx, "light")
	}

	for len(b.heavy) < b.Clients && err == nil {
		var c *client.Client
		c, err = b.connect(ctx, "heavy")
		if c != nil {
			b.heavy = append(b.heavy, c)
		}
	}
	return err
}

func entry(i int) string { return fmt.Sprintf("/data/%02d", i) }

// connect returns a client of the given user that has found the leader. The caller must close it,
// even after an error, unless it is nil.
func (b *bench) connect(ctx context.Context, user string) (*client.Client, error) {
	c, err := b.cluster.Client(func(cfg *hostclient.Config) {
		cfg.Identity, cfg.Timeout = dfs.Identity{User: user}, b.Timeout
	})
	if err == nil {
		_, err = c.Stat(ctx, "/data")
	}
	return c, err
}

func (b *bench) close() {
	for _, c := range append(b.heavy, b.light) {
		if c != nil {
			_ = c.Close() // The cluster is discarded.
		}
	}
	_ = b.cluster.Close()
}

// heavyRequest makes one request of the heavy user, from a random client.
func (b *bench) heavyRequest(ctx context.Context) error {
	c := b.heavy[rand.IntN(len(b.heavy))]
	if rand.IntN(2) == 0 {
		_, err := c.Stat(ctx, entry(rand.IntN(entries)))
		return err
	}

	listed := 0
	for _, err := range c.List(ctx, "/data") {
		if err != nil {
			return err
		}
		listed++
	}

	if listed != entries {
		return fmt.Errorf("listed %d entries, want %d", listed, entries)
	}
	b.listings.Add(1)
	return nil
}

func (b *bench) lightRequest(ctx context.Context) error {
	if _, err := b.light.Stat(ctx, "/data"); err != nil {
		return err
	}
	return b.light.Mkdir(ctx, fmt.Sprint("/light/", b.mkdirs.Add(1)))
}

// capacity returns the requests per second that the cluster serves to a closed loop.
func (b *bench) capacity(ctx context.Context) (float64, error) {
	var served atomic.Int64
	began := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	for range capacityCallers {
		group.Go(func() error {
			for time.Since(began) < b.Load/2 {
				if err := b.heavyRequest(ctx); err != nil {
					return fmt.Errorf("measure the capacity: %w", err)
				}
				served.Add(1)
			}
			return nil
		})
	}

	err := group.Wait()
	return float64(served.Load()) / time.Since(began).Seconds(), err
}

// outcome describes a finished request. Its times count from the start of the load.
type outcome struct {
	due, ended time.Duration
	failed     bool
}

// offer makes requests from began on, until next returns a negative gap. next receives the time at
// which the last request was due. offer returns when all requests have ended.
func (b *bench) offer(
	ctx context.Context, began time.Time, request func(context.Context) error, next func(time.Duration) time.Duration,
) (outcomes []outcome) {
	var mu sync.Mutex
	var running sync.WaitGroup
	for due, gap := time.Duration(0), time.Duration(0); gap >= 0 && ctx.Err() == nil; gap = next(due) {
		due += gap
		time.Sleep(time.Until(began.Add(due)))

		o := outcome{due: due}
		running.Go(func() {
			ctx, cancel := context.WithDeadline(ctx, began.Add(o.due+b.Timeout))
			defer cancel()
			o.failed = request(ctx) != nil
			o.ended = time.Since(began)

			mu.Lock()
			defer mu.Unlock()
			outcomes = append(outcomes, o)
		})
	}

	running.Wait()
	return outcomes
}

// measure offers a multiple of the capacity, and then a low load.
func (b *bench) measure(ctx context.Context, capacity float64, multiple int) harness.Metrics {
	termBefore := b.term(ctx)
	stop := harness.Watch(harness.ProcessesOf(b.cluster))
	began := time.Now()
	end := b.Load + b.Calm

	var light []outcome
	var listings int64
	var others sync.WaitGroup
	others.Go(func() { listings = b.countListings(began) })

	others.Go(func() {
		light = b.offer(ctx, began, b.lightRequest, func(now time.Duration) time.Duration {
			if now >= b.Load {
				return -1
			}
			return lightInterval
		})
	})

	heavy := b.offer(ctx, began, b.heavyRequest, func(now time.Duration) time.Duration {
		rate := capacity * float64(multiple)
		if now >= end {
			return -1
		} else if now >= b.Load {
			rate = capacity * calmShare
		}
		return time.Duration(rand.ExpFloat64() / rate * float64(time.Second))
	})
	others.Wait()

	m := b.summarize(heavy, light)
	m["goodput_pct"] = 100 * m["operations_per_s"] / capacity
	m["listings_pct"] = 100 * float64(listings) / (b.Load - b.warmUp()).Seconds() / (capacity / 2)
	m["failed_pct"] = b.failedPercent(heavy)
	m["wall_s"] = (b.Load - b.warmUp()).Seconds()
	m["elections"] = float64(b.term(ctx) - termBefore)
	stop(m)
	return m
}

// failedPercent returns the share of the requests of an overload that failed or timed out.
func (c Config) failedPercent(outcomes []outcome) float64 {
	var offered, failed float64
	for _, o := range outcomes {
		if o.due >= c.Load {
			continue
		}

		offered++
		if o.failed {
			failed++
		}
	}
	return 100 * failed / max(offered, 1)
}

// warmUp returns the time from the start of a load to the start of its measurement.
func (c Config) warmUp() time.Duration { return c.Load / 3 }

// countListings returns the number of listings that succeed while a load is measured. Unlike stats,
// listings are not batched, so they do not become cheaper under load.
func (b *bench) countListings(began time.Time) int64 {
	time.Sleep(time.Until(began.Add(b.warmUp())))
	before := b.listings.Load()
	time.Sleep(time.Until(began.Add(b.Load)))
	return b.listings.Load() - before
}

// term returns the highest Raft term of any master.
func (b *bench) term(ctx context.Context) (term uint64) {
	for _, master := range b.cluster.Nodes("master") {
		term = max(term, b.cluster.Term(ctx, master))
	}
	return term
}

// summarize computes the metrics of one load from the outcomes of the two users.
func (c Config) summarize(heavy, light []outcome) harness.Metrics {
	from := c.warmUp()
	good := 0
	var recovery time.Duration
	for _, o := range heavy {
		if !o.failed && o.ended >= from && o.ended < c.Load {
			good++
		}
		if o.due >= c.Load && (o.failed || o.ended-o.due > normalLatency) {
			recovery = max(recovery, o.due-c.Load)
		}
	}

	failed := 0
	var latencies []time.Duration
	for _, o := range light {
		latencies = append(latencies, o.ended-o.due)
		if o.failed {
			failed++
		}
	}

	return harness.Metrics{
		"operations_per_s": float64(good) / (c.Load - from).Seconds(), "recovery_s": recovery.Seconds(),
		"light_failed": float64(failed), "light_p99_ms": harness.Milliseconds(harness.Quantile(latencies, 0.99)),
	}
}
