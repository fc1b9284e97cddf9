package experiments

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/content"
	"github.com/forebay/forebay/workloads/keys"
)

type remoteDataScenario struct {
	LargeBytes keys.Size   `yaml:"largeBytes"`
	Streams    []keys.Size `yaml:"streams"` // the store's bandwidths per request, for the large file
	Files      int         `yaml:"files"`   // of 100 KiB, in the training set
	// Latencies are the store's latencies for the training set. The known order uses the last.
	Latencies []time.Duration `yaml:"latencies"`
	Written   int             `yaml:"written"` // files of 100 KiB
	Runs      int             `yaml:"runs"`
}

const (
	remoteReaders = 8
	remoteEpochs  = 2
	// remotePeerShare divides the data that is read from a system that does not prefetch, and so
	// has a constant rate.
	remotePeerShare = 4
)

func remoteData() Experiment {
	return define(Experiment{
		Name: "remote-data", Suite: SuiteLong,
		Question: "How fast are first reads and writes when the store is far away?",
	}, remoteDataScenario{
		1 << 30, []keys.Size{20e6, 80e6}, 4000, []time.Duration{30 * time.Millisecond, 100 * time.Millisecond}, 500, 3,
	}, remoteDataScenario{32 << 20, []keys.Size{80e6}, 200, []time.Duration{5 * time.Millisecond}, 20, 1},
		func(ctx context.Context, e *env, s remoteDataScenario) error {
			return harness.Repeat(ctx, s.Runs, false, func(run int) error {
				r := &remoteDataRun{env: e, remoteDataScenario: s, run: run}
				for _, part := range []func(context.Context) error{r.largeFiles, r.trainingSet, r.changes} {
					if err := errors.Join(part(ctx), e.bed.Clear(ctx)); err != nil {
						return err
					}
				}
				return nil
			})
		}, remoteDataFigures)
}

func remoteDataFigures(r *harness.Result) []plot.Figure {
	panels := func(name, title, metric string) (all []plot.Panel) {
		var xs []float64
		for _, s := range r.Series(name, metric) {
			for _, p := range s.Points {
				xs = append(xs, p.X)
			}
		}

		slices.Sort(xs)
		for _, x := range slices.Compact(xs) {
			all = append(all, r.Panel(fmt.Sprintf(title, x), name, x, metric))
		}
		return all
	}

	return withData(
		bars("large", "A large file, in MB/s", append(panels("large read", "Cold read, %g MB/s a stream", "mb_per_s"),
			panels("large write", "Write, %g MB/s a stream", "mb_per_s")...)...),
		bars("first-epoch", "A shuffled first epoch, in files per second",
			panels("first epoch", "%g ms a request", "files_per_s")...),
		bars("known-order", "A training set twice the size of the cache, in files per second",
			panels("half cached", "Epoch %g", "files_per_s")...))
}

// remoteDataRun is one repetition of the remote-data experiment.
type remoteDataRun struct {
	*env
	remoteDataScenario
	run int
}

// remoteSystem is a running system.
type remoteSystem struct {
	*testbed.Instance
	r    *remoteDataRun
	name string
}

// with starts each available system in turn, with empty caches, and calls do.
func (r *remoteDataRun) with(ctx context.Context, on []testbed.System, do func(remoteSystem) error) error {
	for _, s := range on {
		if err := r.bed.Available(s); err != nil {
			r.result.Missing(s.Name, err)
			continue
		}

		in, err := r.bed.Start(ctx, s, nil)
		if err != nil {
			return err
		}

		if err := errors.Join(do(remoteSystem{in, r, s.Name}), in.Close()); err != nil {
			return fmt.Errorf("%s: %w", s.Name, err)
		}
	}
	return nil
}

// measure times work, which handles the given number of files and bytes.
func (s remoteSystem) measure(name string, x float64, files int, bytes int64, work func() error) error {
	m := harness.Metrics{}
	stop := s.r.bed.Watch(s.Instance)
	began := time.Now()
	err := work()
	seconds := time.Since(began).Seconds()
	stop(m)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	m["wall_s"], m["files_per_s"], m["mb_per_s"] = seconds, float64(files)/seconds, float64(bytes)/1e6/seconds
	s.r.result.Add(harness.Point{Case: name, System: s.name, X: x}, s.r.run, m)
	return nil
}

// populate writes files of one size to the bucket, at full speed.
func (r *remoteDataRun) populate(ctx context.Context, size int64, names ...string) error {
	if _, err := r.bed.Store(ctx); err != nil {
		return err
	}
	bucket, err := r.bed.Direct()
	if err != nil {
		return err
	}
	return r.bed.Unthrottled(ctx, func() error { return writeGenerated(ctx, bucket, size, names) })
}

func writeGenerated(ctx context.Context, t workloads.Target, size int64, names []string) error {
	return workloads.Parallel(ctx, host.NewReal(), remoteReaders, len(names), func(ctx context.Context, i int) error {
		return t.Write(ctx, names[i], io.NewSectionReader(content.Of(names[i], 0), 0, size))
	})
}

// readGenerated reads files from start to end, in order, and verifies them. It drops them from the
// kernel's page cache, which would otherwise be a second, larger cache.
func readGenerated(ctx context.Context, t workloads.Target, size int64, names []string) error {
	return workloads.Parallel(ctx, host.NewReal(), remoteReaders, len(names), func(ctx context.Context, i int) error {
		f, err := t.Open(ctx, names[i])
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()

		buffer := make([]byte, min(size, dfs.PageSizeBytes))
		for offset := int64(0); offset < size; offset += int64(len(buffer)) {
			buffer = buffer[:min(int64(len(buffer)), size-offset)]
			if _, err := io.ReadFull(f, buffer); err != nil {
				return err
			} else if content.Of(names[i], 0).FirstMismatch(buffer, offset) >= 0 {
				return fmt.Errorf("%s: %w", names[i], workloads.ErrWrongData)
			}
		}

		if file, ok := f.(*os.File); ok {
			return unix.Fadvise(int(file.Fd()), 0, 0, unix.FADV_DONTNEED)
		}
		return nil
	})
}

// remoteSystems returns the systems that are compared. For writes, rclone runs without its disk
// cache, so that close waits for the upload.
func remoteSystems(writes bool) []testbed.System {
	all := systems(testbed.FUSE, testbed.Direct, testbed.Rclone)
	all[2].RcloneFlags = []string{"--vfs-read-chunk-streams", "16", "--vfs-read-chunk-size", "4M"}
	if writes {
		all[2].RcloneFlags = []string{"--vfs-cache-mode=off"}
	}
	return all
}

// largeFiles measures one reader of a cold file, and one writer.
func (r *remoteDataRun) largeFiles(ctx context.Context) error {
	for _, stream := range r.Streams {
		model := remotestore.Model{Latency: remotestore.Default.Latency, StreamBandwidth: stream}
		size, x := int64(r.LargeBytes), float64(stream)/1e6
		if err := errors.Join(r.bed.SetStore(model), r.populate(ctx, size, "large")); err != nil {
			return err
		}

		err := r.with(ctx, remoteSystems(false), func(s remoteSystem) error {
			size := size
			if s.Path == "" { // One request has a constant rate.
				size /= remotePeerShare
			}
			return s.measure("large read", x, 1, size, func() error {
				return readGenerated(ctx, s.Target, size, []string{"large"})
			})
		})
		if err != nil {
			return err
		}

		err = r.with(ctx, remoteSystems(true), func(s remoteSystem) error {
			name := []string{"written"}
			err := s.measure("large write", x, 1, size, func() error {
				return writeGenerated(ctx, s.Target, size, name)
			})
			return errors.Join(err, r.verifyStored(ctx, size, name), s.Target.Remove(ctx, name[0]))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// verifyStored reads files directly from the bucket.
func (r *remoteDataRun) verifyStored(ctx context.Context, size int64, names []string) error {
	bucket, err := r.bed.Direct()
	if err != nil {
		return err
	}
	return r.bed.Unthrottled(ctx, func() error { return readGenerated(ctx, bucket, size, names) })
}

// trainingSet measures shuffled epochs over small files.
func (r *remoteDataRun) trainingSet(ctx context.Context) error {
	const classes = 10
	names := make([]string, r.Files)
	for i := range names {
		names[i] = fmt.Sprintf("train/%d/%06d", i%classes, i)
	}

	if err := r.populate(ctx, storeFileBytes, names...); err != nil {
		return err
	}

	rng := rand.New(rand.NewPCG(uint64(r.run), 0))
	epoch := func(s remoteSystem, name string, x float64, files int, announce bool) error {
		rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
		for class := range classes { // A data loader lists its files before it starts.
			if _, err := s.Target.List(ctx, fmt.Sprint("train/", class)); err != nil {
				return err
			}
		}

		return s.measure(name, x, files, int64(files)*storeFileBytes, func() error {
			if announce {
				if err := s.announce(ctx, names); err != nil {
					return err
				}
			}
			return readGenerated(ctx, s.Target, storeFileBytes, names[:files])
		})
	}

	for _, latency := range r.Latencies {
		model := remotestore.Default
		model.Latency = latency

		err := errors.Join(r.bed.SetStore(model), r.with(ctx, remoteSystems(false), func(s remoteSystem) error {
			files := r.Files
			if s.Cluster == nil {
				files /= remotePeerShare
			}
			return epoch(s, "first epoch", harness.Milliseconds(latency), files, false)
		}))
		if err != nil {
			return err
		}
	}

	sample := remoteSystems(false)[:1]
	if err := r.with(ctx, sample, func(s remoteSystem) error { return r.sample(ctx, s, rng, names) }); err != nil {
		return err
	}

	const announced = "Forebay, order announced"
	half := int64(r.Files) * storeFileBytes / 2
	err := r.with(ctx, []testbed.System{
		{Name: announced, Kind: testbed.FUSE, CacheBytes: half},
		{Name: "Forebay, order unknown", Kind: testbed.FUSE, CacheBytes: half},
	}, func(s remoteSystem) (err error) {
		for n := 1; n <= remoteEpochs && err == nil; n++ {
			err = epoch(s, "half cached", float64(n), r.Files, s.name == announced)
		}
		return err
	})
	if err != nil {
		return err
	}
	return r.batchedReads(ctx, names)
}

func (s remoteSystem) announce(ctx context.Context, names []string) error {
	paths := make([]string, len(names))
	for i, name := range names {
		paths[i] = path.Join(testbed.DataPath, name)
	}
	_, err := s.Client.Prefetch(ctx, slices.Values(paths))
	return err
}

// sample reads 1% of the files, and waits until prefetching has stopped.
func (r *remoteDataRun) sample(ctx context.Context, s remoteSystem, rng *rand.Rand, names []string) error {
	rng.Shuffle(len(names), func(i, j int) { names[i], names[j] = names[j], names[i] })
	store, err := r.bed.Store(ctx)
	if err != nil {
		return err
	}

	files := len(names) / 100
	return s.measure("1% sample", 0, files, int64(files)*storeFileBytes, func() error {
		err := readGenerated(ctx, s.Target, storeFileBytes, names[:files])
		for before, now := int64(-1), (remotestore.Counts{}); err == nil && now.Requests != before; {
			before = now.Requests
			if err = host.NewReal().Sleep(ctx, time.Second); err == nil {
				now, err = store.Counts()
			}
		}
		return err
	})
}

// batchedReads reads cached files from a worker on another machine, singly and in batches.
func (r *remoteDataRun) batchedReads(ctx context.Context, names []string) error {
	remote := testbed.System{Kind: testbed.Forebay, Name: "Forebay", NoShortCircuit: true}
	return r.with(ctx, []testbed.System{remote}, func(s remoteSystem) error {
		const batchFiles = 64
		var files []*dfs.FileStatus
		err := s.Client.WalkDir(ctx, testbed.DataPath, func(_ string, f *dfs.FileStatus, err error) error {
			if err == nil && !f.IsDir() {
				files = append(files, f)
			}
			return err
		})

		batches := slices.Collect(slices.Chunk(files, batchFiles))
		batched := func() error {
			h := host.NewReal()
			return workloads.Parallel(ctx, h, remoteReaders, len(batches), func(ctx context.Context, i int) error {
				for j, got := range s.Client.ReadFiles(ctx, batches[i]) {
					name := string(batches[i][j].Path)[len(testbed.DataPath)+1:]
					if got.Err != nil || content.Of(name, 0).FirstMismatch(got.Data, 0) >= 0 {
						return errors.Join(workloads.ErrWrongData, got.Err)
					}
				}
				return nil
			})
		}

		if err = errors.Join(err, batched()); err != nil { // This caches the files.
			return err
		}

		bytes := int64(len(names)) * storeFileBytes
		s.name = "one by one"
		err = s.measure("warm reads", 0, len(names), bytes, func() error {
			return readGenerated(ctx, s.Target, storeFileBytes, names)
		})
		s.name = "ReadFiles"
		return errors.Join(err, s.measure("warm reads", 0, len(names), bytes, batched))
	})
}

// changes measures small writes, mkdirs and appends.
func (r *remoteDataRun) changes(ctx context.Context) error {
	const directories, appends, appendBytes = 100, 5, 4 << 10
	logBytes := int64(r.LargeBytes) / 4
	if err := errors.Join(r.bed.SetStore(remotestore.Default), r.populate(ctx, logBytes, "log")); err != nil {
		return err
	}

	return r.with(ctx, remoteSystems(true), func(s remoteSystem) error {
		dir := fmt.Sprintf("out-%x", s.name)
		names := make([]string, r.Written)
		for i := range names {
			names[i] = fmt.Sprintf("%s/%06d", dir, i)
		}

		err := errors.Join(s.Target.Mkdir(ctx, dir),
			s.measure("small writes", 0, len(names), int64(len(names))*storeFileBytes, func() error {
				return writeGenerated(ctx, s.Target, storeFileBytes, names)
			}), r.verifyStored(ctx, storeFileBytes, names))
		if err != nil || s.Cluster == nil {
			return err
		}

		return errors.Join(s.measure("mkdirs", 0, directories, 0, func() (err error) {
			for i := 0; i < directories && err == nil; i++ {
				err = s.Target.Mkdir(ctx, fmt.Sprint(dir, "/directory-", i))
			}
			return err
		}), s.measure("appends", 0, appends, appends*appendBytes, func() (err error) {
			for i := int64(0); i < appends && err == nil; i++ {
				data := io.NewSectionReader(content.Of("log", 0), logBytes+i*appendBytes, appendBytes)
				err = appendAndSync(s.Path+"/log", data)
			}
			return err
		}), r.verifyStored(ctx, logBytes+appends*appendBytes, []string{"log"}))
	})
}

func appendAndSync(name string, data io.Reader) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	_, err = io.Copy(f, data)
	return errors.Join(err, f.Sync(), f.Close())
}
