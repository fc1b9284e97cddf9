package experiments

import (
	"context"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/clients"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
)

type scalingScenario struct {
	Workers []int         `yaml:"workers"` // simulated, each with ten clients
	Model   string        `yaml:"model"`   // a file of calibrated costs; empty selects the built-in one
	Phase   time.Duration `yaml:"phase"`   // a paced real client performs one operation in this time
	// Clients lists the numbers of real clients. Up to MaxDedicated of them are also measured with
	// connections of their own, each of which takes a file descriptor.
	Clients      []int `yaml:"clients"`
	MaxDedicated int   `yaml:"maxDedicated"`
	Runs         int   `yaml:"runs"`
}

// The systems with real clients.
const (
	multiplexed = "100 shared connections"
	dedicated   = "a connection per client"
)

func scaling() Experiment {
	return define(Experiment{
		Name: "scaling", Suite: SuiteMain,
		Question: "What is the capacity of one leader with up to 3,000 workers and 30,000 clients?",
	}, scalingScenario{
		[]int{300, 1000, 2000, 3000}, "results/fidelity/model.json", harness.MinPhase, []int{3000, 30_000}, 3000, 3,
	}, scalingScenario{[]int{30, 60}, "", time.Second, []int{200}, 200, 1}, runScaling, scalingFigures)
}

func scalingFigures(r *harness.Result) []plot.Figure {
	offered := only(r.Series("simulated", "requested_per_s"), "Forebay", "offered load")
	offered.Reference = true

	real := func(title, metric string) plot.Panel {
		p := plot.Panel{Title: title}
		for _, s := range r.Series("at full speed", metric) {
			for _, at := range s.Points {
				p.Bars = append(p.Bars, plot.Bar{Label: plot.Number(at.X) + " on " + s.Label, Value: at.Value})
			}
		}
		return p
	}

	return []plot.Figure{
		&plot.Lines{
			Name: "capacity", Title: "One leader, with a worker per 10 clients (simulated)", X: "clients",
			Y: "operations per second", Series: append(r.Series("simulated", "operations_per_s"), offered),
		},
		bars("real-clients", "Real clients at full speed, on one real master",
			real("operations per second", "operations_per_s"), real("median latency (ms)", "p50_ms"),
			real("99th percentile latency (ms)", "p99_ms"), real("peak memory of the master (MB)", "rss_mb.master")),
	}
}

func runScaling(ctx context.Context, e *env, s scalingScenario) (err error) {
	costs := model.Default()
	if s.Model != "" {
		costs, err = model.Load(s.Model)
		if err != nil {
			return err
		}
	}
	e.result.Note("The simulated costs were calibrated at commit %s, on %d cores.", costs.Commit, costs.Cores)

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

	// The simulations run one at a time, because each needs up to 4 GB.
	for seed := 1; seed <= s.Runs; seed++ {
		for _, n := range s.Workers {
			if err := s.simulated(ctx, e, n, seed); err != nil {
				return err
			}
		}
	}
	return nil
}

// real runs n real clients against one master and one worker.
func (s scalingScenario) real(ctx context.Context, e *env, system string, n, connections, run int) error {
	defer debug.FreeOSMemory()
	report, err := clients.Run(ctx, clients.Config{
		Binary: e.Binary, Clients: n, Connections: connections, ThinkTime: s.Phase, Duration: s.Phase,
		CachingClients: n,
	})
	if err != nil {
		return err
	}

	for _, p := range report.Phases {
		m := p.Metrics
		m["p50_ms"], m["p99_ms"] = harness.Milliseconds(p.Median), harness.Milliseconds(p.P99)
		m["descriptors.master"], m["goroutines.master"] = float64(p.Master.Descriptors), float64(p.Master.Goroutines)
		if p.Name == "arrive" {
			delete(m, "operations_per_s") // Each client arrives once, which is too short for a rate.
		}

		e.result.Add(harness.Point{Case: p.Name, System: system, X: float64(n)}, run, m)
	}
	return nil
}

// capacityScenario has the numbers of workers and clients, two times and the model as parameters.
const capacityScenario = `{workers: %d, clients: %d, measureFrom: %v, duration: %v, model: %q, racks: 30,
  rate: 1, files: 1000, fileSize: 1KiB, mix: {stat: 3, read: 1}, hardware: {nic: 12500MB},
  config: {client.prefetch: false}}`

// simulated runs capacityScenario with n workers.
func (s scalingScenario) simulated(ctx context.Context, e *env, n, seed int) error {
	const from = spec.WarmUp + 3*time.Second // All clients have started by then.
	sc, err := spec.Parse(fmt.Appendf(nil, capacityScenario, n, 10*n, from, from+s.Phase, s.Model))
	if err != nil {
		return err
	}

	report, err := scenario.Run(ctx, sc, scenario.Options{Seed: uint64(seed)})
	if err != nil {
		return err
	}
	if report.ViolationCount > 0 {
		return fmt.Errorf("%d workers, seed %d: %s", n, seed, report.Violations[0])
	}

	all := report.Phases[0].Metrics
	m := harness.Metrics{
		"requested_per_s":      sc.Rate * float64(sc.Clients),
		"failed_or_unfinished": all["failed_operations"] + all["unfinished_operations"],
	}
	for _, name := range []string{"operations_per_s", "master_cores", "p50_ms", "p99_ms", "failed_operations"} {
		m[name] = all[name]
	}

	e.result.AddSimulated(harness.Point{Case: "simulated", System: "Forebay", X: float64(sc.Clients)}, seed, m)
	return nil
}
