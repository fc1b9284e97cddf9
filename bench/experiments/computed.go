package experiments

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/workloads"
)

// The size of ImageNet's training set.
const (
	imageNetFiles   = 1_281_167
	imageNetClasses = 1000
)

const (
	progressInterval = 15 * time.Second
	// stallTimeout ends a phase that makes no progress. A phase has no other deadline.
	stallTimeout = 3 * time.Minute
	// maxAttempts limits the attempts at one step of a phase.
	maxAttempts = 5
	// batchThreads is the number of threads that scan directories or copy files.
	batchThreads = 4
)

// computedRun is an experiment on a computed bucket. Such a run is long, so it reports its
// progress, and saves its data after every phase.
type computedRun struct {
	*env
	store *remotestore.Store
	set   remotestore.DataSet
	rng   *rand.Rand
	// diagnostics is a directory for the data so far, the servers' logs and heap profiles. It
	// outlasts the run, unless the run is a quick one.
	diagnostics string
}

// newComputedRun starts the store. The caller must then call compute.
func newComputedRun(ctx context.Context, e *env, model remotestore.Model) (_ *computedRun, err error) {
	r := &computedRun{env: e, rng: rand.New(rand.NewPCG(1, 0))}
	if err := e.bed.SetStore(model); err != nil {
		return nil, err
	}

	r.store, err = e.bed.Store(ctx)
	if err != nil {
		return nil, err
	}

	if e.Quick {
		r.diagnostics, err = e.bed.TempDir("diagnostics")
		return r, err
	}

	r.diagnostics, err = os.MkdirTemp("", "forebay-"+e.result.Manifest.Experiment+"-")
	if err != nil {
		return nil, err
	}
	r.printf("the data of finished phases, logs and profiles are kept in %s", r.diagnostics)
	return r, nil
}

func (r *computedRun) printf(format string, args ...any) {
	elapsed := time.Since(r.result.Manifest.Time).Round(time.Second)
	fmt.Fprintf(r.Progress, "  %6v %s\n", elapsed, fmt.Sprintf(format, args...))
}

// warn reports an error that does not invalidate the measurements. err may be nil.
func (r *computedRun) warn(err error) {
	if err != nil {
		r.printf("warning: %v", err)
	}
}

// compute makes set the contents of the bucket.
func (r *computedRun) compute(set remotestore.DataSet) error {
	r.set = set
	r.printf("the bucket has %s of %s", plot.Count(set.Files, "file"), plot.Count(int(set.FileBytes), "byte"))
	return r.store.Compute(set)
}

// record adds a measurement, and saves all data so far in the diagnostics directory.
func (r *computedRun) record(name, system string, x float64, m harness.Metrics) {
	at := harness.Point{Case: name, System: system, X: x}
	r.result.Quietly(func() { r.result.Add(at, 1, m) })

	var values []string
	for metric, value := range sorted(m) {
		values = append(values, metric+"="+plot.Number(value))
	}
	r.printf("%s: %s", at, strings.Join(values, " "))

	partial := harness.Result{Manifest: r.result.Manifest, Samples: r.result.Samples}
	partial.Manifest.Standard = false
	r.warn(partial.Write(filepath.Join(r.diagnostics, partial.Manifest.Experiment), nil, nil))
}

// stop saves the logs of a system, and closes it.
func (r *computedRun) stop(in *testbed.Instance) {
	if in.Cluster != nil {
		for _, n := range in.Cluster.Nodes("") {
			r.warn(os.WriteFile(filepath.Join(r.diagnostics, n.Name+".log"), []byte(n.Log(10_000)), 0o600))
		}
	}
	r.warn(in.Close())
}

// phase is timed work that consists of steps of about equal size.
type phase struct {
	label   string
	files   int // handled by all steps together
	steps   int
	threads int
	step    func(ctx context.Context, i int) error
}

// measure runs a phase, and returns its rate, the latency of its steps, its resources and its
// requests to the store. A step that fails is repeated and counted in the metric retries, but wrong
// data ends the phase. A step's latency includes all of its attempts.
func (r *computedRun) measure(ctx context.Context, in *testbed.Instance, p phase) (harness.Metrics, error) {
	before, err := r.store.Counts()
	if err != nil {
		return nil, err
	}

	processes := harness.Processes{"store": {r.store.PID}}
	maps.Copy(processes, in.Processes)
	if in.Cluster != nil { // A process may have been restarted.
		maps.Copy(processes, harness.ProcessesOf(in.Cluster))
	}

	var done, retries atomic.Int64
	var watcher sync.WaitGroup
	ctx, cancel := context.WithCancelCause(ctx)
	watcher.Go(func() { cancel(r.watchProgress(ctx, p, &done)) })
	defer watcher.Wait()
	defer cancel(nil)

	var latencies harness.Latencies
	m, err := harness.Time("files", processes, func() (int64, error) {
		err := workloads.Parallel(ctx, host.NewReal(), p.threads, p.steps, func(ctx context.Context, i int) error {
			began := time.Now()
			err := r.retry(ctx, p, i, &retries)
			latencies.Record(time.Since(began))
			done.Add(1)
			return err
		})
		return int64(p.files), err
	})
	if err != nil {
		return nil, fmt.Errorf("%s: %w; see %s", p.label, cmp.Or(context.Cause(ctx), err), r.diagnostics)
	}

	latencies.AddTo(m)
	m["retries"] = float64(retries.Load())
	return m, r.addRequests(m, before)
}

// retry runs step i of a phase, up to maxAttempts times.
func (r *computedRun) retry(ctx context.Context, p phase, i int, retries *atomic.Int64) error {
	for attempt := 1; ; attempt++ {
		err := p.step(ctx, i)
		if err == nil || errors.Is(err, workloads.ErrWrongData) || attempt == maxAttempts {
			return err
		}
		if host.NewReal().Sleep(ctx, time.Second) != nil {
			return err
		}

		if retries.Add(1) == 1 {
			r.warn(err)
			r.result.Note("%s: the first error that was retried: %v", p.label, err)
		}
	}
}

// watchProgress prints the progress of a phase until ctx ends. It returns an error if the phase
// stalls.
func (r *computedRun) watchProgress(ctx context.Context, p phase, done *atomic.Int64) error {
	var previous float64
	advanced := time.Now()
	for host.NewReal().Sleep(ctx, progressInterval) == nil {
		share := float64(done.Load()) / float64(p.steps)
		elapsed := time.Since(advanced)
		if share == previous && elapsed > stallTimeout {
			return fmt.Errorf("no progress for %v", stallTimeout)
		} else if share == previous {
			r.printf("%s: no progress for %v", p.label, elapsed.Round(time.Second))
			continue
		}

		perSecond := (share - previous) / elapsed.Seconds()
		r.printf("%s: %.0f%%, %s files/s, %v left", p.label, 100*share, plot.Number(perSecond*float64(p.files)),
			time.Duration((1-share)/perSecond)*time.Second)
		previous = share
		advanced = time.Now()
	}
	return nil
}

// addRequests adds the requests that the store has received since before, and their price.
func (r *computedRun) addRequests(m harness.Metrics, before remotestore.Counts) error {
	after, err := r.store.Counts()
	if err != nil {
		return err
	}

	n := after.Since(before)
	m["store_requests"] = float64(n.Requests)
	m["store_gets"] = float64(n.Gets)
	m["store_heads"] = float64(n.Heads)
	m["store_lists"] = float64(n.Lists)
	m["store_price_usd"] = n.PriceUSD()
	return nil
}

// verify checks that data is the whole content of the file with the given key.
func (r *computedRun) verify(key string, data []byte) error {
	if int64(len(data)) != r.set.FileBytes || r.set.Content(key).FirstMismatch(data, 0) >= 0 {
		return fmt.Errorf("read %d of the %d bytes of %s: %w", len(data), r.set.FileBytes, key, workloads.ErrWrongData)
	}
	return nil
}

// readFiles opens the given files, reads each to its end, and verifies it.
func (r *computedRun) readFiles(ctx context.Context, in *testbed.Instance, label string, readers int, order []int) (
	harness.Metrics, error,
) {
	buffers := sync.Pool{New: func() any { return new(make([]byte, r.set.FileBytes+1)) }}
	return r.measure(ctx, in, phase{label, len(order), len(order), readers, func(ctx context.Context, i int) error {
		key := r.set.Name(order[i])
		f, err := in.Target.Open(ctx, key)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()

		buffer := buffers.Get().(*[]byte)
		defer buffers.Put(buffer)

		n, err := io.ReadFull(f, *buffer)
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) && !errors.Is(err, io.EOF) {
			return err
		}
		return r.verify(key, (*buffer)[:n])
	}})
}

func checkEntries(dir string, got, want int) error {
	if got != want {
		return fmt.Errorf("list %s: %w: %d entries instead of %d", dir, workloads.ErrWrongData, got, want)
	}
	return nil
}

// restartWorker kills the worker, and starts it with a cold page cache. It returns the time from
// that start until cached reads are served.
func (r *computedRun) restartWorker(ctx context.Context, in *testbed.Instance) (time.Duration, error) {
	r.printf("killing the worker, and dropping the kernel's caches")
	// Dropping full caches takes seconds, which must not prolong the outage.
	if err := r.dropCaches(); err != nil {
		return 0, err
	}

	workerOf(in).Kill()
	if err := r.dropCaches(); err != nil {
		return 0, err
	}

	began := time.Now()
	if err := workerOf(in).Start(); err != nil {
		return 0, err
	}
	err := r.awaitCachedReads(ctx, in.Client)
	return time.Since(began), err
}

// awaitCachedReads reads rounds of 100 random files by their paths, until a round has no error and
// at least 90 hits.
func (r *computedRun) awaitCachedReads(ctx context.Context, c *client.Client) error {
	const probes, minHits, threads = 100, 90, 16
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()

	for {
		keys := make([]string, probes)
		for i := range keys {
			keys[i] = r.set.Name(r.rng.IntN(r.set.Files))
		}

		before := c.Stats().BytesFromCache
		err := workloads.Parallel(ctx, host.NewReal(), threads, probes, func(ctx context.Context, i int) error {
			data, err := c.ReadFile(ctx, path.Join(testbed.DataPath, keys[i]))
			if err != nil {
				return err
			}
			return r.verify(keys[i], data)
		})

		hits := (c.Stats().BytesFromCache - before) / r.set.FileBytes
		if (err == nil && hits >= minHits) || errors.Is(err, workloads.ErrWrongData) {
			return err
		}
		if ended := host.NewReal().Sleep(ctx, 100*time.Millisecond); ended != nil {
			return fmt.Errorf("wait for cached reads: %w; see %s", cmp.Or(err, ended), r.diagnostics)
		}
	}
}

func workerOf(in *testbed.Instance) *testcluster.Node { return in.Cluster.Nodes("worker")[0] }

// labeled returns a bar for the single value of a metric, which is missing if there is no value.
func labeled(r *harness.Result, label, name, system string, x float64, metric string) plot.Bar {
	s := harness.Summarize(r.Values(harness.Point{Case: name, System: system, X: x}, metric))
	return plot.Bar{Label: label, Value: plot.Exactly(s.Median), Missing: s.Runs == 0}
}
