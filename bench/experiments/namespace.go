package experiments

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/internal/alluxio"
	"github.com/forebay/forebay/bench/namespace"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/testbed"
)

// The systems of the namespace experiment.
const (
	offHeap     = "Forebay"
	offHeapFUSE = "Forebay FUSE"
	onHeap      = "Forebay on-heap"
)

type namespaceScenario struct {
	Files        []int         `yaml:"files"`
	HeapFiles    []int         `yaml:"heapFiles"`
	AlluxioFiles []int         `yaml:"alluxioFiles"`
	Samples      int           `yaml:"samples"`    // files that are compared with the store, at most
	Operations   int           `yaml:"operations"` // per phase and run; a fifth as many through FUSE and in Alluxio
	Runs         int           `yaml:"runs"`
	Clients      int           `yaml:"clients"` // against the largest namespace
	ThinkTime    time.Duration `yaml:"thinkTime"`
}

func largeNamespace() Experiment {
	return define(Experiment{
		Name: "namespace", Suite: SuiteLong, Question: "What do a billion files cost on one master?",
	}, namespaceScenario{
		[]int{1e5, 1e6, 1e7, 1e8, 1e9}, []int{1e5, 1e6, 1e7}, []int{1e5, 3e5}, 1e6, 10_000, 3, 30_000,
		15 * time.Second,
	}, namespaceScenario{[]int{1e4, 1e5}, []int{1e4}, []int{1e3}, 1000, 500, 1, 100, 100 * time.Millisecond},
		runNamespace, namespaceFigures)
}

func namespaceFigures(r *harness.Result) []plot.Figure {
	curve := func(name, title, y, phase, metric string) plot.Figure {
		series := r.Series(phase, metric)
		for i := range series {
			// Operations are also measured through the mount, whose color this label would share.
			if series[i].Label == offHeap && phase != "build" {
				series[i].Label = "Forebay client"
			}
		}
		return &plot.Lines{Name: name, Title: title, X: "files", Y: y, LogX: true, LogY: true, Series: series}
	}

	return []plot.Figure{
		curve("memory", "Peak memory of the master", "resident memory (MB)", "build", "rss_mb.master"),
		curve("disk", "Disk space of the master, with its journal", "bytes per file", "build", "disk_bytes_per_file"),
		curve("cold-stat", "Stat of random files", "operations per second", "cold stat", "operations_per_s"),
		curve("cold-stat-latency", "Stat of random files, on 32 threads", "99th percentile latency (ms)", "cold stat",
			"p99_ms"),
	}
}

// namespaceRun is the state of the namespace experiment.
type namespaceRun struct {
	*env
	namespaceScenario
}

func runNamespace(ctx context.Context, e *env, s namespaceScenario) error {
	self, err := os.Executable() // forebay-lab runs the on-heap master.
	if err == nil {
		need := namespace.DiskNeeded(int64(slices.Max(s.Files)))
		err = harness.CheckSpace(os.TempDir(), need, "choose a larger disk with --temp-dir")
	}

	r := &namespaceRun{e, s}
	for _, system := range []struct {
		sizes   []int
		measure func(*namespace.Tree) error
	}{
		{s.Files, func(t *namespace.Tree) error {
			return e.withCluster(ctx, namespace.Config{Masters: 1}, func(c *namespace.Cluster) error {
				return r.forebay(ctx, c, t)
			})
		}},
		{s.AlluxioFiles, func(t *namespace.Tree) error { return r.alluxio(ctx, t) }},
		{s.HeapFiles, func(t *namespace.Tree) error {
			return e.withCluster(ctx, namespace.Config{Masters: 1, HeapBinary: self}, func(c *namespace.Cluster) error {
				return r.build(ctx, c, t, onHeap)
			})
		}},
	} {
		for i := 0; i < len(system.sizes) && err == nil; i++ {
			var t *namespace.Tree
			t, err = namespace.NewTree(int64(system.sizes[i]), false)
			if err == nil {
				err = system.measure(t)
			}
		}
	}
	return err
}

// withCluster calls use with a new cluster, and deletes its state afterwards.
func (e *env) withCluster(ctx context.Context, cfg namespace.Config, use func(*namespace.Cluster) error) (err error) {
	cfg.Dir, err = e.bed.TempDir("cluster")
	if err != nil {
		return err
	}
	cfg.Binary, cfg.Progress = e.Binary, e.Progress
	c, err := namespace.Start(ctx, cfg)
	if err != nil {
		return err
	}
	return errors.Join(use(c), c.Close(), os.RemoveAll(cfg.Dir))
}

// add records a measurement on the tree t.
func (r *namespaceRun) add(t *namespace.Tree, name, system string, run int, m harness.Metrics) {
	r.result.Add(harness.Point{Case: name, System: system, X: float64(t.Files())}, run, m)
}

// build imports t, and measures the operations through gRPC.
func (r *namespaceRun) build(ctx context.Context, c *namespace.Cluster, t *namespace.Tree, system string) error {
	m, err := c.Build(ctx, t, min(r.Samples, int(t.Files())/10+1))
	if err != nil {
		return err
	}
	r.add(t, "build", system, 1, m)
	return r.operations(ctx, t, system, c.GRPC(), r.Operations, harness.ProcessesOf(c.Cluster))
}

// operations measures all phases, with n operations each.
func (r *namespaceRun) operations(
	ctx context.Context, t *namespace.Tree, system string, runner namespace.Runner, n int, processes harness.Processes,
) error {
	return harness.Repeat(ctx, r.Runs, true, func(run int) error {
		for _, phase := range t.Phases(n, uint64(n+run)) {
			m, err := runner.Measure(ctx, phase, processes)
			if err != nil {
				return err
			}
			r.result.Quietly(func() { r.add(t, phase.Name, system, run, m) })
		}
		return nil
	})
}

// forebay runs all measurements on a production master.
func (r *namespaceRun) forebay(ctx context.Context, c *namespace.Cluster, t *namespace.Tree) error {
	if err := r.build(ctx, c, t, offHeap); err != nil {
		return err
	}

	if err := r.bed.Available(testbed.System{Kind: testbed.FUSE}); err != nil {
		r.result.Missing(offHeapFUSE, err)
	} else if mount, err := c.Mount(ctx, "fuse"); err != nil {
		return err
	} else {
		err := r.operations(ctx, t, offHeapFUSE, namespace.FUSE(mount.Point()), r.Operations/5+1,
			harness.ProcessesOf(c.Cluster))
		mount.Unmount()
		if err != nil {
			return err
		}
	}

	if t.Files() == int64(slices.Max(r.Files)) {
		m, err := c.Crowd(ctx, t, r.Clients, r.ThinkTime)
		if err != nil {
			return err
		}
		r.add(t, "many clients", offHeap, 1, m)
	}

	return harness.Repeat(ctx, r.Runs, false, func(run int) error {
		restart, err := c.RestartTime(ctx, t, uint64(run))
		if err != nil {
			return err
		}
		du, err := c.DiskUsageTime(ctx, t)
		r.add(t, "restart", offHeap, run, harness.Metrics{"restart_s": restart.Seconds()})
		r.add(t, "du", offHeap, run, harness.Metrics{"du_ms": harness.Milliseconds(du)})
		return err
	})
}

// alluxio creates the tree in Alluxio as empty files, and measures the operations there.
func (r *namespaceRun) alluxio(ctx context.Context, t *namespace.Tree) (err error) {
	install, err := alluxioInstallation()
	if err != nil {
		r.result.Missing("Alluxio", err)
		return nil
	}

	dir, err := r.bed.TempDir("alluxio")
	if err != nil {
		return err
	}

	cluster, err := alluxio.Start(ctx, alluxio.Config{Install: install, Dir: dir, CacheBytes: 256 << 20})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, cluster.Close(), os.RemoveAll(dir)) }()

	client, err := cluster.Client(ctx, false)
	if err != nil {
		return err
	}

	runner := func(ctx context.Context, ops []namespace.Op) (time.Duration, []time.Duration, error) {
		converted := make([]alluxio.Op, len(ops))
		for i, op := range ops {
			converted[i] = alluxio.Op{Kind: op.Kind, Path: op.Path}
		}
		return client.Run(ctx, namespace.Threads, converted)
	}

	processes := harness.Processes{"master": {cluster.PIDs()["master"]}}
	m, err := harness.Time("files", processes, func() (int64, error) { return t.Files(), t.CreateWith(ctx, runner) })
	if err != nil {
		return fmt.Errorf("create %d files in Alluxio: %w", t.Files(), err)
	}

	disk := harness.DiskUsage(filepath.Join(dir, "journal")) + harness.DiskUsage(filepath.Join(dir, "metastore"))
	m["disk_mb"], m["disk_bytes_per_file"] = float64(disk)/1e6, float64(disk)/float64(t.Files())
	r.add(t, "build", "Alluxio", 1, m)
	return r.operations(ctx, t, "Alluxio", runner, r.Operations/5+1, processes)
}
