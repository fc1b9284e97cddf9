package testbed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/target"
)

// simulatedStart is the simulated time that the cluster gets to elect a leader and register its
// workers.
const simulatedStart = 3 * time.Second

// simulatedModel returns the simulated store that corresponds to m.
func simulatedModel(m remotestore.Model) store.Model {
	s := store.Model{
		StreamBytes: float64(m.StreamBandwidth), TotalBytes: float64(m.TotalBandwidth), RequestRate: m.RequestRate,
	}
	for i := range s.Latency {
		s.Latency[i] = store.Latency{Median: m.Latency, P99: m.Latency}
	}
	return s
}

// simulate runs a trial in the simulator, with the run's number as the seed. The workload runs on
// one client machine, and the masters and workers each have their own.
func (b *Testbed) simulate(ctx context.Context, t Trial, run int) error {
	settings := cluster.DefaultSettings()
	settings.Worker.Eviction, settings.Client.Prefetch = t.System.Eviction, !t.System.NoPrefetch
	w := world.New(uint64(run))
	w.CPU = world.DefaultCPU
	workers := max(t.System.Workers, 1)
	c := cluster.New(w, cluster.Config{
		Masters: max(t.System.Masters, 1), Workers: workers, Store: simulatedModel(b.cfg.Store),
		WorkerBytes: t.System.cacheBytes(t.Workload) / int64(workers), Settings: settings,
		Model: cmp.Or(t.System.Machine, model.Default()), OneMachine: t.System.Machine != nil,
	})
	defer c.Close()

	for f := range t.Workload.DataSet() {
		if err := c.Store.Put(f.Name, f.Content(), f.Size); err != nil {
			return fmt.Errorf("fill the simulated store: %w", err)
		}
	}

	counts := func() remotestore.Counts {
		n := c.Store.Counts()
		return remotestore.Counts{
			Requests: int64(n.Requests), Throttled: int64(n.Throttled), ReadBytes: int64(n.ReadBytes),
			WrittenBytes: int64(n.WrittenBytes),
		}
	}

	watch := func(p *workloads.Phase) func(bool) {
		before := counts()
		return func(ok bool) {
			if m := PhaseMetrics(p); ok {
				addCounts(m, counts().Since(before), b.cfg.Store)
				t.record(p, func(at harness.Point) { b.result.AddSimulated(at, run, m) })
			}
		}
	}

	node := w.NewNode("client", c.NodeConfig(0))
	var done bool
	var runErr error
	node.Go("workload", func() {
		defer func() { done = true }()
		_ = node.Sleep(context.Background(), simulatedStart)
		cl, err := c.ClientOn(node, func(cfg *hostclient.Config) { cfg.Timeout = 5 * time.Minute })
		runErr = err
		if err == nil {
			_, runErr = t.Workload.Run(context.Background(), node,
				target.Forebay{Client: cl, Root: "/", WriteType: t.System.WriteType}, watch)
		}
	})

	// Simulated goroutines cannot see ctx, so check it between short steps.
	for at := time.Duration(0); !done; {
		at += 100 * time.Millisecond
		if err := errors.Join(w.Sched.Run(at), ctx.Err()); err != nil {
			return err
		}
	}
	return runErr
}
