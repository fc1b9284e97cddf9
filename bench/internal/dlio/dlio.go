// Package dlio runs DLIO, the benchmark behind MLPerf Storage, with the parameters of RetinaNet on
// a B200. They are from configs/dlio/workload/retinanet_b200.yaml in
// https://github.com/mlcommons/storage.
package dlio

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"
)

// RetinaNet's parameters, for one accelerator.
const (
	SampleBytes = 322_957
	Batch       = 24
	StepTime    = 47_550 * time.Microsecond
	PassingPct  = 85 // the least utilization that passes
	readers     = 8
)

//go:embed reader.py
var readerPlugin []byte

var progressLine = regexp.MustCompile(`(?m)^\[INFO\].*\n`)

// Benchmark is an installation of DLIO.
type Benchmark struct {
	prefix string // has bin/mpirun and bin/dlio_benchmark
	dir    string // for the plugin and DLIO's output
	files  int
}

// New returns a benchmark with a data set of the given number of files. prefix is where
// .ci/install/dlio has installed DLIO, and dir is an empty directory.
func New(prefix, dir string, files int) (*Benchmark, error) {
	return &Benchmark{prefix, dir, files}, os.WriteFile(filepath.Join(dir, "reader.py"), readerPlugin, 0o600)
}

// VersionCommand returns a command that loads DLIO's libraries, and prints its version.
func (b *Benchmark) VersionCommand() []string {
	return []string{filepath.Join(b.prefix, "bin", "python"), "-c",
		"import dlio_benchmark.main, torch, importlib.metadata as m; print(m.version('dlio-benchmark'))"}
}

// Generate writes the data set to the directory data.
func (b *Benchmark) Generate(ctx context.Context, data string) error {
	// DLIO lists the directory of the evaluation set, which a bucket has only if it has a file.
	return b.run(ctx, 1, data, "workflow.generate_data=True", "workflow.train=False", "dataset.num_files_eval=1")
}

// Epoch is what DLIO has measured in one epoch.
type Epoch struct {
	Samples          int
	UtilizationPct   float64         // the mean of the accelerators, without the first step
	SamplesPerSecond float64         // of all accelerators together
	Waits            []time.Duration // for each batch of each accelerator, how long it was awaited
}

// Train runs the given number of steps on each accelerator. The seed selects the order of files.
func (b *Benchmark) Train(ctx context.Context, data string, accelerators, steps, seed int) (e Epoch, err error) {
	err = b.run(ctx, accelerators, data,
		fmt.Sprint("train.total_training_steps=", steps), fmt.Sprint("train.seed=", seed))
	if err != nil {
		return e, err
	}

	for rank := range accelerators {
		var output struct {
			Epoch struct {
				AU, Throughput struct{ Block1 float64 }
				Load           struct{ Block1 []float64 }
			} `json:"1"`
		}
		if err := b.readOutput(fmt.Sprint(rank, "_output.json"), &output); err != nil {
			return e, err
		}

		got := output.Epoch
		if len(got.Load.Block1) != steps {
			return e, fmt.Errorf("DLIO's rank %d made %d steps, want %d", rank, len(got.Load.Block1), steps)
		}

		e.Samples += steps * Batch
		e.UtilizationPct += got.AU.Block1 / float64(accelerators)
		e.SamplesPerSecond += got.Throughput.Block1
		for _, seconds := range got.Load.Block1 {
			e.Waits = append(e.Waits, time.Duration(seconds*float64(time.Second)))
		}
	}
	return e, nil
}

// CheckpointFile is the name of the file that Checkpoint writes.
const CheckpointFile = "model-1-1-0.pt"

// Checkpoint trains for one step, and saves a model of the given size in dir. It returns the
// seconds for which training was stopped.
func (b *Benchmark) Checkpoint(ctx context.Context, data, dir string, bytes int64) (seconds float64, err error) {
	err = b.run(ctx, 1, data, "train.total_training_steps=1", "workflow.checkpoint=True",
		"checkpoint.checkpoint_folder="+dir, fmt.Sprint("checkpoint.model_size=", bytes))
	if err != nil {
		return 0, err
	}

	var output struct {
		Epoch struct {
			Checkpoint struct{ Duration json.Number } `json:"ckpt1"`
		} `json:"1"`
	}
	if err := b.readOutput("per_epoch_stats.json", &output); err != nil {
		return 0, err
	}
	return output.Epoch.Checkpoint.Duration.Float64()
}

// run runs DLIO with RetinaNet's settings, and then the given ones.
func (b *Benchmark) run(ctx context.Context, ranks int, data string, more ...string) error {
	output := filepath.Join(b.dir, "output")
	if err := os.RemoveAll(output); err != nil {
		return err
	}

	settings := append([]string{
		"model=retinanet", "framework=pytorch", "workflow.evaluation=False", "output.folder=" + output,
		"dataset.data_folder=" + data, "dataset.format=npy", fmt.Sprint("dataset.record_length=", SampleBytes),
		fmt.Sprint("dataset.num_files_train=", b.files), "dataset.num_subfolders_train=0",
		"dataset.num_files_eval=0", "dataset.num_subfolders_eval=0",
		fmt.Sprint("reader.batch_size=", Batch), fmt.Sprint("reader.read_threads=", readers),
		"reader.file_shuffle=seed", "reader.sample_shuffle=seed", "reader.reader_classname=reader.Reader",
		"train.epochs=1", fmt.Sprint("train.computation_time=", StepTime.Seconds()),
	}, more...)

	// Without mpi4py's launcher, a rank that fails leaves the others waiting for it.
	bin := filepath.Join(b.prefix, "bin")
	args := []string{
		"-np", fmt.Sprint(ranks), filepath.Join(bin, "python"), "-m", "mpi4py", filepath.Join(bin, "dlio_benchmark"),
	}
	for _, s := range settings {
		args = append(args, "++workload."+s)
	}

	cmd := exec.CommandContext(ctx, filepath.Join(bin, "mpirun"), args...)
	cmd.Dir = b.dir

	// By default, a rank that waits for the others spins, which takes a core from the file system.
	cmd.Env = append(os.Environ(), "PYTHONPATH="+b.dir,
		"MPIR_CVAR_ENABLE_HEAVY_YIELD=1", "MPIR_CVAR_POLLS_BEFORE_YIELD=1")
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // mpirun then stops the ranks.
	cmd.WaitDelay = 10 * time.Second
	if out, err := cmd.CombinedOutput(); err != nil {
		text := strings.TrimSpace(progressLine.ReplaceAllString(string(out), ""))
		return fmt.Errorf("run DLIO on %s: %w: %s", data, err, text[max(0, len(text)-2000):])
	}
	return nil
}

func (b *Benchmark) readOutput(name string, v any) error {
	text, err := os.ReadFile(filepath.Join(b.dir, "output", name))
	if err == nil {
		err = json.Unmarshal(text, v)
	}
	if err != nil {
		return fmt.Errorf("read DLIO's %s: %w", name, err)
	}
	return nil
}
