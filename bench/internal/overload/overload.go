// Package overload offers three real masters more requests than they can serve. The masters' CPU is
// limited, so that clients on the same machine can overload them.
//
// A heavy user has all clients but one, each with its own connections. Its load is an open loop:
// requests arrive as a Poisson process, however many are outstanding. Half are stats and half are
// listings. A light user meanwhile makes a stat and a mkdir at a steady, low rate. Goodput counts
// the requests that succeed within the timeout.
//
// The loads are multiples of the rate of a closed loop. That rate is not a limit, because stats
// that wait in a client share a batch, and so become cheaper under load.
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
	Multiples []int         `yaml:"multiples"` // of the closed loop's rate, in ascending order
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
	// closedLoopCallers is the number of callers whose rate is the unit of the loads.
	closedLoopCallers = 64
)

// System is the name under which the results are recorded.
const System = "Forebay"

// bench is a running cluster with its clients.
type bench struct {
	Config
	cluster *testcluster.Cluster
	heavy   []*client.Client
	light   *client.Client
	mkdirs  atomic.Int64
}

// Run measures the closed loop and then each load, and records them as the given run. Before each
// multiple, it also measures the load halfway from the previous one, but not the recovery from it.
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

	closed, err := b.closedLoop(ctx)
	if err != nil {
		return err
	}
	result.Add(harness.Point{Case: "closed loop", System: System}, run, closed)

	for _, l := range cfg.levels() {
		m := b.measure(ctx, closed["operations_per_s"], l)
		if err := ctx.Err(); err != nil {
			return err
		}
		result.Add(harness.Point{Case: "overload", System: System, X: l.multiple}, run, m)
	}
	return nil
}

// level is one offered load.
type level struct {
	multiple float64
	calm     time.Duration // 0 if the recovery is not measured
}

func (c Config) levels() (levels []level) {
	previous := 0
	for _, multiple := range c.Multiples {
		levels = append(levels, level{multiple: float64(previous+multiple) / 2}, level{float64(multiple), c.Calm})
		previous = multiple
	}
	return levels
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
func (b *bench) heavyRequest(ctx context.Context) (listing bool, err error) {
	c := b.heavy[rand.IntN(len(b.heavy))]
	if rand.IntN(2) == 0 {
		return true, list(ctx, c)
	}

	_, err = c.Stat(ctx, entry(rand.IntN(entries)))
	return false, err
}

func list(ctx context.Context, c *client.Client) error {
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
	return nil
}

func (b *bench) lightRequest(ctx context.Context) (listing bool, err error) {
	if _, err := b.light.Stat(ctx, "/data"); err != nil {
		return false, err
	}
	return false, b.light.Mkdir(ctx, fmt.Sprint("/light/", b.mkdirs.Add(1)))
}

// closedLoop returns the rate and the latency of callers that each wait for their request.
func (b *bench) closedLoop(ctx context.Context) (harness.Metrics, error) {
	var served atomic.Int64
	var latencies harness.Latencies
	began := time.Now()
	group, ctx := errgroup.WithContext(ctx)
	for range closedLoopCallers {
		group.Go(func() error {
			for time.Since(began) < b.Load/2 {
				sent := time.Now()
				if _, err := b.heavyRequest(ctx); err != nil {
					return fmt.Errorf("measure the closed loop: %w", err)
				}
				latencies.Record(time.Since(sent))
				served.Add(1)
			}
			return nil
		})
	}

	err := group.Wait()
	m := harness.Metrics{"operations_per_s": float64(served.Load()) / time.Since(began).Seconds()}
	latencies.AddTo(m)
	return m, err
}

// outcome describes a finished request. Its times count from the start of the load.
type outcome struct {
	due, ended time.Duration
	listing    bool
	failed     bool
}

// offer makes requests from began on, until next returns a negative gap. next receives the time at
// which the last request was due. offer returns when all requests have ended.
func (b *bench) offer(
	ctx context.Context, began time.Time, request func(context.Context) (listing bool, err error),
	next func(time.Duration) time.Duration,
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
			listing, err := request(ctx)
			o.ended = time.Since(began)
			o.listing = listing
			o.failed = err != nil

			mu.Lock()
			defer mu.Unlock()
			outcomes = append(outcomes, o)
		})
	}

	running.Wait()
	return outcomes
}

// measure offers a multiple of the rate unit, and then a low load for the level's calm.
func (b *bench) measure(ctx context.Context, unit float64, l level) harness.Metrics {
	termBefore := b.term(ctx)
	stop := harness.Watch(harness.ProcessesOf(b.cluster))
	began := time.Now()

	var light []outcome
	var lightUser sync.WaitGroup
	lightUser.Go(func() {
		light = b.offer(ctx, began, b.lightRequest, func(now time.Duration) time.Duration {
			if now >= b.Load {
				return -1
			}
			return lightInterval
		})
	})

	heavy := b.offer(ctx, began, b.heavyRequest, func(now time.Duration) time.Duration {
		rate := unit * l.multiple
		if now >= b.Load+l.calm {
			return -1
		} else if now >= b.Load {
			rate = unit * calmShare
		}
		return time.Duration(rand.ExpFloat64() / rate * float64(time.Second))
	})
	lightUser.Wait()

	m := harness.Metrics{"elections": float64(b.term(ctx) - termBefore)}
	stop(m)
	b.addHeavy(m, heavy)
	addLight(m, light)
	if l.calm > 0 {
		m["recovery_s"] = b.recovery(heavy).Seconds()
	}
	return m
}

// term returns the highest Raft term of any master.
func (b *bench) term(ctx context.Context) (term uint64) {
	for _, master := range b.cluster.Nodes("master") {
		term = max(term, b.cluster.Term(ctx, master))
	}
	return term
}

// addHeavy adds the heavy user's metrics for the last two thirds of a load. The offered load and
// the share of failures are those of the requests that were due in that time. The goodput and the
// latency are those of the requests that succeeded in it. A request that is still waiting at the
// end is served at a lower load, so it counts as a failure.
func (c Config) addHeavy(m harness.Metrics, outcomes []outcome) {
	from := c.Load / 3
	measured := func(t time.Duration) bool { return t >= from && t < c.Load }

	var offered, failed, good, listings float64
	var latencies harness.Latencies
	for _, o := range outcomes {
		if measured(o.due) {
			offered++
			if o.failed || o.ended >= c.Load {
				failed++
			}
		}

		if measured(o.ended) && !o.failed {
			good++
			latencies.Record(o.ended - o.due)
			if o.listing {
				listings++
			}
		}
	}

	seconds := (c.Load - from).Seconds()
	m["wall_s"] = seconds
	m["requested_per_s"] = offered / seconds
	m["operations_per_s"] = good / seconds
	m["served_listings_per_s"] = listings / seconds
	m["failed_pct"] = 100 * failed / max(offered, 1)
	latencies.AddTo(m)
}

// addLight adds the light user's metrics. Its latencies include those of failed requests.
func addLight(m harness.Metrics, outcomes []outcome) {
	failed := 0
	var latencies []time.Duration
	for _, o := range outcomes {
		latencies = append(latencies, o.ended-o.due)
		if o.failed {
			failed++
		}
	}

	m["light_failed"] = float64(failed)
	m["light_p50_ms"] = harness.Milliseconds(harness.Quantile(latencies, 0.5))
	m["light_p99_ms"] = harness.Milliseconds(harness.Quantile(latencies, 0.99))
}

// recovery returns the time from the end of a load until the last failed or slow request was due.
func (c Config) recovery(outcomes []outcome) (last time.Duration) {
	for _, o := range outcomes {
		if o.failed || o.ended-o.due > normalLatency {
			last = max(last, o.due-c.Load)
		}
	}
	return last
}
