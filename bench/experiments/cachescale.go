package experiments

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/workloads/keys"
)

type cacheScaleScenario struct {
	Files       int       `yaml:"files"`
	Directories int       `yaml:"directories"`
	FileSize    keys.Size `yaml:"fileSize"`
	Masters     int       `yaml:"masters"`
	// Settle is the time for heartbeats and background work before heaps are measured.
	Settle time.Duration `yaml:"settle"`
}

func cacheScale() Experiment {
	return define(Experiment{
		Name: "cache-scale", Suite: SuiteLong,
		Question: "What do a million cached files cost in disk space, memory and recovery time?",
	}, cacheScaleScenario{imageNetFiles, imageNetClasses, 4 << 10, 3, 3 * time.Second},
		cacheScaleScenario{1000, 10, 4 << 10, 1, time.Millisecond}, runCacheScale,
		func(r *harness.Result) []plot.Figure {
			return withData(bars("recovery", "Recovery from kill -9 with a cache of small files",
				r.Panel("Seconds until cached reads are served", "kill", 0, "recovery_s"),
				r.Panel("Files that are fetched again, in %", "kill", 0, "refetched_pct")))
		})
}

// fixedCaches names, by role, the code that allocates caches and buffers whose limits do not depend
// on the number of cached files.
var fixedCaches = map[string][]string{
	"master": {"system/master/inodestore.", "cockroachdb/pebble"},
	// The queue of access times holds the paths of decoded references.
	"worker": {"system/access.", "(*FileRef).UnmarshalVT", "internal/missratio.", "net/http."},
}

// heapSize is the live heap of a node.
type heapSize struct{ totalMB, beyondCachesMB float64 }

type cacheScaleRun struct {
	*computedRun
	cacheScaleScenario
	in *testbed.Instance
	// baseline holds the live heap of each node, with all metadata loaded and nothing cached.
	baseline map[*testcluster.Node]heapSize
}

func runCacheScale(ctx context.Context, e *env, s cacheScaleScenario) error {
	base, err := newComputedRun(ctx, e, remotestore.Model{})
	if err != nil {
		return err
	}

	r := &cacheScaleRun{computedRun: base, cacheScaleScenario: s, baseline: map[*testcluster.Node]heapSize{}}
	set := remotestore.DataSet{Files: s.Files, Directories: s.Directories, FileBytes: int64(s.FileSize)}
	cacheBytes := 1<<28 + 2*(set.Bytes()+int64(s.Files)*recordOverheadBytes)
	err = errors.Join(checkMasters([]int{s.Masters}), r.compute(set), r.dropCaches(),
		harness.CheckSpace(os.TempDir(), cacheBytes, "choose a larger disk with --temp-dir"))
	if err != nil {
		return err
	}

	r.in, err = e.bed.Start(ctx, testbed.System{
		Kind: testbed.Forebay, Masters: s.Masters, CacheBytes: cacheBytes, NoPrefetch: true, Metrics: true,
	}, nil)
	if err != nil {
		return err
	}
	defer r.stop(r.in)

	if err := r.loadMetadata(ctx); err != nil {
		return err
	}
	if err := r.fill(ctx); err != nil {
		return err
	}
	if err := r.kill(ctx, "worker", r.restartWorker); err != nil {
		return err
	}
	return r.kill(ctx, "leader", r.killLeader)
}

// visit lists every directory and, if read is set, reads all of its files.
func (r *cacheScaleRun) visit(ctx context.Context, label string, read bool) (harness.Metrics, error) {
	step := func(ctx context.Context, n int) error {
		files, err := r.statuses(ctx, r.in.Client, n)
		if err != nil || !read {
			return err
		}
		return r.readBatches(ctx, r.in.Client, files)
	}
	return r.measure(ctx, r.in, phase{label, r.Files, r.Directories, batchThreads, step})
}

// loadMetadata loads the namespace, and measures the baseline of the heaps. The second listing
// fills the leader's metadata caches as the later ones will.
func (r *cacheScaleRun) loadMetadata(ctx context.Context) error {
	for n := range 2 {
		m, err := r.visit(ctx, "listing", false)
		if err != nil {
			return err
		}
		r.record("listing", "Forebay", float64(n+1), m)
	}

	if err := host.NewReal().Sleep(ctx, r.Settle); err != nil {
		return err
	}

	for _, n := range r.in.Cluster.Nodes("") { // Any master may be the leader later.
		size, err := r.heap(ctx, n, "baseline")
		if err != nil {
			return err
		}
		r.baseline[n] = size
	}
	return nil
}

// fill caches every file, and measures the tier and the heaps.
func (r *cacheScaleRun) fill(ctx context.Context) error {
	m, err := r.visit(ctx, "fill", true)
	if err != nil {
		return err
	}
	m["worker_cpu_per_file_us"] = 1e6 * m["cpu_s.worker"] / float64(r.Files)
	r.record("fill", "Forebay", 0, m)

	if err := r.recordHeaps(ctx, "fill"); err != nil {
		return err
	}

	allocated, inodes := harness.Allocated(tierOf(r.in))
	r.record("tier", "Forebay", 0, harness.Metrics{
		"allocated_mb": float64(allocated) / 1e6, "space_amplification": float64(allocated) / float64(r.set.Bytes()),
		"inodes": float64(inodes), "inodes_per_100_files": 100 * float64(inodes) / float64(r.Files),
	})
	return nil
}

// heap returns the live heap of a node, and saves its profile as NODE-STAGE.pprof.
func (r *cacheScaleRun) heap(ctx context.Context, n *testcluster.Node, stage string) (heapSize, error) {
	total, totalErr := harness.LiveHeapMB(ctx, n.HTTP)
	beyondCaches, beyondErr := harness.HeapExceptMB(ctx, n.HTTP, fixedCaches[n.Role])
	profile, profileErr := harness.HeapProfile(ctx, n.HTTP)
	if err := errors.Join(totalErr, beyondErr, profileErr); err != nil {
		return heapSize{}, fmt.Errorf("measure the heap of %s: %w", n.Name, err)
	}

	size := heapSize{total, beyondCaches}
	return size, os.WriteFile(filepath.Join(r.diagnostics, n.Name+"-"+stage+".pprof"), profile, 0o600)
}

// recordHeaps records how much the heaps of the worker and the leader exceed their baselines.
func (r *cacheScaleRun) recordHeaps(ctx context.Context, stage string) error {
	if err := host.NewReal().Sleep(ctx, r.Settle); err != nil {
		return err
	}
	leader, err := awaitLeader(ctx, r.in.Cluster)
	if err != nil {
		return err
	}

	for _, n := range []*testcluster.Node{workerOf(r.in), leader} {
		size, err := r.heap(ctx, n, stage)
		if err != nil {
			return err
		}
		r.record("heap after "+stage, n.Role, 0, harness.Metrics{
			"baseline_mb": r.baseline[n].totalMB, "heap_mb": size.totalMB,
			"added_bytes_per_file": 1e6 * (size.totalMB - r.baseline[n].totalMB) / float64(r.Files),
			"beyond_caches_bytes_per_file": 1e6 *
				(size.beyondCachesMB - r.baseline[n].beyondCachesMB) / float64(r.Files),
		})
	}
	return nil
}

// kill calls crash, which returns the time to recover, and then reads every file to find how many
// the cache has lost.
func (r *cacheScaleRun) kill(
	ctx context.Context, victim string, crash func(context.Context, *testbed.Instance) (time.Duration, error),
) error {
	before, err := r.store.Counts()
	if err != nil {
		return err
	}

	took, err := crash(ctx, r.in)
	if err != nil {
		return fmt.Errorf("kill the %s: %w", victim, err)
	}
	r.record("kill", victim, 0, harness.Metrics{"recovery_s": took.Seconds()})

	m, err := r.visit(ctx, "reads after the kill of the "+victim, true)
	if err != nil {
		return err
	}
	if err := r.addRequests(m, before); err != nil {
		return err
	}

	m["refetched_pct"] = 100 * m["store_gets"] / float64(r.Files)
	r.record("kill", victim, 0, m)
	return r.recordHeaps(ctx, victim+"-kill")
}

// killLeader kills the leader, and returns the time until cached reads are served. It restarts the
// leader only if there is no other master.
func (r *cacheScaleRun) killLeader(ctx context.Context, in *testbed.Instance) (time.Duration, error) {
	leader, err := awaitLeader(ctx, in.Cluster)
	if err != nil {
		return 0, err
	}

	began := time.Now()
	leader.Kill()
	if r.Masters == 1 {
		if err := leader.Start(); err != nil {
			return 0, err
		}
	}

	err = r.awaitCachedReads(ctx, in.Client)
	return time.Since(began), err
}

func awaitLeader(ctx context.Context, c *testcluster.Cluster) (leader *testcluster.Node, err error) {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()

	err = poll(ctx, func() (bool, error) {
		leader = c.Leader(ctx)
		return leader != nil, nil
	})
	if err != nil {
		return nil, fmt.Errorf("wait for a leader: %w", err)
	}
	return leader, nil
}
