package experiments

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
)

type trainingScenario struct {
	Files        int   `yaml:"files"`
	Readers      []int `yaml:"readers"`
	CachePercent []int `yaml:"cachePercent"` // of the data set's size
	Runs         int   `yaml:"runs"`
}

const (
	imageBytes          = 114_660 // ImageNet's mean
	imagesPerDirectory  = 200
	partialCacheReaders = 32
)

func training() Experiment {
	readers := []int{8, 32, 128}
	percents := []int{25, 50, 75}
	return define(Experiment{
		Name: "training", Suite: SuiteMain, Question: "When does training on small files gain from Forebay?",
	}, trainingScenario{3000, readers, percents, 3}, trainingScenario{200, readers, percents, 1},
		runTraining, trainingFigures)
}

func trainingFigures(r *harness.Result) []plot.Figure {
	limit := plot.Series{Label: "accelerator's limit", Reference: true}
	rates := r.Series("epoch", "images_per_s")
	for _, p := range rates[0].Points {
		limit.Points = append(limit.Points, plot.Point{X: p.X, Value: plot.Exactly(1 / imageStep.Seconds())})
	}

	ideal := plot.Series{Label: "ideal", Reference: true}
	misses := r.Series("partial cache", "store_read_pct")
	for _, p := range misses[0].Points {
		ideal.Points = append(ideal.Points, plot.Point{X: p.X, Value: plot.Exactly(max(100-p.X, 0))})
	}

	return []plot.Figure{
		&plot.Lines{
			Name: "readers", Title: "Training from a store with 30 ms latency", X: "parallel readers",
			Y: "images per second", LogX: true, Series: append(rates, limit),
		},
		&plot.Lines{
			Name: "partial-cache", Title: "Second epoch with a partial cache", X: "cache size (% of the data set)",
			Y: "read from the store (%)", Series: append(misses, ideal),
		},
	}
}

type trainingRun struct {
	*env
	trainingScenario
	images fileSet
	rng    *rand.Rand
}

func runTraining(ctx context.Context, e *env, s trainingScenario) (err error) {
	if !e.canMount() {
		return nil
	}

	set := remotestore.DataSet{Files: s.Files, Directories: max(s.Files/imagesPerDirectory, 1), FileBytes: imageBytes}
	store, err := e.bed.Store(ctx)
	if err == nil {
		err = store.Compute(set)
	}
	if err != nil {
		return err
	}

	r := trainingRun{e, s, fileSet{fileBytes: imageBytes, threads: partialCacheReaders}, rand.New(rand.NewPCG(1, 0))}
	for i := range s.Files {
		r.images.names = append(r.images.names, set.Name(i))
	}

	warm, err := e.startFull(ctx, testbed.Of(testbed.FUSE), set.Bytes()*3/2)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, warm.Close()) }()

	// The counts of a partial cache do not depend on the machine's speed, so they fill the pauses.
	if err := e.duringPause(ctx, s.Runs, r.partialTrials(ctx, "order unknown", false)...); err != nil {
		return err
	}
	if _, err := e.on(warm, r.epoch(partialCacheReaders))(ctx); err != nil {
		return err
	}
	if err := e.duringPause(ctx, s.Runs, r.partialTrials(ctx, "order announced", true)...); err != nil {
		return err
	}
	return harness.Repeat(ctx, s.Runs, false, r.rateTrials(ctx, warm)...)
}

func (r trainingRun) rateTrials(ctx context.Context, warm *testbed.Instance) (trials []func(int) error) {
	add := func(name, system string, readers int, next sampler) {
		at := harness.Point{Case: name, System: system, X: float64(readers)}
		trials = append(trials, r.timedTrial(ctx, at, "images", next))
	}

	for _, readers := range r.Readers {
		add("epoch", directReads, readers, r.onNew(testbed.Of(testbed.Direct), r.epoch(readers)))
		add("epoch", coldCache, readers, r.onNew(testbed.Of(testbed.FUSE), r.epoch(readers)))
		add("epoch", warmCache, readers, r.afterDrop(warm, r.epoch(readers)))
	}

	// Every drop is followed by a whole epoch on this mount, so the page cache holds the data.
	add("page cache", warmCache, r.Readers[0], r.on(warm, r.epoch(r.Readers[0])))
	return trials
}

// epoch returns a pass that feeds all images to an accelerator, each time in a new order.
func (r trainingRun) epoch(readers int) pass {
	return func(ctx context.Context, in *testbed.Instance) (tally, error) {
		var a accelerator
		images := r.images.shuffled(r.rng)
		images.threads = readers
		images.consume = func(ctx context.Context) error { return sleepUntil(ctx, a.enqueue()) }

		t, err := images.read(ctx, in)
		t.seconds += max(time.Until(a.busyUntil), 0).Seconds()
		return t, err
	}
}

// accelerator takes imageStep for each image, and has a bounded queue.
type accelerator struct {
	mu        sync.Mutex
	busyUntil time.Time
}

// enqueue adds an image, and returns the time at which the queue has room for it.
func (a *accelerator) enqueue() time.Time {
	const queuedImages = 128
	a.mu.Lock()
	defer a.mu.Unlock()

	if now := time.Now(); now.After(a.busyUntil) {
		a.busyUntil = now
	}
	a.busyUntil = a.busyUntil.Add(imageStep)
	return a.busyUntil.Add(-queuedImages * imageStep)
}

// partialTrials returns a trial for each size of the cache. They use the Go client, because under a
// FUSE mount the kernel's page cache would be a second, larger cache.
func (r trainingRun) partialTrials(ctx context.Context, label string, announce bool) (trials []func(int) error) {
	for _, percent := range r.CachePercent {
		system := testbed.Of(testbed.Forebay)
		system.CacheBytes = int64(r.Files) * imageBytes * int64(percent) / 100

		trials = append(trials, func(run int) error {
			t, err := r.secondEpoch(ctx, system, announce)
			if err != nil {
				return fmt.Errorf("%s, with a cache for %d%%: %w", label, percent, err)
			}

			r.result.Add(harness.Point{Case: "partial cache", System: label, X: float64(percent)}, run, harness.Metrics{
				"store_read_pct": 100 * t.storeBytes / t.bytes, "store_requests_each": t.requests / t.items,
			})
			return nil
		})
	}
	return trials
}

func (r trainingRun) secondEpoch(ctx context.Context, system testbed.System, announce bool) (_ tally, err error) {
	in, err := r.bed.Start(ctx, system, nil)
	if err != nil {
		return tally{}, err
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	epoch := r.on(in, func(ctx context.Context, in *testbed.Instance) (tally, error) {
		images := r.images.shuffled(r.rng)
		if announce {
			var paths []string
			for _, name := range images.names {
				paths = append(paths, path.Join(testbed.DataPath, name))
			}
			if _, err := in.Client.Prefetch(ctx, slices.Values(paths)); err != nil {
				return tally{}, err
			}
		}
		return images.read(ctx, in)
	})

	if _, err := epoch(ctx); err != nil {
		return tally{}, err
	}
	return epoch(ctx)
}
