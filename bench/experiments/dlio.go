package experiments

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/cgroup"
	"github.com/forebay/forebay/bench/internal/dlio"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/keys"
)

type dlioScenario struct {
	Steps        int       `yaml:"steps"` // of each accelerator; with the most accelerators, they are one epoch
	Accelerators []int     `yaml:"accelerators"`
	Memory       keys.Size `yaml:"memory"` // for DLIO, the file system and their page cache
	Checkpoint   keys.Size `yaml:"checkpoint"`
	Runs         int       `yaml:"runs"`
}

// dlioTimeout limits one run of DLIO.
const dlioTimeout = 15 * time.Minute

func dlioBenchmark() Experiment {
	return define(Experiment{
		Name: "dlio", Suite: SuiteLong,
		Question: "How many accelerators does a mount keep busy in DLIO, the benchmark behind MLPerf Storage?",
	}, dlioScenario{240, []int{1, 2, 3}, 3 << 30, 512 << 20, 3},
		dlioScenario{10, []int{1, 2}, 3 << 30, 8 << 20, 1}, runDLIO, dlioFigures)
}

func dlioFigures(r *harness.Result) []plot.Figure {
	utilization := r.Series("warm", "utilization_pct")
	passing := plot.Series{Label: "passing mark", Reference: true}
	for _, p := range utilization[0].Points {
		passing.Points = append(passing.Points, plot.Point{X: p.X, Value: plot.Exactly(dlio.PassingPct)})
	}

	most := passing.Points[len(passing.Points)-1].X
	return []plot.Figure{
		bars("busy", "DLIO with RetinaNet's parameters: busy accelerators per core",
			r.Panel("first epoch", "cold", most, "busy_per_core"),
			r.Panel("later epoch", "warm", most, "busy_per_core")),
		&plot.Lines{
			Name: "utilization", Title: "Utilization of the accelerators with a warm cache", X: "accelerators",
			Y: "utilization (%)", Series: append(utilization, passing),
		},
		bars("checkpoint", "DLIO's checkpoint", r.Panel("seconds without training", "checkpoint", 0, "stall_s")),
	}
}

type dlioRun struct {
	*env
	dlioScenario
	benchmark *dlio.Benchmark
	data      string // the data set on the local disk
	dataBytes int64
	seed      int // of the last epoch
}

func runDLIO(ctx context.Context, e *env, s dlioScenario) error {
	prefix := os.Getenv("FOREBAY_DLIO")
	if _, err := os.Stat(filepath.Join(prefix, "bin", "dlio_benchmark")); err != nil {
		e.result.Missing("DLIO", errors.New("FOREBAY_DLIO does not name an installation; 'make results' sets it"))
		return nil
	}
	if !e.canMount() {
		return nil
	}

	r := &dlioRun{env: e, dlioScenario: s}
	if err := r.prepare(ctx, prefix); err != nil {
		return err
	}

	// The store has been started, so the limit does not cover it.
	restore, err := cgroup.LimitMemory(int64(s.Memory))
	if err != nil {
		return err
	}
	defer func() {
		if err := restore(); err != nil { // This does not invalidate the measurements.
			fmt.Fprintln(e.Progress, "warning:", err)
		}
	}()

	var trials []func(int) error
	for _, system := range append(e.mountSystems(), testbed.Of(testbed.Local)) {
		system.CacheBytes = 3 * r.dataBytes
		trials = append(trials, func(run int) error {
			if system.Kind == testbed.S3FS && run > 1 { // It takes as long as all others together.
				return nil
			}

			err := r.train(ctx, system, run)
			if err == nil {
				err = r.checkpoint(ctx, system, run)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", system.Name, err)
			}
			return nil
		})
	}
	return harness.Repeat(ctx, s.Runs, false, trials...)
}

// prepare generates the data set, and uploads it. Afterwards the page cache has DLIO's libraries,
// and none of the data.
func (r *dlioRun) prepare(ctx context.Context, prefix string) error {
	files := r.Steps * dlio.Batch * slices.Max(r.Accelerators)
	r.dataBytes = int64(files) * dlio.SampleBytes

	dir, err := r.bed.TempDir("dlio")
	if err != nil {
		return err
	}

	// The local disk, the bucket and one cache each hold a copy.
	if err := harness.CheckSpace(dir, 3*r.dataBytes+3*int64(r.Checkpoint), "lower steps"); err != nil {
		return err
	}

	r.data = filepath.Join(dir, "data")
	r.benchmark, err = dlio.New(prefix, dir, files)
	if err == nil {
		err = r.benchmark.Generate(ctx, r.data)
	}
	if err == nil {
		err = r.upload(ctx, r.data)
	}
	if err == nil {
		err = r.dropCaches()
	}
	if err != nil {
		return err
	}

	r.result.RecordVersion(ctx, "DLIO", r.benchmark.VersionCommand()...)
	return nil
}

// train runs a whole epoch on a new system, and then trains with each number of accelerators.
func (r *dlioRun) train(ctx context.Context, system testbed.System, run int) (err error) {
	in, err := r.bed.Start(ctx, system, nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	if system.Kind == testbed.Local {
		in.Path = r.data
	}

	most := slices.Max(r.Accelerators)
	if err := r.epoch(ctx, in, harness.Point{Case: "cold", System: system.Name, X: float64(most)}, run); err != nil {
		return err
	}

	for _, n := range r.Accelerators {
		if err := r.epoch(ctx, in, harness.Point{Case: "warm", System: system.Name, X: float64(n)}, run); err != nil {
			return err
		}
	}
	return nil
}

// epoch runs DLIO with at.X accelerators and a new order of the files.
func (r *dlioRun) epoch(ctx context.Context, in *testbed.Instance, at harness.Point, run int) error {
	ctx, cancel := context.WithTimeout(ctx, dlioTimeout)
	defer cancel()

	r.seed++
	m := harness.Metrics{}
	stop := r.bed.Watch(in)
	diskBefore := harness.DiskReadBytes()

	e, err := r.benchmark.Train(ctx, in.Path, int(at.X), r.Steps, r.seed)
	stop(m)
	if err != nil {
		return err
	}

	samples := float64(e.Samples)
	m["disk_read_pct"] = 100 * float64(harness.DiskReadBytes()-diskBefore) / (samples * dlio.SampleBytes)
	m["samples_per_s"] = e.SamplesPerSecond
	m["wall_s"] = samples / e.SamplesPerSecond
	m["utilization_pct"] = e.UtilizationPct
	m["busy_per_core"] = at.X * e.UtilizationPct / 100 / float64(runtime.NumCPU())
	m["p50_ms"] = harness.Milliseconds(harness.Quantile(e.Waits, 0.5))
	m["p99_ms"] = harness.Milliseconds(harness.Quantile(e.Waits, 0.99))

	var cpuSeconds float64
	for name := range in.Processes {
		cpuSeconds += m["cpu_s."+name]
	}
	m["cores_per_accelerator"] = cpuSeconds / (samples / dlio.Batch * dlio.StepTime.Seconds())

	r.result.Add(at, run, m)
	return nil
}

// checkpoint saves a checkpoint through a new system. After the mount has stopped, it checks that
// the bucket has the file, and removes it.
func (r *dlioRun) checkpoint(ctx context.Context, system testbed.System, run int) error {
	const dir = "checkpoints"
	ctx, cancel := context.WithTimeout(ctx, dlioTimeout)
	defer cancel()

	system.RcloneFlags = rcloneWithoutCache
	in, err := r.bed.Start(ctx, system, nil)
	if err != nil {
		return err
	}

	seconds, err := r.benchmark.Checkpoint(ctx, r.data, filepath.Join(in.Path, dir), int64(r.Checkpoint))
	if err := errors.Join(err, in.Close()); err != nil {
		return err
	}

	r.result.Add(harness.Point{Case: "checkpoint", System: system.Name}, run, harness.Metrics{"stall_s": seconds})
	if system.Kind == testbed.Local {
		return nil
	}

	bucket, err := r.bed.Direct()
	if err != nil {
		return err
	}

	name := path.Join(dir, dlio.CheckpointFile)
	if size, err := bucket.Stat(ctx, name); err != nil || size < int64(r.Checkpoint) {
		return errors.Join(fmt.Errorf("the bucket has %d bytes of %s", size, name), err)
	}
	return bucket.Remove(ctx, name)
}
