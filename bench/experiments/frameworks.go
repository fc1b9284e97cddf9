package experiments

import (
	"bytes"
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

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/remotestore"
	"github.com/forebay/forebay/bench/testbed"
	"github.com/forebay/forebay/workloads/ml"
)

// frameworksScenario trains with the real PyTorch and TensorFlow.
type frameworksScenario struct {
	Samples int `yaml:"samples"` // images; the click table has 100 times as many rows
	Epochs  int `yaml:"epochs"`
	Loaders int `yaml:"loaders"`
	Runs    int `yaml:"runs"`
	// OtherLatencies lists store latencies at which the loops on JPEG files also run.
	OtherLatencies []time.Duration `yaml:"otherLatencies"`
	// ManyLoaders is a second number of loaders for direct reads of JPEG files.
	ManyLoaders int `yaml:"manyLoaders"`
}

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

// frameworksCacheBytes is the capacity of each cache, which holds the data of any one loop.
const frameworksCacheBytes = 256 << 20

var trainingLoops = []trainingLoop{
	{jpegFiles, "PyTorch", imageStep, []string{"images_torch.py"}},
	{jpegFiles, "TensorFlow", imageStep, []string{"images_tensorflow.py"}},
	{"TFRecords", "TensorFlow", imageStep, []string{"images_tensorflow.py", "--records"}},
	{"clicks", "PyTorch", clickStep, []string{"clicks_torch.py"}},
}

// interpreters maps each framework to the environment variable that names a Python with it.
var interpreters = map[string]string{"PyTorch": "FOREBAY_TORCH", "TensorFlow": "FOREBAY_TENSORFLOW"}

func frameworks() Experiment {
	return define(Experiment{
		Name: "frameworks", Suite: SuiteMain,
		Question: "Do real PyTorch and TensorFlow jobs get the same data through Forebay, and how fast?",
	}, frameworksScenario{480, 2, 8, 2, []time.Duration{100 * time.Millisecond}, 32},
		frameworksScenario{64, 2, 2, 1, []time.Duration{time.Millisecond}, 4},
		runFrameworks, func(r *harness.Result) []plot.Figure {
			var charts []*plot.Bars
			for _, c := range []struct {
				name, title string
				epoch       float64
			}{{"second-epoch", "Second epoch", 2}, {"first-epoch", "First epoch", 1}} {
				var panels []plot.Panel
				for _, name := range r.Cases() {
					panels = append(panels, r.Panel(name, name, c.epoch, "samples_per_s"))
				}
				charts = append(charts, bars(c.name, c.title+" in real frameworks (samples per second)", panels...))
			}
			return withData(charts...)
		})
}

// epochReport is the JSON that a training script prints after one epoch.
type epochReport struct {
	Seconds float64 `json:"seconds"`
	CPU     float64 `json:"cpu"`
	Busy    float64 `json:"busy"` // seconds for which the emulated accelerator was busy
	epochOutcome
}

// epochOutcome is the part of an epochReport that must not depend on the storage system.
type epochOutcome struct {
	Samples int64  `json:"samples"`
	Digest  string `json:"digest"` // hash of all samples' bytes
	Loss    string `json:"loss"`
}

// trainer is the state of the experiment.
type trainer struct {
	*env
	frameworksScenario
	dir      string                  // holds the scripts, and the data set in the subdirectory data
	expected map[string]epochOutcome // by training loop and epoch
}

func runFrameworks(ctx context.Context, e *env, s frameworksScenario) error {
	t := &trainer{env: e, frameworksScenario: s, expected: map[string]epochOutcome{}}
	generator := ""
	for framework, variable := range sorted(interpreters) {
		if python := os.Getenv(variable); python == "" {
			e.result.Missing(framework, fmt.Errorf("%s does not name a Python; 'make results' sets it", variable))
		} else {
			generator = python // TensorFlow comes last. It is preferred, because it also writes TFRecords.
			module := strings.TrimPrefix(strings.ToLower(framework), "py")
			e.result.RecordVersion(ctx, framework, python, "-c", "import "+module+" as m; print(m.__version__)")
		}
	}

	if generator == "" {
		return nil
	}
	if err := t.prepare(ctx, generator); err != nil {
		return err
	}

	for run := 1; run <= s.Runs; run++ {
		if err := t.runOnce(ctx, t.trials(), run); err != nil {
			return err
		}
	}
	return nil
}

// frameworkTrial is one training loop on one system.
type frameworkTrial struct {
	trainingLoop
	system  testbed.System
	latency time.Duration
	loaders int

	in                  *testbed.Instance
	source, checkpoints string    // the data set, and the directory of the checkpoints
	ready               time.Time // when the next epoch may start
}

// trials returns the trials that this machine can run. Those on Forebay come last, so that the
// others fill their pauses.
func (t *trainer) trials() (trials []*frameworkTrial) {
	for _, system := range systems(testbed.Direct, testbed.Local, testbed.FUSE) {
		if err := t.bed.Available(system); err != nil {
			t.result.Missing(system.Name, err)
			continue
		}

		for _, l := range trainingLoops {
			if os.Getenv(interpreters[l.framework]) != "" {
				trials = append(trials, t.variants(l, system)...)
			}
		}
	}
	return trials
}

// variants returns the trials of one loop on one system.
func (t *trainer) variants(l trainingLoop, system testbed.System) (trials []*frameworkTrial) {
	latencies := []time.Duration{remotestore.Default.Latency}
	if l.data == jpegFiles && system.Kind != testbed.Local {
		latencies = append(latencies, t.OtherLatencies...)
	}

	for _, latency := range latencies {
		trial := frameworkTrial{trainingLoop: l, system: system, latency: latency, loaders: t.Loaders}
		trials = append(trials, new(trial))
		if l.data == jpegFiles && system.Kind == testbed.Direct {
			trial.loaders = t.ManyLoaders
			trial.system.Name = fmt.Sprintf("%s, %d loaders", system.Name, t.ManyLoaders)
			trials = append(trials, new(trial))
		}
	}
	return trials
}

// runOnce starts all systems, and then runs each epoch on every trial in turn.
func (t *trainer) runOnce(ctx context.Context, trials []*frameworkTrial, run int) (err error) {
	for _, trial := range trials {
		err = t.start(ctx, trial)
		if trial.in != nil {
			defer func() { err = errors.Join(err, trial.in.Close()) }()
		}
		if err != nil {
			return err
		}
	}

	for epoch := 1; epoch <= t.Epochs; epoch++ {
		for _, trial := range trials {
			if err := t.measure(ctx, trial, epoch, run); err != nil {
				return fmt.Errorf("%s on %s, epoch %d: %w", trial.name(), trial.system.Name, epoch, err)
			}
		}
	}
	return nil
}

// prepare generates the data set and uploads it to the store.
func (t *trainer) prepare(ctx context.Context, python string) (err error) {
	t.dir, err = t.bed.TempDir("ml")
	if err != nil {
		return err
	}

	if err := os.CopyFS(t.dir, ml.Scripts); err != nil {
		return err
	}

	data := filepath.Join(t.dir, "data")
	if _, err := t.script(ctx, python, "data.py", data, "--samples", fmt.Sprint(t.Samples)); err != nil {
		return err
	}
	return t.upload(ctx, data)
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

// start starts the system of a trial. The checkpoints are on that system too, unless it is the
// bucket itself.
func (t *trainer) start(ctx context.Context, trial *frameworkTrial) (err error) {
	if trial.system.Kind == testbed.FUSE {
		trial.in, err = t.startFull(ctx, trial.system, frameworksCacheBytes)
	} else {
		trial.in, err = t.bed.Start(ctx, trial.system, nil)
	}
	if err != nil {
		return err
	}

	trial.source = filepath.Join(t.dir, "data")
	parent := t.dir
	switch trial.system.Kind {
	case testbed.FUSE:
		trial.source = trial.in.Path
		parent = filepath.Dir(trial.in.Path)
		trial.ready = time.Now().Add(t.pause())
	case testbed.Direct:
		store, err := t.bed.Store(ctx)
		if err != nil {
			return err
		}
		trial.source = store.Endpoint + "/" + testbed.Bucket
	}

	trial.checkpoints, err = os.MkdirTemp(parent, "checkpoints")
	return err
}

// measure records one epoch of a trial. Each epoch is a new process, which resumes from the
// previous epoch's checkpoint.
func (t *trainer) measure(ctx context.Context, trial *frameworkTrial, epoch, run int) error {
	at := harness.Point{Case: trial.name(), System: trial.system.Name, X: float64(epoch)}
	model := remotestore.Default
	if trial.latency != model.Latency {
		at.Case = fmt.Sprintf("%v latency, %s", trial.latency, at.Case)
		model.Latency = trial.latency
	}
	if err := errors.Join(t.bed.SetStore(model), sleepUntil(ctx, trial.ready)); err != nil {
		return err
	}

	m := harness.Metrics{}
	stop := t.bed.Watch(trial.in)
	if err := t.epoch(ctx, trial, epoch, m); err != nil {
		return err
	}
	stop(m)

	t.result.Add(at, run, m)
	if trial.system.Kind == testbed.FUSE {
		trial.ready = time.Now().Add(t.pause())
	}
	return nil
}

// epoch trains one epoch and adds its measurements to m. It fails if the samples or the loss differ
// from those of the same epoch in an earlier trial.
func (t *trainer) epoch(ctx context.Context, l *frameworkTrial, n int, m harness.Metrics) error {
	args := append([]string{
		l.source, l.checkpoints, "--epoch", fmt.Sprint(n - 1), "--step", fmt.Sprint(l.step.Seconds()),
		"--loaders", fmt.Sprint(l.loaders),
	}, l.script[1:]...)
	out, err := t.script(ctx, os.Getenv(interpreters[l.framework]), l.script[0], args...)
	if err != nil {
		return err
	}

	var got epochReport
	if err := json.Unmarshal(out, &got); err != nil || got.Samples < 1 || got.Seconds <= 0 {
		return fmt.Errorf("the script printed %q, want a report", out)
	}

	key := fmt.Sprint(l.name(), n)
	if want, ok := t.expected[key]; ok && got.epochOutcome != want {
		return fmt.Errorf("the outcome is %+v, but an earlier trial had %+v", got.epochOutcome, want)
	}

	t.expected[key] = got.epochOutcome
	m["samples_per_s"] = float64(got.Samples) / got.Seconds
	m["utilization_pct"] = 100 * got.Busy / got.Seconds
	m["cpu_s.python"] = got.CPU
	return nil
}
