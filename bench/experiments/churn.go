package experiments

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/keys"
)

type churnScenario struct {
	// There is one data set for each size. It has Files files, or as many as fit into MaxData.
	FileSizes []keys.Size `yaml:"fileSizes"`
	Files     int         `yaml:"files"`
	MaxData   keys.Size   `yaml:"maxData"`
	// CacheFraction is the capacity of the cache divided by the size of the data set.
	CacheFraction float64 `yaml:"cacheFraction"`
	Eviction      string  `yaml:"eviction"`
	// Rounds is the number of rounds after the warm-up. A round has one read per file.
	Rounds       int     `yaml:"rounds"`
	ZipfExponent float64 `yaml:"zipfExponent"`
}

func cacheChurn() Experiment {
	return define(Experiment{
		Name: "cache-churn", Suite: SuiteMain,
		Question: "How much does a worker store and write when small files churn through its cache?",
	}, churnScenario{[]keys.Size{4 << 10, 100 << 10}, 50_000, 1000 << 20, 0.2, "epoch", 3, 0.9},
		churnScenario{[]keys.Size{4 << 10, 100 << 10}, 3000, 30 << 20, 0.2, "epoch", 1, 0.9}, runChurn,
		func(r *harness.Result) []plot.Figure {
			return withData(bars("churn", "Small files that churn through a cache",
				r.Panel("Hit ratio, in %", "churn", 0, "hit_pct"),
				r.Panel("Peak disk space, in % of the capacity", "churn", 0, "peak_disk_pct"),
				r.Panel("Bytes written per byte admitted, by the kernel's count", "churn", 0, "kernel_amplification")))
		})
}

type churnRun struct {
	*computedRun
	churnScenario
}

func runChurn(ctx context.Context, e *env, s churnScenario) error {
	base, err := newComputedRun(ctx, e, remotestore.Model{})
	if err != nil {
		return err
	}

	r := churnRun{base, s}
	for _, size := range s.FileSizes {
		files := min(s.Files, int(s.MaxData/size))
		set := remotestore.DataSet{Files: files, Directories: 1 + files/1000, FileBytes: int64(size)}
		if err := r.compute(set); err != nil {
			return err
		}

		rng := rand.New(rand.NewPCG(1, 0)) // The order must not depend on the other data sets.
		var epochs, zipf []int
		for range 1 + s.Rounds {
			epochs = append(epochs, rng.Perm(files)...)
			for range files {
				zipf = append(zipf, workloads.Zipf(rng, s.ZipfExponent, files, 1))
			}
		}

		if err := r.trial(ctx, fmt.Sprint("epochs, ", size), epochs); err != nil {
			return err
		}
		if err := r.trial(ctx, fmt.Sprint("Zipf, ", size), zipf); err != nil {
			return err
		}
	}
	return nil
}

// trial reads the files with the given numbers on a new cluster. The first round is the warm-up.
func (r churnRun) trial(ctx context.Context, label string, order []int) error {
	capacity := max(1, r.CacheFraction*float64(r.set.Bytes()))
	in, err := r.bed.Start(ctx, testbed.System{
		Kind: testbed.Forebay, CacheBytes: int64(capacity), Eviction: r.Eviction, NoPrefetch: true, Metrics: true,
	}, nil)
	if err != nil {
		return err
	}
	defer r.stop(in)

	var files, reads []*dfs.FileStatus
	for n := range r.set.Directories {
		listed, err := r.statuses(ctx, in.Client, n)
		if err != nil {
			return err
		}
		files = append(files, listed...)
	}

	for _, i := range order {
		reads = append(reads, files[i])
	}

	stopWatching := watchTier(ctx, in)
	defer stopWatching()

	if _, err := r.read(ctx, in, label+", warm-up", reads[:len(files)]); err != nil {
		return err
	}
	m, err := r.read(ctx, in, label, reads[len(files):])
	if err != nil {
		return err
	}

	peak := float64(stopWatching())
	m["capacity_mb"] = capacity / 1e6
	m["peak_disk_mb"] = peak / 1e6
	m["peak_disk_pct"] = 100 * peak / capacity
	r.record("churn", label, 0, m)
	return nil
}

// read reads files in order, and measures the hit ratio and the worker's writes.
func (r churnRun) read(ctx context.Context, in *testbed.Instance, label string, files []*dfs.FileStatus) (
	harness.Metrics, error,
) {
	before, err := workerWrites(ctx, in)
	if err != nil {
		return nil, err
	}

	batches := slices.Collect(slices.Chunk(files, 8))
	step := func(ctx context.Context, i int) error { return r.readBatches(ctx, in.Client, batches[i]) }
	m, err := r.measure(ctx, in, phase{label, len(files), len(batches), batchThreads, step})
	if err != nil {
		return nil, err
	}

	after, err := workerWrites(ctx, in)
	if err != nil {
		return nil, err
	}
	for name := range after {
		m[name] = after[name] - before[name]
	}

	m["hit_pct"] = 100 * max(0, 1-m["store_gets"]/float64(len(files)))
	if admitted := m["admitted_mb"]; admitted > 0 {
		m["write_amplification"] = m["written_mb"] / admitted
		m["kernel_amplification"] = m["kernel_written_mb"] / admitted
	}
	return m, nil
}

// workerWrites returns what the worker has fetched, admitted and written since its start.
func workerWrites(ctx context.Context, in *testbed.Instance) (harness.Metrics, error) {
	values, scrapeErr := harness.Scrape(ctx, workerOf(in).HTTP)
	_, written, err := harness.DiskTraffic(workerOf(in).PID())
	return harness.Metrics{
		"fetched_mb":        values["forebay_worker_fetched_bytes_total"] / 1e6,
		"admitted_mb":       values["forebay_worker_admitted_bytes_total"] / 1e6,
		"written_mb":        values["forebay_worker_tier_written_bytes_total"] / 1e6,
		"kernel_written_mb": float64(written) / 1e6,
	}, errors.Join(scrapeErr, err)
}

// watchTier samples the space that the worker's tier occupies, until stop returns the largest
// sample. stop may be called more than once.
func watchTier(ctx context.Context, in *testbed.Instance) (stop func() (peakBytes int64)) {
	ctx, cancel := context.WithCancel(ctx)
	worker := workerOf(in)

	var peak int64
	var sampler sync.WaitGroup
	sampler.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			worker.Pause() // The walk could otherwise count both a file and its replacement.
			peak = max(peak, harness.UnlinkedBytes(worker.PID(), tierOf(in))+harness.DiskUsage(tierOf(in)))
			worker.Resume()

			_ = host.NewReal().Sleep(ctx, max(50*time.Millisecond, 20*time.Since(began))) // The loop checks ctx.
		}
	})

	return func() int64 {
		cancel()
		sampler.Wait()
		return peak
	}
}
