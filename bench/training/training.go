// Package training runs real training loops (workloads/ml) on a data set that lies in an S3 store: through Forebay's mount in both
// profiles, from the store directly, and from a copy on the local disk.
//
// Three things must be alike everywhere, or the run fails: the samples, the bytes of each, and what the model has learned, to the last
// bit. Each epoch is a process of its own that goes on from the checkpoint of the one before, so that a checkpoint which did not come back
// as it was written shows, too. What may differ is the time; the accelerator's share of it is what training pays for.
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
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/node/testcluster"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// Config says what to train.
type Config struct {
	Binary   string // path of forebay
	S3Server string // path of versitygw
	Scripts  string // the folder workloads/ml
	// Interpreters of Python that have PyTorch and TensorFlow. The loops of one that is empty are left out.
	Torch, TensorFlow string
	Samples           int // pictures
	Epochs            int
	Rec               *record.Recorder
}

// What one sample takes on the accelerators of MLPerf Storage's configurations: a V100 with ResNet-50 (195 ms for 64), and an A100 with
// DLRM (7 ms for 8,192). https://github.com/mlcommons/storage
const (
	pictureStep = 195 * time.Millisecond / 64
	clickStep   = 7 * time.Millisecond / 8192
)

// loop is one way to train.
type loop struct {
	name       string
	tensorFlow bool
	step       time.Duration
	script     []string
}

var loops = []loop{
	{"JPEG files, PyTorch", false, pictureStep, []string{"images_torch.py"}},
	{"JPEG files, TensorFlow", true, pictureStep, []string{"images_tensorflow.py"}},
	{"TFRecords, TensorFlow", true, pictureStep, []string{"images_tensorflow.py", "--records"}},
	{"clicks and embeddings, PyTorch", false, clickStep, []string{"clicks_torch.py"}},
}

// target is where a loop finds its data, and keeps its checkpoints.
type target struct{ name, data, checkpoints string }

// report is what a loop prints of an epoch.
type report struct {
	Samples int64   `json:"samples"`
	Seconds float64 `json:"seconds"`
	CPU     float64 `json:"cpu"`
	Busy    float64 `json:"busy"`   // seconds in which the accelerator worked
	Digest  string  `json:"digest"` // of all samples' bytes
	Loss    string  `json:"loss"`
}

// run is a store, a cluster and what stands where.
type run struct {
	cfg     Config
	c       *testcluster.Cluster
	keys    []string // in the environment, for who reads from the store directly
	targets []target
	busy    map[string][]float64 // the accelerator's share by loop and target, epoch by epoch
}

// Run trains every loop on every target, epoch by epoch beside each other, and fails when one learned something else than another. It needs
// a machine that lets it mount. The cluster has nothing of the data set in its caches when the first epoch begins.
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
			cfg.Rec.Note("left out: %s, for which no Python was named", l.name)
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
				cfg.Rec.Note("accelerator busy, epoch by epoch: %s, %s: %.0f%%", l.name, t.name, shares)
			}
		}
	}
	return nil
}

// start makes the data set in a bucket, copies it to the local disk, and mounts the bucket in a cluster and the cluster here. stop is to be
// called in any case.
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
	python := r.cfg.TensorFlow // it makes TFRecords, too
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
	r.c, err = testcluster.Start(testcluster.Config{Binary: r.cfg.Binary, Dir: dir, Masters: 1, Workers: 1, Capacity: "8GiB", RootURI: under})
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
	if err := cl.Mount(ready, client.Mount{Path: "/data", URI: "s3://data", ReadOnly: true, Options: store.Options(), SyncInterval: time.Minute}); err != nil {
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
	// The profile for data sets is read-only: its jobs write checkpoints through the other one, as real ones would.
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

// script runs one of the workloads, and gives what it prints.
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

// epoch trains one epoch on each target, and compares what came of it.
func (r *run) epoch(ctx context.Context, l loop, epoch int) error {
	var first *report
	for _, t := range r.targets {
		args := append(l.script[1:], t.data, t.checkpoints, "--epoch", fmt.Sprint(epoch), "--step", fmt.Sprint(l.step.Seconds()))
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
			return fmt.Errorf("%s gave %d samples %s with a loss of %s, and %s %d samples %s with a loss of %s",
				t.name, got.Samples, got.Digest, got.Loss, r.targets[0].name, first.Samples, first.Digest, first.Loss)
		}
		name := l.name + ", " + t.name
		r.busy[name] = append(r.busy[name], 100*got.Busy/got.Seconds)
		if epoch == 0 {
			name += ", first epoch"
		}
		r.cfg.Rec.Add(record.Row{
			Name: name, Run: max(epoch, 1), Ops: got.Samples, Wall: seconds(got.Seconds), ServerCPU: r.c.CPU("") - server, ClientCPU: seconds(got.CPU),
		})
	}
	return nil
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }
