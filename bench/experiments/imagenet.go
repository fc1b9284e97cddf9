package experiments

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/content"
	"github.com/forebay/forebay/workloads/keys"
)

type imageNetScenario struct {
	Files       int `yaml:"files"`
	Directories int `yaml:"directories"`
	// MaxFileSize is the size of each file, unless the free disk space requires a smaller one.
	MaxFileSize keys.Size     `yaml:"maxFileSize"`
	Latency     time.Duration `yaml:"latency"`
	Readers     int           `yaml:"readers"`
	// DirectSample and LocalSample are the numbers of files that are read from the bucket and from
	// the local disk.
	DirectSample int `yaml:"directSample"`
	LocalSample  int `yaml:"localSample"`
}

const (
	imageNetEpochs = 3
	floorSystem    = "FUSE floor"
	// moreReaders multiplies the readers and the files in a second sample of direct reads.
	moreReaders = 4
	// recordOverheadBytes is a generous allowance for what a worker stores with each file.
	recordOverheadBytes = 512
	// cacheFill is the default of worker.watermark.low. The data set stays below it.
	cacheFill = 0.85
)

func imageNetScale() Experiment {
	return define(Experiment{
		Name: "imagenet-scale", Suite: SuiteLong,
		Question: "How fast are shuffled epochs over as many files as ImageNet has, and what do they cost?",
	}, imageNetScenario{imageNetFiles, imageNetClasses, 112 << 10, remotestore.Default.Latency, 32, 10_000, 50_000},
		imageNetScenario{600, 10, 16 << 10, 5 * time.Millisecond, 32, 100, 100}, runImageNet, imageNetFigures)
}

// fit returns the largest data set that a disk with the given free space can cache, and the
// capacity of that cache.
func (s imageNetScenario) fit(freeBytes int64) (set remotestore.DataSet, cacheBytes int64, err error) {
	files := int64(s.Files)
	reserved := 1<<30 + files*(2<<10) // for the master and the logs
	cacheBytes = min(freeBytes-reserved, 1<<30+2*files*int64(s.MaxFileSize+recordOverheadBytes))

	fitsKiB := (int64(cacheFill*float64(cacheBytes))/files - recordOverheadBytes) >> 10
	if fitsKiB < 1 {
		return set, 0, fmt.Errorf("%s GB of free space cannot cache %s: choose a larger disk with --temp-dir",
			plot.Number(float64(freeBytes)/1e9), plot.Count(s.Files, "file"))
	}

	size := min(int64(s.MaxFileSize), fitsKiB<<10)
	return remotestore.DataSet{Files: s.Files, Directories: s.Directories, FileBytes: size}, cacheBytes, nil
}

type imageNetRun struct {
	*computedRun
	imageNetScenario
}

func runImageNet(ctx context.Context, e *env, s imageNetScenario) error {
	mount := testbed.Of(testbed.FUSE)
	if err := e.bed.Available(mount); err != nil {
		e.result.Missing(mount.Name, err)
		return nil
	}

	free, err := harness.FreeBytes(os.TempDir())
	if err != nil {
		return err
	}
	set, cacheBytes, err := s.fit(free)
	if err != nil {
		return err
	}

	model := remotestore.Default
	model.Latency = s.Latency
	base, err := newComputedRun(ctx, e, model)
	if err != nil {
		return err
	}

	r := imageNetRun{base, s}
	if err := r.compute(set); err != nil {
		return err
	}
	r.record("setup", "all", 0, harness.Metrics{
		"files": float64(s.Files), "file_kib": float64(set.FileBytes) / 1024, "data_gb": float64(set.Bytes()) / 1e9,
		"cache_gb": float64(cacheBytes) / 1e9, "readers": float64(s.Readers),
		"latency_ms": harness.Milliseconds(s.Latency),
	})

	if err := r.direct(ctx); err != nil {
		return err
	}

	// With fewer processors, a reader that blocks in a system call delays the others until the
	// runtime notices.
	runtime.GOMAXPROCS(s.Readers + runtime.NumCPU())
	defer runtime.SetDefaultGOMAXPROCS()

	if err := r.local(ctx); err != nil {
		return err
	}

	if err := r.floor(ctx); err != nil {
		return err
	}

	mount.CacheBytes = cacheBytes
	mount.Metrics = true
	return r.train(ctx, mount)
}

// shuffled returns the numbers of up to n distinct files, in a new random order.
func (r imageNetRun) shuffled(n int) []int { return r.rng.Perm(r.Files)[:min(n, r.Files)] }

// direct reads samples from the bucket.
func (r imageNetRun) direct(ctx context.Context) error {
	system := testbed.Of(testbed.Direct)
	in, err := r.bed.Start(ctx, system, nil)
	if err != nil {
		return err
	}
	defer r.stop(in)

	for _, factor := range []int{1, moreReaders} {
		order := r.shuffled(factor * r.DirectSample)
		m, err := r.readFiles(ctx, in, system.Name, factor*r.Readers, order)
		if err != nil {
			return err
		}

		m["files"] = float64(len(order))
		m["extrapolated_epoch_usd"] = m["store_price_usd"] * float64(r.Files) / m["files"]
		r.record("sample", system.Name, float64(factor*r.Readers), m)
	}
	return nil
}

// local copies a sample to the local disk, and reads it in another order with cold caches.
func (r imageNetRun) local(ctx context.Context) error {
	system := testbed.Of(testbed.Local)
	in, err := r.bed.Start(ctx, system, nil)
	if err != nil {
		return err
	}
	defer r.stop(in)

	order := r.shuffled(r.LocalSample)
	write := func(_ context.Context, i int) error {
		key := r.set.Name(order[i])
		name := filepath.Join(in.Path, key)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			return err
		}
		return os.WriteFile(name, content.Of(key, 0).Bytes(int(r.set.FileBytes)), 0o600)
	}

	if _, err := r.measure(ctx, in, phase{"local copy", len(order), len(order), batchThreads, write}); err != nil {
		return err
	}
	if err := r.dropCaches(); err != nil {
		return err
	}

	r.rng.Shuffle(len(order), func(i, j int) { order[i], order[j] = order[j], order[i] })
	m, err := r.readFiles(ctx, in, system.Name, r.Readers, order)
	if err != nil {
		return err
	}

	m["files"] = float64(len(order))
	r.record("sample", system.Name, float64(r.Readers), m)
	return nil
}

// floor reads one epoch through the simplest possible FUSE daemon. As in an epoch after a listing,
// the kernel knows the names, and the data is on the disk. A sample would fit in memory, and spare
// the kernel the work of reclaiming it.
func (r imageNetRun) floor(ctx context.Context) error {
	keys := make([]string, r.Files)
	for i := range keys {
		keys[i] = r.set.Name(i)
	}

	in, err := r.bed.StartFloor(ctx, keys, func(key string) []byte {
		return r.set.Content(key).Bytes(int(r.set.FileBytes))
	})
	if err != nil {
		return err
	}
	defer r.stop(in)

	if err := r.dropCaches(); err != nil {
		return err
	}

	lookUp := func(_ context.Context, i int) error {
		_, err := os.Stat(filepath.Join(in.Path, keys[i]))
		return err
	}
	if _, err := r.measure(ctx, in, phase{"floor lookups", r.Files, r.Files, batchThreads, lookUp}); err != nil {
		return err
	}

	m, err := r.readFiles(ctx, in, floorSystem, r.Readers, r.shuffled(r.Files))
	if err != nil {
		return err
	}

	addCostPerFile(m, r.Files)
	r.record("epoch", floorSystem, 1, m)
	return nil
}

// addCostPerFile adds the CPU time and the peak memory of a system's daemons for each file.
func addCostPerFile(m harness.Metrics, files int) {
	var seconds, mb float64
	for _, daemon := range []string{"mount", "worker", "master"} {
		seconds += m["cpu_s."+daemon]
		mb += m["rss_mb."+daemon]
	}
	m["cpu_per_file_us"] = 1e6 * seconds / float64(files)
	m["memory_per_file_bytes"] = 1e6 * mb / float64(files)
}

// train lists the data set through a FUSE mount, and reads all of it in each epoch.
func (r imageNetRun) train(ctx context.Context, system testbed.System) error {
	before, err := r.store.Counts()
	if err != nil {
		return err
	}

	in, err := r.bed.Start(ctx, system, nil)
	if err != nil {
		return err
	}
	defer r.stop(in)

	began := time.Now()
	m, err := r.list(ctx, in)
	if err != nil {
		return err
	}
	r.record("listing", system.Name, 0, m)

	total := harness.Metrics{"retries": m["retries"]}
	for n := 1; n <= imageNetEpochs; n++ {
		if n == imageNetEpochs {
			took, err := r.restartWorker(ctx, in)
			if err != nil {
				return err
			}
			r.record("restart", system.Name, 0, harness.Metrics{"recovery_s": took.Seconds()})
		}

		m, err := r.epoch(ctx, in, n)
		if err != nil {
			return err
		}
		r.record("epoch", system.Name, float64(n), m)
		total["retries"] += m["retries"]
	}

	total["wall_s"] = time.Since(began).Seconds()
	if err := r.addRequests(total, before); err != nil {
		return err
	}
	r.record("whole job", system.Name, 0, total)
	return nil
}

// list lists every directory, as a data loader does before the first epoch.
func (r imageNetRun) list(ctx context.Context, in *testbed.Instance) (harness.Metrics, error) {
	const threads = 8
	return r.measure(ctx, in, phase{"listing", r.Files, r.Directories, threads, func(ctx context.Context, n int) error {
		dir, first, end := r.set.Directory(n)
		names, err := in.Target.List(ctx, dir)
		if err != nil {
			return err
		}
		return checkEntries(dir, len(names), end-first)
	}})
}

// epoch reads every file through the mount, and measures which layer served the data.
func (r imageNetRun) epoch(ctx context.Context, in *testbed.Instance, n int) (harness.Metrics, error) {
	daemonBefore, diskBefore, err := bytesBelowKernel(ctx, in)
	if err != nil {
		return nil, err
	}

	m, err := r.readFiles(ctx, in, fmt.Sprint("epoch ", n), r.Readers, r.shuffled(r.Files))
	if err != nil {
		return nil, err
	}

	daemon, disk, err := bytesBelowKernel(ctx, in)
	if err != nil {
		return nil, err
	}

	data := float64(r.set.Bytes())
	m["mb_per_s"] = data / 1e6 / m["wall_s"]
	m["kernel_cache_pct"] = 100 * max(0, 1-(daemon-daemonBefore)/data)
	m["disk_read_pct"] = 100 * (disk - diskBefore) / data
	addCostPerFile(m, r.Files)
	return m, nil
}

// bytesBelowKernel returns the bytes that the page cache has not served so far: those that the FUSE
// daemon has read for the kernel, and those that the daemon and the worker have read from the disk.
func bytesBelowKernel(ctx context.Context, in *testbed.Instance) (daemon, disk float64, err error) {
	const metric = "forebay_client_read_bytes_total"
	mount := in.Cluster.Nodes("mount")[0]
	values, err := harness.Scrape(ctx, mount.HTTP, metric)
	byMount, _, mountErr := harness.DiskTraffic(mount.PID())
	byWorker, _, workerErr := harness.DiskTraffic(workerOf(in).PID())
	return values[metric], float64(byMount + byWorker), errors.Join(err, mountErr, workerErr)
}

func imageNetFigures(r *harness.Result) []plot.Figure {
	setup := func(metric string) float64 { return labeled(r, "", "setup", "all", 0, metric).Y }
	readers := setup("readers")
	epochs := func(metric string) (all []plot.Bar) {
		for i, label := range []string{"1, empty cache", "2", "3, after kill -9"} {
			all = append(all, labeled(r, "Forebay, epoch "+label, "epoch", "Forebay FUSE", float64(i+1), metric))
		}
		return all
	}

	const rate = "files_per_s"
	more := moreReaders * readers
	rates := append(epochs(rate),
		labeled(r, floorSystem, "epoch", floorSystem, 1, rate),
		labeled(r, "S3 direct, sample", "sample", "S3 direct", readers, rate),
		labeled(r, fmt.Sprintf("S3 direct, %g readers, sample", more), "sample", "S3 direct", more, rate),
		labeled(r, "local disk, cold, sample", "sample", "local disk", readers, rate))
	prices := append(epochs("store_price_usd"),
		labeled(r, "S3 direct, extrapolated", "sample", "S3 direct", readers, "extrapolated_epoch_usd"))

	title := fmt.Sprintf("%s files of %g KiB, in a bucket with %g ms latency",
		plot.Number(setup("files")), setup("file_kib"), setup("latency_ms"))
	speed := fmt.Sprintf("Shuffled files per second, with %g readers on %s", readers,
		plot.Count(r.Manifest.Machine.Cores, "core"))
	return withData(bars("epochs", title, plot.Panel{Title: speed, Bars: rates},
		plot.Panel{Title: "Price of an epoch's requests to S3, in US dollars", Bars: prices}))
}
