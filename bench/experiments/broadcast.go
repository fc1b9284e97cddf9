package experiments

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/broadcast"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/workloads/keys"
)

// The ways to load a model.
const (
	workerPerNode = "worker on each node"
	ownMachines   = "separate readers"
	broadcastOff  = "broadcast off"
	fromStore     = "store directly"
)

type broadcastScenario struct {
	Nodes []int `yaml:"nodes"`
	// Beyond MaxCompared nodes, only workerPerNode and fromStore are simulated, and beyond MaxWarm
	// only with a cold file.
	MaxCompared    int       `yaml:"maxCompared"`
	MaxWarm        int       `yaml:"maxWarm"`
	FileSize       keys.Size `yaml:"fileSize"`
	LinkBandwidth  keys.Size `yaml:"linkBandwidth"`
	StoreBandwidth keys.Size `yaml:"storeBandwidth"`
}

func simulatedBroadcast() Experiment {
	return define(Experiment{
		Name: "broadcast", Suite: SuiteStudies, Question: "How long do a thousand nodes take to load the same model?",
	}, broadcastScenario{[]int{1, 4, 16, 64, 256, 1000}, 64, 256, 64 << 20, 1.25e9, 12.5e9},
		broadcastScenario{[]int{1, 4, 16}, 16, 16, 16 << 20, 1.25e9, 12.5e9},
		runSimulatedBroadcast, func(r *harness.Result) []plot.Figure {
			return append(broadcastFigures(r, "simulated", true), &plot.Lines{
				Name: "time-warm", Title: "Loading a file that is cached once (simulated)", X: "nodes",
				Y: "time, relative to one reader", LogX: true, LogY: true, Series: r.Series("warm", "slowdown"),
			})
		})
}

func broadcastFigures(r *harness.Result, kind string, logY bool) []plot.Figure {
	curve := func(name, title, y, metric string) plot.Figure {
		return &plot.Lines{
			Name: name, Title: title + " (" + kind + ")", X: "nodes", Y: y, LogX: true, LogY: logY,
			Series: r.Series("cold", metric),
		}
	}

	return []plot.Figure{
		curve("time", "Loading a cold file on all nodes", "time, relative to one reader", "slowdown"),
		curve("store", "Data from the store", "copies of the file", "store_copies"),
		curve("busiest", "Data from the busiest worker", "copies of the file", "busiest_copies"),
	}
}

// broadcastMetrics describes a load, given the time that one reader takes through Forebay.
func broadcastMetrics(at harness.Point, r broadcast.Result, alone time.Duration) harness.Metrics {
	m := harness.Metrics{
		"wall_s": r.Time.Seconds(), "slowdown": r.Time.Seconds() / alone.Seconds(), "store_copies": r.Store,
	}
	if at.System != fromStore && at.X > 1 {
		m["busiest_copies"] = slices.Max(r.Sent)
	}
	return m
}

func runSimulatedBroadcast(ctx context.Context, e *env, s broadcastScenario) error {
	// The simulator runs one goroutine at a time, and is faster if that stays on one core.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))

	for _, state := range []string{"cold", "warm"} {
		alone, err := s.simulate(ctx, harness.Point{Case: state, System: ownMachines, X: 1})
		if err != nil {
			return err
		}

		for _, at := range s.points(state) {
			r, err := s.simulate(ctx, at)
			if err != nil {
				return fmt.Errorf("%v: %w", at, err)
			}
			e.result.AddSimulated(at, 1, broadcastMetrics(at, r, alone.Time))
		}
	}
	return nil
}

// points returns what to simulate for a cold or a warm file.
func (s broadcastScenario) points(state string) (points []harness.Point) {
	for _, system := range []string{workerPerNode, ownMachines, broadcastOff, fromStore} {
		for _, n := range s.Nodes {
			switch {
			case n > s.MaxCompared && (system == ownMachines || system == broadcastOff):
			case state == "warm" && (n > s.MaxWarm || system == fromStore):
			default:
				points = append(points, harness.Point{Case: state, System: system, X: float64(n)})
			}
		}
	}
	return points
}

func (s broadcastScenario) simulate(ctx context.Context, at harness.Point) (broadcast.Result, error) {
	defer debug.FreeOSMemory()
	cfg := broadcast.Simulation{
		Seed: 1, Nodes: int(at.X), FileBytes: int64(s.FileSize), LinkBytes: int64(s.LinkBandwidth),
		StoreBytes: int64(s.StoreBandwidth), Direct: at.System == fromStore, Warm: at.Case == "warm",
		// On the machine of the only worker, a reader of a warm file would need no network.
		OwnMachines: at.System == ownMachines || at.X == 1,
	}

	if at.System == broadcastOff {
		cfg.MaxReplicas = 1
	}
	return broadcast.Simulate(ctx, cfg)
}

type realBroadcastScenario struct {
	MaxNodes      int       `yaml:"maxNodes"` // the number of nodes doubles from 1 up to this
	FileSize      keys.Size `yaml:"fileSize"`
	LinkBandwidth keys.Size `yaml:"linkBandwidth"`
	Runs          int       `yaml:"runs"`
}

func realBroadcast() Experiment {
	return define(Experiment{
		Name: "broadcast-real", Suite: SuiteMain, Question: "How long do eight real nodes take to load the same model?",
	}, realBroadcastScenario{8, 128 << 20, 12.5e6, 1}, realBroadcastScenario{4, 32 << 20, 25e6, 1},
		runRealBroadcast, func(r *harness.Result) []plot.Figure { return broadcastFigures(r, "measured", false) })
}

func runRealBroadcast(ctx context.Context, e *env, s realBroadcastScenario) error {
	systems := []string{workerPerNode, broadcastOff, fromStore}
	if why := broadcast.Available(); why != nil {
		for _, system := range systems {
			e.result.Missing(system, why)
		}
		return nil
	}

	return harness.Repeat(ctx, s.Runs, false, func(run int) error {
		var alone time.Duration
		for n := 1; n <= s.MaxNodes; n *= 2 {
			for _, system := range systems {
				at := harness.Point{Case: "cold", System: system, X: float64(n)}
				r, err := s.measure(ctx, e, at)
				if err != nil {
					return fmt.Errorf("%v: %w", at, err)
				}

				if alone == 0 {
					alone = r.Time
				}
				e.result.Add(at, run, broadcastMetrics(at, r, alone))
			}
		}
		return nil
	})
}

// measure loads a file in a new cluster.
func (s realBroadcastScenario) measure(ctx context.Context, e *env, at harness.Point) (r broadcast.Result, _ error) {
	dir, err := e.bed.TempDir("broadcast")
	if err != nil {
		return r, err
	}

	c, err := broadcast.Start(ctx, broadcast.Config{
		Binary: e.Binary, Dir: dir, Nodes: int(at.X), LinkBytes: int64(s.LinkBandwidth), FileBytes: int64(s.FileSize),
	})
	if err != nil {
		return r, err
	}
	defer c.Close()

	read := (*broadcast.Cluster).ReadFromMount
	maxReplicas := 0
	switch at.System {
	case fromStore:
		read = (*broadcast.Cluster).ReadFromStore
	case broadcastOff:
		maxReplicas = 1
	}

	if err := c.NextFile(ctx, maxReplicas); err != nil {
		return r, err
	}
	return c.Load(ctx, read, 0)
}
