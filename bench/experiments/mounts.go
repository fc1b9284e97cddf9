package experiments

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/keys"
)

type mountsScenario struct {
	SmallFiles int       `yaml:"smallFiles"`
	LargeSize  keys.Size `yaml:"largeSize"`
	Runs       int       `yaml:"runs"`
}

const (
	smallFileThreads = 16
	largeFileThreads = 4 // each has one file
)

func mountPeers() Experiment {
	return define(Experiment{
		Name: "mounts", Suite: SuiteMain, Question: "How does Forebay's FUSE mount compare with rclone and s3fs?",
	}, mountsScenario{1000, 128 << 20, 3}, mountsScenario{32, 8 << 20, 1}, runMounts, mountsFigures)
}

func mountsFigures(r *harness.Result) []plot.Figure {
	var small, large []plot.Panel
	for _, what := range []string{"cold reads", "warm reads", "writes"} {
		small = append(small, r.Panel(what, "small, "+what, 0, "files_per_s"))
		large = append(large, r.Panel(what, "large, "+what, 0, "mb_per_s"))
	}
	return withData(bars("small-files", "Small files (files per second)", small...),
		bars("large-files", "Large files (MB per second)", large...))
}

type mountsRun struct {
	*env
	sets    map[string]fileSet
	bucket  *testbed.Instance
	rng     *rand.Rand
	written int // directories so far
}

func numberedFiles(dir string, count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprintf("%s/%06d", dir, i))
	}
	return names
}

func runMounts(ctx context.Context, e *env, s mountsScenario) (err error) {
	if !e.canMount() {
		return nil
	}

	r := &mountsRun{env: e, rng: rand.New(rand.NewPCG(1, 0)), sets: map[string]fileSet{
		"small": {names: numberedFiles("small", s.SmallFiles), fileBytes: imageBytes, threads: smallFileThreads},
		"large": {
			names: numberedFiles("large", largeFileThreads), fileBytes: int64(s.LargeSize), threads: largeFileThreads,
		},
	}}

	r.bucket, err = e.bed.Start(ctx, testbed.Of(testbed.Direct), nil)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.bucket.Close()) }()

	if err := r.untimed(ctx, r.sets["small"].write, r.sets["large"].write); err != nil {
		return err
	}

	var trials mountTrials
	dataBytes := int64(s.SmallFiles)*imageBytes + largeFileThreads*int64(s.LargeSize)
	for _, system := range e.mountSystems() {
		var warm *testbed.Instance
		if system.Kind == testbed.FUSE {
			warm, err = e.startFull(ctx, system, 2*dataBytes)
		} else {
			warm, err = e.bed.Start(ctx, system, nil)
		}
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, warm.Close()) }()

		r.addTrials(ctx, &trials, system, warm)
	}
	return r.runTrials(ctx, trials, s.Runs)
}

// rcloneWithoutCache makes rclone upload a file before close returns, as the other mounts do.
var rcloneWithoutCache = []string{"--vfs-cache-mode", "off"}

// mountSystems returns the mounts that are installed.
func (e *env) mountSystems() (present []testbed.System) {
	rclone := testbed.Of(testbed.Rclone) // Its documentation suggests these flags for S3.
	rclone.RcloneFlags = []string{"--vfs-read-chunk-streams", "16", "--vfs-read-chunk-size", "4M"}
	for _, s := range []testbed.System{testbed.Of(testbed.FUSE), rclone, testbed.Of(testbed.S3FS)} {
		if why := e.bed.Available(s); why != nil {
			e.result.Missing(s.Name, why)
		} else {
			present = append(present, s)
		}
	}
	return present
}

// mountTrials holds the stages of the experiment, in order.
type mountTrials struct{ cold, warmUp, writes, warm []func(run int) error }

func (r *mountsRun) addTrials(ctx context.Context, t *mountTrials, system testbed.System, warm *testbed.Instance) {
	for size, set := range sorted(r.sets) {
		trial := func(what string, next sampler) func(int) error {
			return r.timedTrial(ctx, harness.Point{Case: size + ", " + what, System: system.Name}, "files", next)
		}
		read := func(ctx context.Context, in *testbed.Instance) (tally, error) {
			return set.shuffled(r.rng).read(ctx, in)
		}

		t.cold = append(t.cold, trial("cold reads", r.onNew(system, read)))
		t.warmUp = append(t.warmUp, func(int) error {
			return r.warmUntilFlat(ctx, size, system.Name, "files", r.afterDrop(warm, read))
		})
		t.writes = append(t.writes, trial("writes", r.writes(system, set)))
		t.warm = append(t.warm, trial("warm reads", r.afterDrop(warm, read)))
	}
}

func (r *mountsRun) runTrials(ctx context.Context, t mountTrials, runs int) error {
	if err := r.duringPause(ctx, runs, t.cold...); err != nil {
		return err
	}
	if err := harness.Repeat(ctx, 1, false, t.warmUp...); err != nil {
		return err
	}
	if err := r.duringPause(ctx, runs, t.writes...); err != nil {
		return err
	}
	return harness.Repeat(ctx, runs, false, t.warm...)
}

// writes returns a sampler that writes files like those of set to a new directory. After the mount
// has stopped, it verifies the files in the bucket, and removes them.
func (r *mountsRun) writes(system testbed.System, set fileSet) sampler {
	const maxFiles = 128 // A slow mount must not take much longer than harness.MinPhase.

	system.RcloneFlags = rcloneWithoutCache
	return func(ctx context.Context) (tally, error) {
		r.written++
		dir := fmt.Sprint("written-", r.written)
		set.names = numberedFiles(dir, min(len(set.names), maxFiles))
		in, err := r.bed.Start(ctx, system, nil)
		if err != nil {
			return tally{}, err
		}

		var t tally
		err = in.Target.Mkdir(ctx, dir)
		if err == nil {
			t, err = r.on(in, set.write)(ctx)
		}
		if err := errors.Join(err, in.Close()); err != nil {
			return tally{}, err
		}

		return t, r.untimed(ctx, set.read, func(ctx context.Context, in *testbed.Instance) (tally, error) {
			return set.each(ctx, in.Target.Remove)
		})
	}
}

// untimed runs passes directly on the bucket, at full speed.
func (r *mountsRun) untimed(ctx context.Context, passes ...pass) error {
	return r.bed.Unthrottled(ctx, func() error {
		for _, p := range passes {
			if _, err := p(ctx, r.bucket); err != nil {
				return fmt.Errorf("in the bucket: %w", err)
			}
		}
		return nil
	})
}
