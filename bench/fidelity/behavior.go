package fidelity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/failover"
	"github.com/forebay/forebay/bench/internal/killloop"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/system/worker/eviction"
	"github.com/forebay/forebay/workloads"
)

// Behavior holds the measured and simulated values of an end-to-end metric, such as failover time.
// Calibration does not use these metrics.
type Behavior struct {
	Quantity      string  `json:"quantity"`
	Configuration string  `json:"configuration"`
	Measured      float64 `json:"measured"`
	Simulated     float64 `json:"simulated"`
	Note          string  `json:"note,omitempty"` // a possible cause of the error
}

// The values of Behavior.Quantity.
const (
	FailoverTime = "failover (ms)"
	HitRatio     = "hit ratio (%)"
	ColdEpoch    = "cold epoch (files/s)"
)

// ErrorPercent returns the simulator's error: in percentage points for a hit ratio, and otherwise
// as a percentage of the measured value.
func (b Behavior) ErrorPercent() float64 {
	if b.Quantity == HitRatio {
		return b.Simulated - b.Measured
	}
	return 100 * relativeError(b.Simulated, b.Measured)
}

func (b Behavior) errorText() string {
	if b.Quantity == HitRatio {
		return fmt.Sprintf("%+.1f points", b.ErrorPercent())
	}
	return fmt.Sprintf("%+.0f%%", b.ErrorPercent())
}

// comparison measures behaviors on real processes and in the simulator.
type comparison struct {
	Config
	model  *model.Model
	rng    *rand.Rand
	bed    *testbed.Testbed
	result *harness.Result
}

// compareBehaviors compares failovers, and hit ratios and cold epochs against a remote store. The
// program must have called remotestore.RunIfChild.
func compareBehaviors(ctx context.Context, cfg Config, m *model.Model) (all []Behavior, err error) {
	c := &comparison{
		Config: cfg, model: m, rng: rand.New(rand.NewPCG(cfg.Seed, 0xbe4a)), result: harness.New("fidelity", nil, nil),
	}
	c.bed, err = testbed.New(testbed.Config{Binary: cfg.Binary, Store: remotestore.Default}, c.result)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.bed.Close()) }()

	steps := []func(context.Context) (Behavior, error){
		c.failover(killloop.Kill, 21), c.failover(killloop.Pause, 3), c.hitRatio, c.hitRatio, c.coldEpoch, c.coldEpoch,
	}
	if cfg.Quick {
		steps = append(steps[:0], c.failover(killloop.Kill, 1), c.hitRatio, c.coldEpoch)
	}

	for _, step := range steps {
		b, err := step(ctx)
		if err != nil {
			return nil, fmt.Errorf("compare %s, %s: %w", b.Quantity, b.Configuration, err)
		}
		fmt.Fprintf(cfg.Progress, "fidelity: %s, %s: %s\n", b.Quantity, b.Configuration, b.errorText())
		all = append(all, b)
	}
	return all, nil
}

// failover returns a step that compares the median stall of writes over n failures of the leader.
func (c *comparison) failover(method killloop.Method, n int) func(context.Context) (Behavior, error) {
	return func(ctx context.Context) (Behavior, error) {
		cfg := failover.Config{
			Binary: c.Binary, Kills: n, Method: method, Writers: 2 + c.rng.IntN(7), Seed: c.Seed, Out: io.Discard,
		}
		b := Behavior{Quantity: FailoverTime, Configuration: fmt.Sprintf("%s, %d writers", method, cfg.Writers)}
		real, err := failover.Run(ctx, cfg)
		if err != nil {
			return b, err
		}

		// The time that the kernel takes to end a process is an input, as background load is.
		exit := medianOf(real.Events, func(e failover.Event) float64 { return float64(e.Exit) })
		simulated, err := failover.Simulate(cfg, c.model, time.Duration(exit))
		gap := func(e failover.Event) float64 { return harness.Milliseconds(e.Gap) }
		b.Measured, b.Simulated = medianOf(real.Events, gap), medianOf(simulated, gap)
		byGap := func(x, y failover.Event) int { return cmp.Compare(x.Gap, y.Gap) }
		b.Note = fmt.Sprintf("real stalls ranged from %.0f to %.0f ms",
			gap(slices.MinFunc(real.Events, byGap)), gap(slices.MaxFunc(real.Events, byGap)))
		if method == killloop.Kill {
			b.Note += fmt.Sprintf("; both values include the %.0f ms that the real process took to exit",
				harness.Milliseconds(time.Duration(exit)))
		}
		return b, err
	}
}

// hitRatio compares the byte hit ratio of a warm cache under a Zipf load, from the store's traffic.
func (c *comparison) hitRatio(ctx context.Context) (Behavior, error) {
	exponent := 0.7 + float64(c.rng.IntN(6))/10
	policies := eviction.Names()
	s := testbed.System{
		Workers: 1 + c.rng.IntN(3), CacheBytes: int64(logUniform(c.rng, 4, 16)) * mib,
		Eviction: policies[c.rng.IntN(len(policies))], NoPrefetch: true,
	}
	b := Behavior{Quantity: HitRatio, Configuration: fmt.Sprintf("Zipf %.1f, %s, %d MiB on %d workers",
		exponent, s.Eviction, s.CacheBytes/mib, s.Workers)}
	real, simulated, err := c.runBoth(ctx, s, remotestore.Default, "zipf", fmt.Sprintf("zipf=%.1f", exponent))
	ratio := func(m harness.Metrics) float64 { return 100 * (1 - m["store_read_mb"]/(m["mb_per_s"]*m["wall_s"])) }
	b.Measured, b.Simulated = ratio(real), ratio(simulated)
	return b, err
}

// coldEpoch compares the rate of a first epoch of training on small files.
func (c *comparison) coldEpoch(ctx context.Context) (Behavior, error) {
	store := remotestore.Default
	readers := logUniform(c.rng, 4, 32)
	store.Latency = time.Duration(logUniform(c.rng, 20, 150)) * time.Millisecond
	b := Behavior{Quantity: ColdEpoch, Configuration: fmt.Sprintf("%v latency, %d readers", store.Latency, readers)}
	real, simulated, err := c.runBoth(ctx, testbed.System{}, store, "tf-small-files", "epochs=1",
		fmt.Sprint("readers=", readers))
	b.Measured, b.Simulated = real["images_per_s"], simulated["images_per_s"]
	b.Note = fmt.Sprintf("%.0f store requests, %.0f simulated; the real store used %.2f cores, which are not simulated",
		real["store_requests"], simulated["store_requests"], real["cpu_s.store"]/real["wall_s"])
	return b, err
}

// runBoth runs a workload on a real and a simulated cluster, and returns the metrics of its last
// phase.
func (c *comparison) runBoth(
	ctx context.Context, s testbed.System, store remotestore.Model, name string, overrides ...string,
) (real, simulated harness.Metrics, err error) {
	overrides = append(overrides, fmt.Sprint("seed=", c.Seed))
	if c.Quick {
		overrides = append(overrides, "scale=0.02")
	}

	w, err := workloads.Load(name, overrides...)
	s.NoShortCircuit, s.Machine = true, c.model

	run := func(kind testbed.Kind) harness.Metrics {
		s.Kind = kind
		s.Name = string(kind)
		c.result.Samples = nil
		if err == nil {
			err = c.bed.Run(ctx, 1, false, testbed.Trial{Workload: w, System: s, Store: &store})
		}

		last := harness.Metrics{}
		for _, sample := range c.result.Samples {
			last[sample.Metric] = sample.Value
		}
		return last
	}

	real, simulated = run(testbed.Forebay), run(testbed.Simulated)
	return real, simulated, err
}
