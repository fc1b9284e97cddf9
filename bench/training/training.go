// Package training runs real training loops (workloads/ml) on a data set in S3. Each loop reads the
// data in four ways: through each of the two profiles of the FUSE mount, directly from S3, and from
// a local copy.
//
// The sample count, the samples' bytes and the final loss must be identical for all four. Each
// epoch is a new process that resumes from the previous checkpoint, so a corrupted checkpoint is
// detected too. Only the speed may differ. It is reported as the fraction of the time that an
// emulated GPU was busy and not waiting for data.
package training

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// Config configures a run.
type Config struct {
	Binary   string // path of forebay
	S3Server string // path of versitygw
	Scripts  string // path of workloads/ml
	// Torch and TensorFlow are Python interpreters with those frameworks. If one is empty, its
	// loops are skipped.
	Torch, TensorFlow string
	Samples           int // number of images
	Epochs            int
	Rec               *record.Recorder
}

// The time that a GPU needs per sample, which the training scripts emulate. The values are from the
// MLPerf Storage benchmark: ResNet-50 on a V100 (195 ms for 64 images), and the DLRM recommendation
// model on an A100 (7 ms for 8,192 ad-click records). See https://github.com/mlcommons/storage.
const (
	imageStep = 195 * time.Millisecond / 64
	clickStep = 7 * time.Millisecond / 8192
)

// loop is one training script.
type loop struct {
	name       string
	tensorFlow bool
	step       time.Duration
	script     []string
}

var loops = []loop{
	{"JPEG files, PyTorch", false, imageStep, []string{"images_torch.py"}},
	{"JPEG files, TensorFlow", true, imageStep, []string{"images_tensorflow.py"}},
	{"TFRecords, TensorFlow", true, imageStep, []string{"images_tensorflow.py", "--records"}},
	{"clicks and embeddings, PyTorch", false, clickStep, []string{"clicks_torch.py"}},
}

// target is one of the storage setups being compared. It gives the locations of the training data
// and of the checkpoints.
type target struct{ name, data, checkpoints string }

// report is the JSON that a training script prints after one epoch.
type report struct {
	Samples int64   `json:"samples"`
	Seconds float64 `json:"seconds"`
	CPU     float64 `json:"cpu"`
	Busy    float64 `json:"busy"`   // seconds for which the emulated GPU was busy
	Digest  string  `json:"digest"` // hash of all samples' bytes
	Loss    string  `json:"loss"`
}

// run is the state of one run.
type run struct {
	cfg     Config
	c       *testcluster.Cluster
	keys    []string // environment variables with the S3 credentials
	targets []target
	busy    map[string][]float64 // GPU utilization in each epoch, by training script and storage setup
}

// Run runs every training script on every storage setup, alternating between the setups after each
// epoch, and fails if their results differ. It needs permission to mount FUSE file systems. The
// cluster's cache is empty at the start.
func Run(ctx context.Context, cfg Config) error {
	dir, err := os.MkdirTemp("", "forebay-training-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r := &run{cfg: cfg, busy: map[string][]float64{}}
	stop, err := r.start(ctx, dir)
	defer stop()
	if err != nil {
		return err
	}
	for _, l := range loops {
		if r.python(l) == "" {
			cfg.Rec.Note("skipped %s: no Python interpreter was given", l.name)
			continue
		}
		for epoch := range cfg.Epochs {
			if err := r.epoch(ctx, l, epoch); err != nil {
				return fmt.Errorf("%s, epoch %d: %w", l.name, epoch+1, err)
			}
		}
	}
	for _, l := range loops {
		for _, t := range r.targets {
			if shares := r.busy[l.name+", "+t.name]; len(shares) > 0 {
				cfg.Rec.Note("accelerator utilization per epoch: %s, %s: %.0f%%", l.name, t.name, shares)
			}
		}
	}
	return nil
}

// start generates the data set in a bucket, copies it to the local disk, starts a cluster with the
// bucket as an under store, and creates the FUSE mounts. The caller must call stop, even after an
// error.
func (r *run) start(ctx context.Context, dir string) (stop func(), err error) {
	var stops []func()
	stop = func() {
		for i := len(stops) - 1; i >= 0; i-- {
			stops[i]()
		}
	}
	store, stopStore, err := s3server.Run(r.cfg.S3Server, dir)
	if err != nil {
		return stop, err
	}
	stops = append(stops, stopStore)
	bucket, local := filepath.Join(store.Dir, "data"), filepath.Join(dir, "local")
	python := r.cfg.TensorFlow // preferred, because it also generates TFRecords
	if python == "" {
		python = r.cfg.Torch
	}
	if _, err := r.script(ctx, python, "data.py", bucket, "--samples", fmt.Sprint(r.cfg.Samples)); err != nil {
		return stop, err
	}
	if err := os.CopyFS(filepath.Join(local, "data"), os.DirFS(bucket)); err != nil {
		return stop, err
	}
	r.keys = []string{"AWS_ACCESS_KEY_ID=" + s3server.AccessKey, "AWS_SECRET_ACCESS_KEY=" + s3server.SecretKey}
	under := filepath.Join(dir, "under")
	if err := os.Mkdir(under, 0o755); err != nil {
		return stop, err
	}
	r.c, err = testcluster.Start(testcluster.Config{
		Binary: r.cfg.Binary, Dir: dir, Masters: 1, Workers: 1, Capacity: "8GiB", RootURI: under,
	})
	if err != nil {
		return stop, err
	}
	stops = append(stops, func() { _ = r.c.Close() })
	ready, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := r.c.Ready(ready); err != nil {
		return stop, err
	}
	cl, err := r.c.Client(nil)
	if err != nil {
		return stop, err
	}
	defer cl.Close()
	if err := admin.For(cl).Mount(ready,
		admin.Mount{
			Path: "/data", URI: "s3://data", ReadOnly: true, Options: store.Options(), SyncInterval: time.Minute,
		}); err != nil {
		return stop, err
	}
	points := map[string]string{}
	for _, profile := range []string{"general", "dataset"} {
		m, err := r.c.Mount(ready, profile, "--profile", profile)
		if err != nil {
			return stop, err
		}
		stops = append(stops, m.Unmount)
		points[profile] = m.Point()
	}
	// A FUSE mount with the dataset profile is read-only, so that setup writes its checkpoints to
	// the FUSE mount with the general profile.
	r.targets = []target{
		{"local disk", filepath.Join(local, "data"), filepath.Join(local, "own")},
		{"S3", "http://" + store.Address + "/data", filepath.Join(local, "s3")},
		{"general", filepath.Join(points["general"], "data"), filepath.Join(points["general"], "own")},
		{"dataset", filepath.Join(points["dataset"], "data"), filepath.Join(points["general"], "dataset")},
	}
	for _, t := range r.targets {
		if err := os.Mkdir(t.checkpoints, 0o755); err != nil {
			return stop, err
		}
	}
	return stop, nil
}

func (r *run) python(l loop) string {
	if l.tensorFlow {
		return r.cfg.TensorFlow
	}
	return r.cfg.Torch
}

// script runs a Python script and returns its standard output.
func (r *run) script(ctx context.Context, python, script string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, python, append([]string{filepath.Join(r.cfg.Scripts, script)}, args...)...)
	var problems bytes.Buffer
	cmd.Env, cmd.Stderr = append(os.Environ(), append(r.keys, "PYTHONDONTWRITEBYTECODE=1")...), &problems
	out, err := cmd.Output()
	if err != nil {
		text := strings.TrimSpace(problems.String())
		return nil, fmt.Errorf("%s: %w: %s", script, err, text[max(0, len(text)-2000):])
	}
	return out, nil
}

// epoch trains one epoch on each storage setup, and checks that all produce the same results.
func (r *run) epoch(ctx context.Context, l loop, epoch int) error {
	var first *report
	for _, t := range r.targets {
		args := append(l.script[1:], t.data, t.checkpoints, "--epoch", fmt.Sprint(epoch), "--step",
			fmt.Sprint(l.step.Seconds()))
		server := r.c.CPU("")
		out, err := r.script(ctx, r.python(l), l.script[0], args...)
		if err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		got := &report{}
		if err := json.Unmarshal(out, got); err != nil || got.Samples < 1 || got.Seconds <= 0 {
			return errors.Join(fmt.Errorf("%s: the loop printed %q, want a report", t.name, out), err)
		}
		if first == nil {
			first = got
		}
		if got.Samples != first.Samples || got.Digest != first.Digest || got.Loss != first.Loss {
			return fmt.Errorf("%s gave %d samples %s with a loss of %s, but %s gave %d samples %s with a loss of %s",
				t.name, got.Samples, got.Digest, got.Loss, r.targets[0].name, first.Samples, first.Digest, first.Loss)
		}
		name := l.name + ", " + t.name
		r.busy[name] = append(r.busy[name], 100*got.Busy/got.Seconds)
		if epoch == 0 {
			name += ", first epoch"
		}
		r.cfg.Rec.Add(record.Row{
			Name: name, Run: max(epoch, 1), Ops: got.Samples, Wall: seconds(got.Seconds),
			ServerCPU: r.c.CPU("") - server, ClientCPU: seconds(got.CPU),
		})
	}
	return nil
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
