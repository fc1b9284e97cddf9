package broadcast

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/workloads/content"
)

// Simulation describes a load in the simulator, with as many readers as workers.
type Simulation struct {
	Seed      uint64
	Nodes     int
	FileBytes int64
	// LinkBytes is the rate of each machine, and StoreBytes that of the whole store, per second.
	LinkBytes, StoreBytes int64

	OwnMachines bool  // the readers are not on the workers' machines
	MaxReplicas int32 // any value but 0 rules out a broadcast
	Direct      bool  // the readers bypass Forebay
	Warm        bool  // the cluster has one copy of the file already
}

const (
	modelName               = "model"
	modelContent content.ID = 7

	// These are enough to make the link the limit.
	simulatedCores     = 32
	simulatedDiskBytes = 5e9

	// settleTime lets the workers register, and forget earlier demand.
	settleTime = 15 * time.Second
	readBytes  = 256 << 10 // as from a FUSE mount
)

type simulator struct {
	Simulation
	world   *world.World
	cluster *cluster.Cluster
}

// Simulate runs a simulation.
func Simulate(ctx context.Context, cfg Simulation) (Result, error) {
	s := newSimulator(cfg)
	defer s.world.Close()

	readers := s.cluster.Workers
	if s.OwnMachines {
		readers = nil
		for i := range s.Nodes {
			readers = append(readers, s.world.NewNode(fmt.Sprint("reader", i), s.cluster.NodeConfig(i)))
		}
	}

	admin := s.world.NewNode("admin", s.cluster.NodeConfig(0))
	if _, err := s.runOn(ctx, s.prepare, admin); err != nil {
		return Result{}, err
	}

	before := s.traffic()
	took, err := s.runOn(ctx, s.read, readers...)
	r := s.traffic()
	r.Time = took
	r.subtract(before)
	return r, err
}

func newSimulator(cfg Simulation) *simulator {
	remote := remotestore.Default
	model := store.Model{StreamBytes: float64(remote.StreamBandwidth), TotalBytes: float64(cfg.StoreBytes)}
	for i := range model.Latency {
		model.Latency[i] = store.Latency{Median: remote.Latency, P99: remote.Latency}
	}

	w := world.New(cfg.Seed)
	w.CPU = world.DefaultCPU
	hardware := cluster.Hardware{Cores: simulatedCores, NICBytes: float64(cfg.LinkBytes), DiskBytes: simulatedDiskBytes}
	return &simulator{cfg, w, cluster.New(w, cluster.Config{
		Workers: cfg.Nodes, Racks: 1, WorkerBytes: 64 << 30, Store: model, Hardware: hardware,
	})}
}

// runOn runs a task on all nodes at once, and returns the time of the slowest.
func (s *simulator) runOn(
	ctx context.Context, task func(context.Context, *world.Node) error, nodes ...*world.Node,
) (took time.Duration, failure error) {
	clock := s.world.Sched
	began := clock.Elapsed()
	running := len(nodes)
	for _, n := range nodes {
		n.Go("load", func() {
			simulated, cancel := n.WithTimeout(context.Background(), loadTimeout)
			defer cancel()

			if err := task(simulated, n); err != nil {
				failure = fmt.Errorf("%s: %w", n.Name(), err)
			}
			took = clock.Elapsed() - began
			running--
		})
	}

	// Simulated goroutines cannot see ctx, so check it between short steps.
	for at := began; running > 0 && failure == nil; {
		at += 10 * time.Millisecond
		if err := cmp.Or(clock.Run(at), ctx.Err()); err != nil {
			return 0, err
		}
	}
	return took, failure
}

// prepare creates the file, and makes it known to the master.
func (s *simulator) prepare(ctx context.Context, n *world.Node) error {
	if err := cmp.Or(s.cluster.Store.Put(modelName, modelContent, s.FileBytes), n.Sleep(ctx, settleTime)); err != nil {
		return err
	}

	c, err := s.cluster.Client(n)
	if err == nil {
		_, err = c.Stat(ctx, "/"+modelName)
	}
	if err == nil && s.MaxReplicas > 0 {
		err = c.SetAttr(ctx, "/"+modelName, client.Attributes{ReplicationMax: &s.MaxReplicas})
	}
	if err != nil || !s.Warm {
		return err
	}
	return cmp.Or(s.read(ctx, n), n.Sleep(ctx, settleTime))
}

// read reads and verifies the file.
func (s *simulator) read(ctx context.Context, n *world.Node) error {
	if s.Direct {
		return s.readFromStore(ctx, n)
	}

	c, err := s.cluster.Client(n)
	if err != nil {
		return err
	}

	f, err := c.Open(ctx, "/"+modelName)
	if err != nil {
		return err
	}
	defer f.Close()

	return verify(modelContent, 0, s.FileBytes, func(w io.Writer) error {
		_, err := io.CopyBuffer(w, io.NewSectionReader(f, 0, s.FileBytes), make([]byte, readBytes))
		return err
	})
}

func (s *simulator) readFromStore(ctx context.Context, n *world.Node) error {
	return readInParallel(ctx, n, modelContent, s.FileBytes,
		func(ctx context.Context, w io.Writer, offset, end int64) error {
			r, err := s.cluster.Store.On(n).Open(ctx, modelName, offset, end-offset)
			if err != nil {
				return err
			}
			defer r.Close()

			_, err = io.Copy(w, r)
			return err
		})
}

// traffic returns what has been sent since the simulation started.
func (s *simulator) traffic() Result {
	size := float64(s.FileBytes)
	r := Result{Store: float64(s.cluster.Store.Counts().ReadBytes) / size}
	for _, n := range s.cluster.Workers {
		r.Sent = append(r.Sent, float64(n.SentBytes())/size)
	}
	return r
}
