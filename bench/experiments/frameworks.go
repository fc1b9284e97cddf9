package experiments

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/ml"
)

// trainingLoop is one of the scripts in workloads/ml.
type trainingLoop struct {
	data, framework string
	step            time.Duration // the accelerator's time per sample
	script          []string
}

func (l trainingLoop) name() string { return l.data + ", " + l.framework }

// The time that an accelerator needs per sample, from MLPerf Storage: ResNet-50 on an H100, and the
// DLRM recommendation model on an A100. See https://github.com/mlcommons/storage.
const (
	imageStep = 224 * time.Millisecond / 400
	clickStep = 7 * time.Millisecond / 8192
)

const jpegFiles = "JPEG files"

// checkSet is the subdirectory with the small data set of checkLoops.
const checkSet = "check"

var trainingLoops = []trainingLoop{
	{jpegFiles, "PyTorch", imageStep, []string{"images_torch.py"}},
	{jpegFiles, "TensorFlow", imageStep, []string{"images_tensorflow.py"}},
	{"TFRecords", "TensorFlow", imageStep, []string{"images_tensorflow.py", "--records"}},
	{"clicks", "PyTorch", clickStep, []string{"clicks_torch.py"}},
}

// interpreters maps each framework to the environment variable that names a Python with it.
var interpreters = map[string]string{"PyTorch": "FOREBAY_TORCH", "TensorFlow": "FOREBAY_TENSORFLOW"}

// epochReport is the JSON that a training script prints after one epoch.
type epochReport struct {
	Seconds float64 `json:"seconds"`
	// Steps has the nanoseconds of each batch, including the wait for its data.
	Steps []time.Duration `json:"steps"`
	epochOutcome
}

// epochOutcome is the part of an epochReport that must not depend on the storage system.
type epochOutcome struct {
	Samples int64  `json:"samples"`
	Digest  string `json:"digest"` // hash of all samples' bytes
	Loss    string `json:"loss"`
}

// trainer runs the training loops.
type trainer struct {
	*env
	loaders  int
	dir      string                  // holds the scripts and the data
	expected map[string]epochOutcome // by data set, training loop and epoch
}

func (t *trainer) data() string { return filepath.Join(t.dir, "data") }

// prepare returns the frameworks that are installed, and uploads their data.
func (t *trainer) prepare(ctx context.Context, samples int) (apps []application, err error) {
	generator := ""
	for _, l := range trainingLoops {
		if l.data != jpegFiles {
			continue
		}

		variable := interpreters[l.framework]
		if os.Getenv(variable) == "" {
			t.result.Missing(l.framework, fmt.Errorf("%s does not name a Python; 'make results' sets it", variable))
			continue
		}

		generator = os.Getenv(variable) // TensorFlow comes last. It is preferred, because it also writes TFRecords.
		module := strings.TrimPrefix(strings.ToLower(l.framework), "py")
		t.result.RecordVersion(ctx, l.framework, generator, "-c", "import "+module+" as m; print(m.__version__)")
		apps = append(apps, application{l.framework, "samples", t.firstEpoch(l)})
	}

	if generator == "" {
		return nil, nil
	}
	return apps, t.generate(ctx, generator, samples)
}

func (t *trainer) generate(ctx context.Context, python string, samples int) (err error) {
	t.dir, err = t.bed.TempDir("ml")
	if err == nil {
		err = os.CopyFS(t.dir, ml.Scripts)
	}
	if err != nil {
		return err
	}

	for set, count := range sorted(map[string]int{"": samples, checkSet: 64}) {
		_, err := t.script(ctx, python, "data.py", filepath.Join(t.data(), set), "--samples", fmt.Sprint(count))
		if err != nil {
			return err
		}
	}
	return t.upload(ctx, t.data())
}

// upload copies the files below a local directory into the bucket.
func (e *env) upload(ctx context.Context, data string) error {
	return e.bed.Unthrottled(ctx, func() error {
		bucket, err := e.bed.Direct()
		if err != nil {
			return err
		}

		return fs.WalkDir(os.DirFS(data), ".", func(name string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			text, err := os.ReadFile(filepath.Join(data, name))
			if err != nil {
				return err
			}
			return bucket.Write(ctx, name, io.NewSectionReader(bytes.NewReader(text), 0, int64(len(text))))
		})
	})
}

// script runs a Python script and returns its standard output.
func (t *trainer) script(ctx context.Context, python, script string, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, python, append([]string{filepath.Join(t.dir, script)}, args...)...)
	var problems bytes.Buffer
	cmd.Stderr = &problems
	cmd.Env = append(os.Environ(),
		"AWS_ACCESS_KEY_ID="+remotestore.AccessKey, "AWS_SECRET_ACCESS_KEY="+remotestore.SecretKey)
	out, err := cmd.Output()
	if err != nil {
		text := strings.TrimSpace(problems.String())
		return nil, fmt.Errorf("%s: %w: %s", script, err, text[max(0, len(text)-2000):])
	}
	return out, nil
}

// trainingJob is a loop on a data set. Each of its epochs is a new process, which resumes from the
// previous epoch's checkpoint.
type trainingJob struct {
	trainingLoop
	set                 string // "" or checkSet
	source, checkpoints string
}

// firstEpoch returns a pass that trains a new model for one epoch.
func (t *trainer) firstEpoch(l trainingLoop) pass {
	return func(ctx context.Context, in *testbed.Instance) (tally, error) {
		store, err1 := t.bed.Store(ctx)
		checkpoints, err2 := os.MkdirTemp(t.dir, "checkpoints")
		if err := errors.Join(err1, err2); err != nil {
			return tally{}, err
		}
		return t.epoch(ctx, trainingJob{l, "", cmp.Or(in.Path, store.Endpoint+"/"+testbed.Bucket), checkpoints}, 0)
	}
}

// checkLoops runs two epochs of every loop on the small data set below data, with checkpoints below
// parent.
func (t *trainer) checkLoops(ctx context.Context, data, parent string) error {
	for _, l := range trainingLoops {
		if os.Getenv(interpreters[l.framework]) == "" {
			continue
		}

		checkpoints, err := os.MkdirTemp(parent, "checkpoints")
		for n := 0; n < 2 && err == nil; n++ {
			_, err = t.epoch(ctx, trainingJob{l, checkSet, filepath.Join(data, checkSet), checkpoints}, n)
		}
		if err != nil {
			return fmt.Errorf("%s in %s: %w", l.name(), data, err)
		}
	}
	return nil
}

// epoch trains epoch n, counted from 0. It fails if the samples or the loss differ from those of
// the same epoch in an earlier trial.
func (t *trainer) epoch(ctx context.Context, j trainingJob, n int) (tally, error) {
	args := append([]string{
		j.source, j.checkpoints, "--epoch", fmt.Sprint(n), "--step", fmt.Sprint(j.step.Seconds()),
		"--loaders", fmt.Sprint(t.loaders),
	}, j.script[1:]...)
	out, err := t.script(ctx, os.Getenv(interpreters[j.framework]), j.script[0], args...)
	if err != nil {
		return tally{}, err
	}

	var got epochReport
	if err := json.Unmarshal(out, &got); err != nil || got.Samples < 1 || got.Seconds <= 0 {
		return tally{}, fmt.Errorf("the script printed %q, want a report", out)
	}

	key := fmt.Sprint(j.set, j.name(), n)
	if want, ok := t.expected[key]; ok && got.epochOutcome != want {
		return tally{}, fmt.Errorf("the outcome is %+v, but an earlier trial had %+v", got.epochOutcome, want)
	}

	t.expected[key] = got.epochOutcome
	return tally{items: float64(got.Samples), seconds: got.Seconds, latencies: got.Steps}, nil
}
