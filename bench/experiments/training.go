package experiments

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads"
)

// trainingScenario measures a training workload by epoch, and then varies one parameter at a time.
type trainingScenario struct {
	Workload     string          `yaml:"workload"`
	Scale        float64         `yaml:"scale"`
	SweepScale   float64         `yaml:"sweepScale"` // replaces Scale while a parameter varies
	Runs         int             `yaml:"runs"`
	Latencies    []time.Duration `yaml:"latencies"`
	CachePercent []int           `yaml:"cachePercent"` // of the data set's size
	Readers      []int           `yaml:"readers"`
}

func smallFiles() Experiment {
	const ms = time.Millisecond
	return define(Experiment{
		Name: "small-files", Suite: SuiteMain, Question: "How much faster is training on small files with Forebay?",
	}, trainingScenario{
		"tf-small-files", 1, 0.4, 2, []time.Duration{1 * ms, 10 * ms, 30 * ms, 100 * ms}, []int{25, 50, 75, 125},
		[]int{8, 32, 128},
	}, trainingScenario{
		"tf-small-files", 0.1, 0.1, 1, []time.Duration{1 * ms, 30 * ms}, []int{50, 125}, []int{8, 32},
	}, runTraining(trainingScenario.runSteady), trainingFigures("Small-file training", "images"))
}

func recommendation() Experiment {
	const ms = time.Millisecond
	return define(Experiment{
		Name: "recommendation", Suite: SuiteMain,
		Question: "How much faster are a recommendation model's embedding lookups with Forebay?",
	}, trainingScenario{
		"recommendation", 1, 0.375, 3, []time.Duration{1 * ms, 10 * ms, 30 * ms, 100 * ms}, []int{25, 50, 75, 125},
		[]int{32, 128},
	}, trainingScenario{
		"recommendation", 0.1, 0.1, 1, []time.Duration{1 * ms, 30 * ms}, []int{50, 125}, []int{32, 128},
	}, runTraining(trainingScenario.runFromEmpty), trainingFigures("Recommendation training", "samples"))
}

// systems returns the embedded systems of the given kinds.
func systems(kinds ...testbed.Kind) (all []testbed.System) {
	for _, k := range kinds {
		all = append(all, testbed.Of(k))
	}
	return all
}

// trialsOf returns a trial of w for each system. at may be nil.
func trialsOf(w *workloads.Workload, at func(*workloads.Phase) (string, float64), on []testbed.System) []testbed.Trial {
	var trials []testbed.Trial
	for _, s := range on {
		trials = append(trials, testbed.Trial{Workload: w, System: s, At: at})
	}
	return trials
}

// sweep records each epoch under the case "PARAMETER, epoch N", with the parameter's value as x.
func sweep(parameter string, value float64) func(*workloads.Phase) (string, float64) {
	return func(p *workloads.Phase) (string, float64) {
		if p.Name != "epoch" {
			return "", 0
		}
		return parameter + ", " + p.Label(), value
	}
}

// runTraining returns an experiment that measures its workload with byEpoch, and then the sweeps.
func runTraining(
	byEpoch func(trainingScenario, context.Context, *env, *workloads.Workload) error,
) func(context.Context, *env, trainingScenario) error {
	return func(ctx context.Context, e *env, s trainingScenario) error {
		w, err := workloads.Load(s.Workload, fmt.Sprint("scale=", s.Scale))
		if err != nil {
			return err
		}

		sweeps, err := s.sweeps()
		if err != nil {
			return err
		}
		if err := byEpoch(s, ctx, e, w); err != nil {
			return err
		}
		return e.bed.Run(ctx, s.Runs, false, sweeps...)
	}
}

// sweeps returns the trials that vary one parameter at a time.
func (s trainingScenario) sweeps() ([]testbed.Trial, error) {
	swept := func(more ...string) (*workloads.Workload, error) {
		return workloads.Load(s.Workload, append(more, fmt.Sprint("scale=", s.SweepScale), "epochs=2")...)
	}
	small, err := swept()
	if err != nil {
		return nil, err
	}

	pair := systems(testbed.Direct, testbed.Forebay)
	var sweeps []testbed.Trial
	for _, latency := range s.Latencies {
		model := remotestore.Default
		model.Latency = latency
		for _, t := range trialsOf(small, sweep("latency", harness.Milliseconds(latency)), pair) {
			t.Store = &model
			sweeps = append(sweeps, t)
		}
	}

	_, bytes, _ := small.Size()
	for _, percent := range s.CachePercent {
		for _, policy := range []string{"s3-fifo", "epoch"} {
			sweeps = append(sweeps, testbed.Trial{
				Workload: small, At: sweep("cache", float64(percent)), System: testbed.System{
					Name: policy + " eviction", Kind: testbed.Forebay, Eviction: policy,
					CacheBytes: bytes * int64(percent) / 100,
				},
			})
		}
	}

	for _, readers := range s.Readers {
		parallel, err := swept(fmt.Sprint("readers=", readers))
		if err != nil {
			return nil, err
		}
		sweeps = append(sweeps, trialsOf(parallel, sweep("readers", float64(readers)), pair)...)
	}
	return sweeps, nil
}

// runFromEmpty measures w by epoch, without pauses and starting with empty caches.
func (s trainingScenario) runFromEmpty(ctx context.Context, e *env, w *workloads.Workload) error {
	all := systems(testbed.Direct, testbed.Forebay, testbed.FUSE, testbed.Local)
	return e.bed.Run(ctx, s.Runs, false, trialsOf(w, nil, all)...)
}

// cachedTrial is one run of a workload on a cluster that has been started.
type cachedTrial struct {
	testbed.Trial
	in  *testbed.Instance
	run int
}

// runSteady measures w by epoch. Forebay starts with a full cache, and pauses before its first two
// epochs.
func (s trainingScenario) runSteady(ctx context.Context, e *env, w *workloads.Workload) (err error) {
	if err := e.bed.FillBucket(ctx, w); err != nil {
		return err
	}

	_, bytes, _ := w.Size()
	var cached []cachedTrial
	for _, t := range trialsOf(w, nil, systems(testbed.Forebay, testbed.FUSE)) {
		if err := e.bed.Available(t.System); err != nil {
			e.result.Missing(t.System.Name, err)
			continue
		}

		for run := 1; run <= s.Runs; run++ {
			var in *testbed.Instance
			in, err = e.startFull(ctx, t.System, bytes*3/2)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, in.Close()) }()
			cached = append(cached, cachedTrial{t, in, run})
		}
	}

	idle := time.Now().Add(e.pause())
	if err := s.runUncached(ctx, e, w); err != nil {
		return err
	}
	if err := sleepUntil(ctx, idle); err != nil {
		return err
	}
	return s.runNested(ctx, e, cached)
}

// runUncached measures the local disk and direct reads. It repeats the direct reads with each of
// s.Readers except the first, which must be the workload's own number of readers.
func (s trainingScenario) runUncached(ctx context.Context, e *env, w *workloads.Workload) error {
	trials := trialsOf(w, nil, systems(testbed.Direct, testbed.Local))
	for _, readers := range s.Readers[min(1, len(s.Readers)):] {
		parallel, err := workloads.Load(s.Workload, fmt.Sprint("scale=", s.Scale), fmt.Sprint("readers=", readers))
		if err != nil {
			return err
		}

		direct := testbed.System{Kind: testbed.Direct, Name: fmt.Sprintf("S3 direct, %d readers", readers)}
		trials = append(trials, testbed.Trial{Workload: parallel, System: direct})
	}
	return e.bed.Run(ctx, s.Runs, false, trials...)
}

// runNested runs the first trial, and all the others between its first and second epoch. So the
// trials never overlap, and only the last one has to pause.
func (s trainingScenario) runNested(ctx context.Context, e *env, trials []cachedTrial) error {
	if len(trials) == 0 {
		return sleepUntil(ctx, time.Now().Add(e.pause()))
	}

	t := trials[0]
	nested := false
	t.Before = func(p *workloads.Phase) error {
		if p.Name != "epoch" || p.Number != 2 {
			return nil
		}
		nested = true
		return s.runNested(ctx, e, trials[1:])
	}

	err := e.bed.Measure(ctx, t.in, t.Trial, t.run)
	if err == nil && !nested {
		return fmt.Errorf("%s has no second epoch: choose a workload with at least two", s.Workload)
	}
	return err
}

// only returns the series of one system under a new label.
func only(all []plot.Series, system, label string) plot.Series {
	if i := slices.IndexFunc(all, func(s plot.Series) bool { return s.Label == system }); i >= 0 {
		return plot.Series{Label: label, Points: all[i].Points}
	}
	return plot.Series{Label: label}
}

// measured removes the series that have no points.
func measured(all []plot.Series) []plot.Series {
	return slices.DeleteFunc(all, func(s plot.Series) bool { return len(s.Points) == 0 })
}

func trainingFigures(what, unit string) func(*harness.Result) []plot.Figure {
	return func(r *harness.Result) []plot.Figure {
		metric, y := unit+"_per_s", unit+" per second"
		coldAndWarm := func(parameter string) []plot.Series {
			cold, warm := r.Series(parameter+", epoch 1", metric), r.Series(parameter+", epoch 2", metric)
			return []plot.Series{
				only(warm, "Forebay client", "Forebay, epoch 2"), only(warm, "S3 direct", "S3 direct"),
				only(cold, "Forebay client", "Forebay, epoch 1"),
			}
		}

		logY := unit == "samples" // Lookups differ by orders of magnitude.
		return []plot.Figure{
			&plot.Lines{
				Name: "epochs", Title: what + " from a store with 30 ms latency", X: "epoch", Y: y, LogY: logY,
				Series: r.Series("epoch", metric),
			},
			&plot.Lines{
				Name: "latency", Title: what + " by the store's latency", X: "latency of the store (ms)", Y: y,
				LogX: true, LogY: logY, Series: coldAndWarm("latency"),
			},
			&plot.Lines{
				Name: "cache-size", Title: what + ": epoch 2 by cache size", X: "cache size (% of the data set)", Y: y,
				LogY: logY, Series: measured(r.Series("cache, epoch 2", metric)),
			},
			&plot.Lines{
				Name: "readers", Title: what + " by parallelism, at 30 ms", X: "parallel readers", Y: y, LogX: true,
				LogY: logY, Series: coldAndWarm("readers"),
			},
		}
	}
}

// workloadsScenario runs several workloads. Each element of Workloads is a name followed by any
// KEY=VALUE overrides, separated by spaces.
type workloadsScenario struct {
	Workloads []string `yaml:"workloads"`
	Runs      int      `yaml:"runs"`
}

// run runs each workload on all systems, and records its phases as "WORKLOAD, PHASE".
func (s workloadsScenario) run(ctx context.Context, e *env, on []testbed.System) error {
	var all []*workloads.Workload
	for _, text := range s.Workloads {
		name, overrides, _ := strings.Cut(text, " ")
		w, err := workloads.Load(name, strings.Fields(overrides)...)
		if err != nil {
			return err
		}
		all = append(all, w)
	}

	for _, w := range all {
		at := func(p *workloads.Phase) (string, float64) { return w.Name + ", " + p.Name, float64(p.Number) }
		if err := e.bed.Run(ctx, s.Runs, false, trialsOf(w, at, on)...); err != nil {
			return err
		}
	}
	return nil
}

// bars returns a bar chart with those of the panels that have data.
func bars(name, title string, panels ...plot.Panel) *plot.Bars {
	return &plot.Bars{Name: name, Title: title, Panels: slices.DeleteFunc(panels, func(p plot.Panel) bool {
		return !slices.ContainsFunc(p.Bars, func(b plot.Bar) bool { return !b.Missing })
	})}
}

// withData removes the bar charts that have no panels, because the scenario left out their
// workloads.
func withData(charts ...*plot.Bars) (figures []plot.Figure) {
	for _, c := range charts {
		if len(c.Panels) > 0 {
			figures = append(figures, c)
		}
	}
	return figures
}

func mlperf() Experiment {
	return define(Experiment{
		Name: "mlperf", Suite: SuiteMain,
		Question: "Does Forebay keep an accelerator busy on MLPerf Storage's workloads?",
	}, workloadsScenario{
		[]string{"mlperf-unet3d", "mlperf-resnet50 samplesPerFile=600", "mlperf-cosmoflow"}, 3,
	}, workloadsScenario{[]string{
		"mlperf-unet3d scale=0.08 sampleSize=8MB sampleStddev=2MB", "mlperf-resnet50 samplesPerFile=100",
		"mlperf-cosmoflow scale=0.0001",
	}, 1}, func(ctx context.Context, e *env, s workloadsScenario) error {
		return s.run(ctx, e, systems(testbed.Direct, testbed.FUSE, testbed.Local))
	}, func(r *harness.Result) []plot.Figure {
		var panels []plot.Panel
		for _, w := range []struct{ name, passes string }{{"unet3d", "90"}, {"resnet50", "90"}, {"cosmoflow", "70"}} {
			for _, epoch := range []float64{1, 2} {
				panels = append(panels, r.Panel(fmt.Sprintf("%s, epoch %v (passes at %s%%)", w.name, epoch, w.passes),
					"mlperf-"+w.name+", epoch", epoch, "utilization_pct"))
			}
		}
		return withData(bars("utilization", "Utilization of one emulated H100 (%)", panels...))
	})
}

func mountPeers() Experiment {
	return define(Experiment{
		Name: "mounts", Suite: SuitePeers, Question: "How does Forebay's FUSE mount compare with rclone and s3fs?",
	}, workloadsScenario{[]string{
		"tf-small-files scale=0.4 epochs=2 stepTime=0s", "large-reads", "olap rounds=2 queries=40",
		"checkpoint checkpoints=1",
		"mdtest-hard files=64",
	}, 3}, workloadsScenario{[]string{
		"tf-small-files scale=0.05 epochs=2 stepTime=0s", "large-reads fileSize=16MiB", "olap rounds=2 scale=0.2",
		"checkpoint checkpoints=1 scale=0.1", "mdtest-hard files=16",
	}, 1}, func(ctx context.Context, e *env, s workloadsScenario) error {
		// rclone's documentation suggests these flags for S3.
		tuned := testbed.System{Name: "rclone, 16 streams", Kind: testbed.Rclone,
			RcloneFlags: []string{"--vfs-read-chunk-streams", "16", "--vfs-read-chunk-size", "4M"}}
		all := systems(testbed.FUSE, testbed.Rclone, testbed.S3FS, testbed.Direct, testbed.Local)
		return s.run(ctx, e, slices.Insert(all, 2, tuned))
	}, func(r *harness.Result) []plot.Figure {
		const small, large, olap = "tf-small-files, epoch", "large-reads, round", "olap, round"
		const save, create = "checkpoint, checkpoint", "mdtest-hard, create"
		return withData(
			bars("warm-reads", "Reads, second pass (higher is better)",
				r.Panel("small files, images per second", small, 2, "images_per_s"),
				r.Panel("large files, MB per second", large, 2, "mb_per_s"),
				r.Panel("Parquet scans, queries per second", olap, 2, "queries_per_s")),
			bars("cold-reads", "Reads, first pass (higher is better)",
				r.Panel("small files, images per second", small, 1, "images_per_s"),
				r.Panel("large files, MB per second", large, 1, "mb_per_s"),
				r.Panel("Parquet scans, queries per second", olap, 1, "queries_per_s")),
			bars("writes", "Writes (higher is better)",
				r.Panel("checkpoint, MB per second", save, 1, "mb_per_s"),
				r.Panel("small files in one directory, created per second", create, 0, "files_per_s"),
				r.Panel("small files in one directory, removed per second", "mdtest-hard, remove", 0, "files_per_s")),
			bars("store-requests", "Requests to the store (lower is better)",
				r.Panel("small files, first pass", small, 1, "store_requests"),
				r.Panel("small files, second pass", small, 2, "store_requests"),
				r.Panel("small files, created", create, 0, "store_requests")),
			bars("store-bytes", "MB transferred from and to the store (lower is better)",
				r.Panel("large files, first pass, read", large, 1, "store_read_mb"),
				r.Panel("Parquet scans, first pass, read", olap, 1, "store_read_mb"),
				r.Panel("checkpoint, written", save, 1, "store_written_mb")))
	})
}
