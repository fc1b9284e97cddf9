package experiments

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/ml"
)

type orderScenario struct {
	Files   int           `yaml:"files"` // of 100 KiB
	Loaders int           `yaml:"loaders"`
	Latency time.Duration `yaml:"latency"` // of the store
	// Threads are the numbers of concurrent requests of each loader to try for direct reads.
	Threads []int `yaml:"threads"`
	// Duration is the least time for which Forebay is read, in at least two epochs.
	Duration time.Duration `yaml:"duration"`
	Runs     int           `yaml:"runs"`
}

// The cases of the training experiment.
const (
	halfFits      = "the cache holds half"
	directThreads = "direct reads by threads"
)

// The values of x in the case halfFits. The metrics of laterEpochs are those of a mean epoch.
const (
	firstEpoch  = 1
	laterEpochs = 2
)

const orderFileBytes = 100 << 10

func orderedTraining() Experiment {
	return define(Experiment{
		Name: "training", Suite: SuiteLong, Question: "What does PyTorch gain by announcing each epoch's order?",
	}, orderScenario{
		Files: 4000, Loaders: 4, Latency: 100 * time.Millisecond, Threads: []int{8, 16, 32},
		Duration: 65 * time.Second, Runs: 4,
	}, orderScenario{
		Files: 640, Loaders: 2, Latency: 10 * time.Millisecond, Threads: []int{32}, Duration: time.Second, Runs: 1,
	}, runOrderedTraining, func(r *harness.Result) []plot.Figure {
		return withData(bars("epochs", "PyTorch's DataLoader, with a cache for half of the files",
			r.Panel("samples per second, first epoch", halfFits, firstEpoch, "samples_per_s"),
			r.Panel("samples per second, later epochs", halfFits, laterEpochs, "samples_per_s"),
			r.Panel("store requests, first epoch", halfFits, firstEpoch, "store_requests"),
			r.Panel("store requests, each later epoch", halfFits, laterEpochs, "store_requests")))
	})
}

// orderTrainer runs order_torch.py.
type orderTrainer struct {
	*env
	orderScenario
	python, dir string
	store       *remotestore.Store
	names       string // of the files, one in each line
	digest      string // of the first epoch of the first trial
}

func runOrderedTraining(ctx context.Context, e *env, s orderScenario) error {
	if len(s.Threads) == 0 {
		return errors.New("threads is empty: give at least one number of threads for direct reads")
	}

	model := remotestore.Default
	model.Latency = s.Latency
	python, err1 := sdkFile("python/bin/python")
	dir, err2 := e.bed.TempDir("training")
	store, err3 := e.bed.Store(ctx)
	w, err4 := workloads.Parse("training",
		fmt.Appendf(nil, "{base: large-reads, files: %d, fileSize: %d}", s.Files, orderFileBytes))
	if err := errors.Join(err1, err2, err3, err4); err != nil {
		return err
	}
	if err := errors.Join(os.CopyFS(dir, ml.Scripts), e.bed.SetStore(model), e.bed.FillBucket(ctx, w)); err != nil {
		return err
	}

	e.result.RecordVersion(ctx, "PyTorch", python, "-c", "import torch; print(torch.__version__)")
	var names strings.Builder
	for f := range w.DataSet() {
		fmt.Fprintln(&names, f.Name)
	}

	t := &orderTrainer{env: e, orderScenario: s, python: python, dir: dir, store: store, names: names.String()}
	return harness.Repeat(ctx, s.Runs, false, func(run int) error { return t.compare(ctx, run) })
}

// compare measures each system once. Direct reads go first, while the data in the caches becomes
// idle.
func (t *orderTrainer) compare(ctx context.Context, run int) (err error) {
	var clusters [2]*testbed.Instance
	for i := range clusters {
		cacheBytes := int64(t.Files/2) * orderFileBytes
		system := testbed.System{Name: "Forebay", Kind: testbed.Forebay, Metrics: true}
		clusters[i], err = t.startFull(ctx, system, cacheBytes)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, clusters[i].Close()) }()
	}

	idle := time.Now().Add(t.pause())
	if err := t.readDirectly(ctx, run); err != nil {
		return err
	}
	if err := sleepUntil(ctx, idle); err != nil {
		return err
	}

	for i, in := range clusters {
		announce := (i+run)%2 == 0 // Each system goes first in every other run.
		if err := errors.Join(t.readCached(ctx, run, in, announce), in.Close()); err != nil {
			return err
		}
	}
	return nil
}

// readDirectly reads one epoch with each number of threads. The fastest is the baseline.
func (t *orderTrainer) readDirectly(ctx context.Context, run int) error {
	var best harness.Metrics
	for _, threads := range t.Threads {
		epochs, err := t.train(ctx, nil, t.store.Endpoint+"/"+testbed.Bucket,
			"--epochs", "1", "--threads", fmt.Sprint(threads))
		if err != nil {
			return err
		}

		m := meanEpoch(epochs)
		t.result.Add(harness.Point{Case: directThreads, System: "S3 direct", X: float64(threads)}, run, m)
		if m["samples_per_s"] > best["samples_per_s"] {
			best = m
		}
	}

	t.result.Add(harness.Point{Case: halfFits, System: "S3 direct", X: firstEpoch}, run, best)
	return nil
}

func (t *orderTrainer) readCached(ctx context.Context, run int, in *testbed.Instance, announce bool) error {
	system := "Forebay, order unknown"
	args := []string{urlOf(in), "--seconds", fmt.Sprint(t.Duration.Seconds())}
	if announce {
		system = "Forebay, order announced"
		args = append(args, "--announce")
	}

	epochs, err := t.train(ctx, in, args...)
	if err != nil {
		return fmt.Errorf("%s: %w", system, err)
	}

	t.result.Add(harness.Point{Case: halfFits, System: system, X: firstEpoch}, run, meanEpoch(epochs[:1]))
	t.result.Add(harness.Point{Case: halfFits, System: system, X: laterEpochs}, run, meanEpoch(epochs[1:]))
	return nil
}

// orderEpoch is what one epoch has measured. cached and missed are the bytes that a worker served.
type orderEpoch struct {
	epochReport
	store          remotestore.Counts
	cached, missed float64
}

// train runs the script to its end, and returns its epochs. in is nil for direct reads.
func (t *orderTrainer) train(ctx context.Context, in *testbed.Instance, args ...string) (_ []orderEpoch, err error) {
	before, err := t.totals(ctx, in)
	if err != nil {
		return nil, err
	}

	p, err := startProgram(ctx, t.dir, nil, append([]string{
		t.python, "order_torch.py", "--loaders", fmt.Sprint(t.Loaders), "--step", fmt.Sprint(imageStep.Seconds()),
	}, args...)...)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, p.close()) }()

	_, err = io.WriteString(p.stdin, t.names)
	if err = errors.Join(err, p.stdin.Close()); err != nil {
		return nil, err
	}

	var epochs []orderEpoch
	for {
		var got epochReport
		if err := p.receive(&got); errors.Is(err, io.ErrUnexpectedEOF) && len(epochs) > 0 {
			return epochs, nil // If the script has failed, close reports that.
		} else if err != nil {
			return nil, err
		}

		t.digest = cmp.Or(t.digest, got.Digest)
		if got.Digest != t.digest || got.Samples != int64(t.Files) {
			return nil, fmt.Errorf("epoch %d: %w", len(epochs)+1, workloads.ErrWrongData)
		}

		after, err := t.totals(ctx, in)
		if err != nil {
			return nil, err
		}

		epochs = append(epochs, orderEpoch{
			got, after.store.Since(before.store), after.cached - before.cached, after.missed - before.missed,
		})
		before = after
	}
}

// totals returns the current counters of the store and, unless in is nil, of the worker.
func (t *orderTrainer) totals(ctx context.Context, in *testbed.Instance) (totals orderEpoch, err error) {
	totals.store, err = t.store.Counts()
	if err != nil || in == nil {
		return totals, err
	}

	const cached = `forebay_worker_read_bytes_total{source="cache"}`
	const missed = `forebay_worker_read_bytes_total{source="store"}`
	values, err := harness.Scrape(ctx, in.Cluster.Nodes("worker")[0].HTTP, cached, missed)
	totals.cached = values[cached]
	totals.missed = values[missed]
	return totals, err
}

// meanEpoch returns the rates over some epochs, and their mean traffic to the store.
func meanEpoch(epochs []orderEpoch) harness.Metrics {
	var samples, seconds, busy, requests, fetched, cached, missed float64
	for _, e := range epochs {
		samples += float64(e.Samples)
		seconds += e.Seconds
		busy += e.Busy
		requests += float64(e.store.Requests)
		fetched += float64(e.store.ReadBytes)
		cached += e.cached
		missed += e.missed
	}

	count := float64(len(epochs))
	m := harness.Metrics{
		"samples_per_s": samples / seconds, "utilization_pct": 100 * busy / seconds, "epochs": count,
		"store_requests": requests / count, "store_read_mb": fetched / 1e6 / count,
	}
	if cached+missed > 0 {
		m["hit_ratio_pct"] = 100 * cached / (cached + missed)
	}
	return m
}
