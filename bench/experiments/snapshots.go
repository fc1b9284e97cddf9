package experiments

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/keys"
	"github.com/forebay/forebay/workloads/target"
)

type snapshotScenario struct {
	Files       int           `yaml:"files"`
	Directories int           `yaml:"directories"`
	FileSize    keys.Size     `yaml:"fileSize"`
	Latency     time.Duration `yaml:"latency"`
	Readers     int           `yaml:"readers"`
	LiveSample  int           `yaml:"liveSample"` // the files that are read in the live tree
}

func datasetSnapshots() Experiment {
	return define(Experiment{
		Name: "dataset-snapshots", Suite: SuiteLong,
		Question: "What does a dataset snapshot of a million files cost, and do its readers need the masters?",
	}, snapshotScenario{1_000_000, 1000, 1 << 10, remotestore.Default.Latency, 32, 50_000},
		snapshotScenario{600, 10, 1 << 10, time.Millisecond, 8, 100}, runSnapshots, snapshotFigures)
}

type snapshotRun struct {
	*computedRun
	snapshotScenario
	in *testbed.Instance
	s3 *minio.Client
}

func runSnapshots(ctx context.Context, e *env, s snapshotScenario) (err error) {
	system := testbed.Of(testbed.FUSE)
	if err := e.bed.Available(system); err != nil {
		e.result.Missing(system.Name, err)
		return nil
	}

	model := remotestore.Default
	model.Latency = s.Latency
	r := snapshotRun{snapshotScenario: s}
	r.computedRun, err = newComputedRun(ctx, e, model)
	if err != nil {
		return err
	}
	if err := r.makeBuckets(ctx); err != nil {
		return err
	}

	system.Masters = 3
	system.TLS = true
	system.Metrics = true
	system.CacheBytes = 1<<30 + 2*int64(s.Files)*int64(s.FileSize+recordOverheadBytes)
	r.in, err = e.bed.Start(ctx, system, nil)
	if err != nil {
		return err
	}
	defer r.stop(r.in)

	if err := e.bed.MountBucket(ctx, r.in, remotestore.StoredBucket); err != nil {
		return err
	}

	for _, step := range []func(context.Context) error{r.listBucket, r.first, r.second, r.epoch, r.live} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (r *snapshotRun) makeBuckets(ctx context.Context) (err error) {
	r.s3, err = minio.New(strings.TrimPrefix(r.store.Endpoint, "http://"), &minio.Options{
		Creds: credentials.NewStaticV4(remotestore.AccessKey, remotestore.SecretKey, ""), Region: remotestore.Region,
	})
	if err != nil {
		return err
	}

	if err := r.s3.MakeBucket(ctx, remotestore.StoredBucket, minio.MakeBucketOptions{}); err != nil {
		return err
	}
	return r.compute(remotestore.DataSet{
		Files: r.Files, Directories: r.Directories, FileBytes: int64(r.FileSize), Versioned: true,
	})
}

// once records the time and the requests of work, with any metrics that work adds.
func (r *snapshotRun) once(name, system string, work func(harness.Metrics) error) error {
	before, err := r.store.Counts()
	if err != nil {
		return err
	}

	m := harness.Metrics{}
	began := time.Now()
	if err := work(m); err != nil {
		return fmt.Errorf("%s %s: %w", name, system, err)
	}

	m["wall_s"] = time.Since(began).Seconds()
	if err := r.addRequests(m, before); err != nil {
		return err
	}
	r.record(name, system, 0, m)
	return nil
}

// listBucket lists the bucket page by page, as aws s3 ls --recursive does.
func (r *snapshotRun) listBucket(ctx context.Context) error {
	return r.once("listing", "S3 direct", func(m harness.Metrics) error {
		for o := range r.s3.ListObjectsIter(ctx, testbed.Bucket, minio.ListObjectsOptions{Recursive: true}) {
			if o.Err != nil {
				return o.Err
			}
			m["files"]++
		}
		return checkEntries(testbed.Bucket, int(m["files"]), r.Files)
	})
}

func (r *snapshotRun) create(ctx context.Context, name string) error {
	return r.once("create", name, func(m harness.Metrics) error {
		options := admin.SnapshotOptions{Repository: "/" + remotestore.StoredBucket}
		created, err := admin.For(r.in.Client).CreateSnapshot(ctx, testbed.DataPath, name, options)
		if err != nil {
			return err
		}
		if created.Protection != "versions" {
			return fmt.Errorf("the snapshot has no object versions: %v", created.Warnings)
		}

		m["manifest_mb"] = float64(created.ManifestBytes) / 1e6
		m["new_manifest_pct"] = 100 * float64(created.NewManifestBytes) / float64(created.ManifestBytes)
		return checkEntries(name, int(created.Files), r.Files)
	})
}

// first creates a snapshot, reads one file with empty caches, and then caches all.
func (r *snapshotRun) first(ctx context.Context) error {
	if err := r.create(ctx, "v1"); err != nil {
		return err
	}

	err := r.once("first read", "v1", func(harness.Metrics) error {
		key := r.set.Name(r.rng.IntN(r.Files))
		data, err := os.ReadFile(filepath.Join(r.in.Path, snapshot.DirName, "v1", key))
		return errors.Join(err, r.verify(key, data))
	})
	if err != nil {
		return err
	}
	return r.scan(ctx, "v1")
}

// second overwrites one directory, and then creates, compares and reads another snapshot.
func (r *snapshotRun) second(ctx context.Context) error {
	changed := r.set
	dir, first, end := changed.Directory(r.Directories / 2)
	changed.Overwritten = dir
	if err := errors.Join(r.compute(changed), r.create(ctx, "v2")); err != nil {
		return err
	}

	err := r.once("diff", "v2", func(m harness.Metrics) error {
		next := first
		for got, err := range admin.For(r.in.Client).DiffSnapshots(ctx, testbed.DataPath, "v1", "v2") {
			if err != nil {
				return err
			}
			if got != (admin.SnapshotChange{Change: "modified", Path: r.set.Name(next)}) {
				return fmt.Errorf("%w: %+v", workloads.ErrWrongData, got)
			}
			next++
		}

		m["changes"] = float64(next - first)
		return checkEntries(dir, next-first, end-first)
	})
	if err != nil {
		return err
	}
	return r.scan(ctx, "v2")
}

// scan reads and verifies a whole snapshot with the Go client, a directory at a time.
func (r *snapshotRun) scan(ctx context.Context, name string) error {
	root := testbed.DataPath + "/" + snapshot.DirName + "/" + name
	read := func(ctx context.Context, n int) error {
		dir, first, end := r.set.Directory(n)
		var files []*dfs.FileStatus
		for f, err := range r.in.Client.List(ctx, root+"/"+dir) {
			if err != nil {
				return err
			}
			files = append(files, f)
		}

		for i, got := range r.in.Client.ReadFiles(ctx, files) {
			if err := errors.Join(got.Err, r.verify(r.set.Name(first+i), got.Data)); err != nil {
				return err
			}
		}
		return checkEntries(dir, len(files), end-first)
	}

	m, err := r.measure(ctx, r.in, phase{"scan of " + name, r.Files, r.Directories, batchThreads, read})
	if err != nil {
		return err
	}
	r.record("scan", name, 0, m)
	return nil
}

// epoch reads every file of the second snapshot through the mount, and kills all masters midway.
func (r *snapshotRun) epoch(ctx context.Context) error {
	r.in.Target = target.Dir{Path: filepath.Join(r.in.Path, snapshot.DirName, "v2")}
	order := r.rng.Perm(r.Files)
	if err := r.readShuffled(ctx, "snapshot", order[:r.Files/2]); err != nil {
		return err
	}

	for _, master := range r.in.Cluster.Nodes("master") {
		master.Kill()
	}
	return r.readShuffled(ctx, "snapshot without masters", order[r.Files/2:])
}

// live starts the masters again, lists the live tree, and reads a sample of it through the mount.
func (r *snapshotRun) live(ctx context.Context) error {
	for _, master := range r.in.Cluster.Nodes("master") {
		if err := master.Start(); err != nil {
			return err
		}
	}

	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	if err := r.in.Cluster.Ready(ctx); err != nil {
		return err
	}
	if _, err := r.in.Client.LoadMetadata(ctx, testbed.DataPath, true); err != nil {
		return err
	}

	r.in.Target = target.Dir{Path: r.in.Path}
	return r.readShuffled(ctx, "live tree", r.rng.Perm(r.Files)[:min(r.LiveSample, r.Files)])
}

func (r *snapshotRun) readShuffled(ctx context.Context, system string, order []int) error {
	runtime.GOMAXPROCS(r.Readers + runtime.NumCPU()) // See runImageNet.
	defer runtime.SetDefaultGOMAXPROCS()

	before, err := r.masterRequests(ctx)
	if err != nil {
		return err
	}

	m, err := r.readFiles(ctx, r.in, system, r.Readers, order)
	if err != nil {
		return err
	}

	after, err := r.masterRequests(ctx)
	if err != nil {
		return err
	}

	m["files"] = float64(len(order))
	m["master_requests"] = after - before
	m["master_requests_per_1000"] = 1000 * (after - before) / m["files"]
	r.record("epoch", system, 0, m)
	return nil
}

// masterRequests returns the operations and the other RPCs, such as heartbeats, that the running
// masters have served.
func (r *snapshotRun) masterRequests(ctx context.Context) (total float64, _ error) {
	counters := []string{"forebay_master_requests_total", "forebay_master_rpc_requests_total"}
	for _, master := range r.in.Cluster.Nodes("master") {
		if !master.Running() {
			continue
		}

		values, err := harness.Scrape(ctx, master.HTTP)
		if err != nil {
			return 0, err
		}

		for series, value := range values {
			if name, _, _ := strings.Cut(series, "{"); slices.Contains(counters, name) {
				total += value
			}
		}
	}
	return total, nil
}

func snapshotFigures(r *harness.Result) []plot.Figure {
	reads := func(metric string, systems ...string) (all []plot.Bar) {
		for _, system := range systems {
			all = append(all, labeled(r, system, "epoch", system, 0, metric))
		}
		return all
	}

	files := labeled(r, "", "listing", "S3 direct", 0, "files").Y
	return withData(bars("snapshots", "Dataset snapshots of "+plot.Number(files)+" files",
		plot.Panel{Title: "Seconds to list the bucket, and to create a snapshot", Bars: []plot.Bar{
			labeled(r, "S3 direct, listing", "listing", "S3 direct", 0, "wall_s"),
			labeled(r, "Forebay, first snapshot", "create", "v1", 0, "wall_s"),
			labeled(r, "Forebay, second snapshot", "create", "v2", 0, "wall_s"),
		}},
		plot.Panel{
			Title: "Cached files per second, through a mount",
			Bars:  reads("files_per_s", "live tree", "snapshot", "snapshot without masters"),
		},
		plot.Panel{
			Title: "Requests to the masters per 1,000 files",
			Bars:  reads("master_requests_per_1000", "live tree", "snapshot"),
		}))
}
