package experiments

import (
	"context"
	"fmt"
	"runtime"
	"runtime/debug"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/clients"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/measure"
	"github.com/forebay/forebay/sim/scenario/spec"
)

// simulate runs a scenario, and fails if any oracle reports a violation.
func simulate(ctx context.Context, s *spec.Scenario, seed int) (*measure.Report, error) {
	// The simulator runs one goroutine at a time, and is faster if that stays on one core.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	defer debug.SetGCPercent(debug.SetGCPercent(250))
	report, err := scenario.Run(ctx, s, scenario.Options{Seed: uint64(seed)})
	if err == nil && report.ViolationCount > 0 {
		err = fmt.Errorf("scenario %s, seed %d: %s", s.Name, seed, report.Violations[0])
	}
	return report, err
}

type scalingScenario struct {
	Workers  []int         `yaml:"workers"` // simulated, each with ten clients
	Duration time.Duration `yaml:"duration"`
	// Clients lists the numbers of real clients. Up to MaxDedicated of them are also measured with
	// connections of their own, each of which takes a file descriptor.
	Clients      []int         `yaml:"clients"`
	MaxDedicated int           `yaml:"maxDedicated"`
	Interval     time.Duration `yaml:"interval"` // between two operations of a client, real or simulated
	Runs         int           `yaml:"runs"`
}

// The systems with real clients.
const (
	multiplexed = "100 shared connections"
	dedicated   = "a connection per client"
)

func scaling() Experiment {
	return define(Experiment{
		Name: "scaling", Suite: SuiteMain,
		Question: "Does one master support 3,000 workers and 30,000 clients, and what does multiplexing save?",
	}, scalingScenario{
		[]int{100, 300, 900, 3000}, 13 * time.Second, []int{1000, 3000, 30_000}, 3000, 5 * time.Second, 3,
	},
		scalingScenario{[]int{30, 100}, 8 * time.Second, []int{300, 1000}, 1000, time.Second, 1},
		runScaling, func(r *harness.Result) []plot.Figure {
			simulated := only(r.Series("simulated", "p99_ms"), "Forebay", "simulated, a worker per 10 clients")
			return []plot.Figure{
				&plot.Lines{
					Name: "latency", Title: "Latency at a fixed load per client", X: "clients",
					Y: "99th percentile latency (ms)", LogX: true, LogY: true, Series: []plot.Series{
						simulated, only(r.Series("paced", "p99_ms"), multiplexed, "real, shared connections"),
						only(r.Series("paced", "p99_ms"), dedicated, "real, own connections"),
					},
				},
				&plot.Lines{
					Name:  "master-cpu",
					Title: "Simulated CPU of the leader, with a worker per 10 clients", X: "clients",
					Y: "cores busy", LogX: true, LogY: true, Series: r.Series("simulated", "master_cores"),
				},
				&plot.Lines{
					Name: "multiplexing-memory", Title: "Memory of a real master", X: "clients",
					Y: "peak resident memory (MB)", LogX: true, Series: r.Series("paced", "rss_mb.master"),
				},
				&plot.Lines{
					Name: "multiplexing-throughput", Title: "Throughput of real clients at full speed",
					X: "clients", Y: "operations per second", LogX: true,
					Series: r.Series("at full speed", "operations_per_s"),
				},
			}
		})
}

func runScaling(ctx context.Context, e *env, s scalingScenario) error {
	var trials []func(int) error
	for _, n := range s.Clients {
		trials = append(trials, func(run int) error { return s.real(ctx, e, multiplexed, n, 100, run) })
		if n <= s.MaxDedicated {
			trials = append(trials, func(run int) error { return s.real(ctx, e, dedicated, n, 0, run) })
		}
	}

	if err := harness.Repeat(ctx, s.Runs, false, trials...); err != nil {
		return err
	}

	trials = nil
	for _, n := range s.Workers {
		trials = append(trials, func(seed int) error { return s.simulated(ctx, e, n, seed) })
	}
	return harness.Repeat(ctx, s.Runs, false, trials...)
}

// real runs n real clients against one master and one worker.
func (s scalingScenario) real(ctx context.Context, e *env, system string, n, connections, run int) error {
	defer debug.FreeOSMemory()
	report, err := clients.Run(ctx, clients.Config{
		Binary: e.Binary, Clients: n, Connections: connections, ThinkTime: s.Interval, Duration: s.Interval,
		CachingClients: n,
	})
	if err != nil {
		return err
	}

	for _, p := range report.Phases {
		m := p.Metrics
		m["p50_ms"], m["p99_ms"] = harness.Milliseconds(p.Median), harness.Milliseconds(p.P99)
		m["descriptors.master"], m["goroutines.master"] = float64(p.Master.Descriptors), float64(p.Master.Goroutines)
		e.result.Add(harness.Point{Case: p.Name, System: system, X: float64(n)}, run, m)
	}
	return nil
}

// simulated runs the scenario training-epoch with n workers.
func (s scalingScenario) simulated(ctx context.Context, e *env, n, seed int) error {
	sc, err := spec.Load("training-epoch")
	if err != nil {
		return err
	}

	sc.Workers, sc.Clients, sc.Duration, sc.Rate = n, 10*n, s.Duration, 1/s.Interval.Seconds()
	sc.Mix, sc.Model = map[string]int{"stat": 1, "read": 3}, spec.RoughModel
	report, err := simulate(ctx, sc, seed)
	if err != nil {
		return err
	}

	reads, failed := report.Kinds["read"], 0
	for _, k := range report.Kinds {
		failed += k.Failed
	}

	if reads == nil || failed > 0 {
		return fmt.Errorf("with %d workers, %d of %d simulated operations failed", n, failed, report.Operations())
	}

	e.result.AddSimulated(harness.Point{Case: "simulated", System: "Forebay", X: float64(sc.Clients)}, seed,
		harness.Metrics{
			"operations_per_s": report.Totals.PerSecond, "master_cores": report.Totals.MasterCores,
			"p50_ms": harness.Milliseconds(reads.Median), "p99_ms": harness.Milliseconds(reads.P99),
		})
	return nil
}
