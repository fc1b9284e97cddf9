package study

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/measure"
)

// Options configures Execute.
type Options struct {
	Dir         string // receives a file for each run, in the subdirectory runs
	Shard       Shard
	Jobs        int       // the most concurrent runs; 0 means one per core
	MemoryBytes int64     // for all concurrent runs together; 0 means 90% of the available memory
	Progress    io.Writer // may be nil
}

func (o Options) withDefaults() Options {
	o.Jobs, o.MemoryBytes = cmp.Or(o.Jobs, runtime.GOMAXPROCS(0)), cmp.Or(o.MemoryBytes, availableMemory()/10*9)
	if o.Progress == nil {
		o.Progress = io.Discard
	}
	return o
}

// Outcome is the result of a successful run.
type Outcome struct {
	Program  string          `json:"program"` // a hash of the executable
	History  string          `json:"history"`
	Phases   []measure.Phase `json:"phases"`
	Warnings []string        `json:"warnings,omitempty"` // see measure.Report

	// The remaining fields describe the cost of the run. WallSeconds and PeakBytes are not
	// deterministic.
	SimulatedSeconds float64 `json:"simulatedSeconds"`
	WallSeconds      float64 `json:"wallSeconds"`
	PeakBytes        uint64  `json:"peakBytes"`
}

// path returns the file of the run with the given extension.
func (r Run) path(dir, extension string) string {
	return filepath.Join(dir, "runs", fmt.Sprintf("%s-%d.%s", r.digest, r.Seed, extension))
}

// load returns the run's saved outcome, or nil if it is missing or damaged.
func (r Run) load(dir string) *Outcome {
	var o Outcome
	text, err := os.ReadFile(r.path(dir, "json"))
	if err != nil || json.Unmarshal(text, &o) != nil || len(o.Phases) == 0 {
		return nil
	}
	return &o
}

// Pending returns the runs that Execute would start. These include runs that another build of the
// program has done, because its policies may have changed. Pending fails if one of them would not
// fit in memory.
func (s *Study) Pending(o Options) ([]Run, error) {
	o = o.withDefaults()
	program, err := programHash()
	if err != nil {
		return nil, err
	}

	runs := slices.DeleteFunc(s.Runs(o.Shard), func(r Run) bool {
		done := r.load(o.Dir)
		return done != nil && done.Program == program
	})
	for _, r := range runs {
		if r.MemoryBytes > o.MemoryBytes {
			return nil, fmt.Errorf("experiment %s: a run with %s needs about %s of memory, but the budget is %s: "+
				"raise --memory, or scale down the files and the caches together",
				s.Name, r.name, Gigabytes(r.MemoryBytes), Gigabytes(o.MemoryBytes))
		}
	}
	return runs, nil
}

// Gigabytes formats an amount of memory.
func Gigabytes(bytes int64) string { return plot.Number(float64(bytes)/1e9) + " GB" }

// Execute performs the pending runs, and saves each outcome as soon as it is known. A run that
// fails does not stop the others. Several processes may execute different shards in one directory.
// The program must call RunIfChild when it starts.
func (s *Study) Execute(ctx context.Context, o Options) error {
	o = o.withDefaults()
	runs, err := s.Pending(o)
	if err == nil {
		err = s.claim(o.Dir)
	}
	if err != nil {
		return err
	}

	for _, note := range s.notes {
		fmt.Fprintln(o.Progress, note)
	}

	progress := newProgress(o.Progress, len(runs), len(s.Runs(o.Shard)))
	memory := semaphore.NewWeighted(o.MemoryBytes)
	errs := make([]error, len(runs))
	var running sync.WaitGroup
	for i, r := range runs {
		// Every run reserves at least an equal share, which also limits the number of runs.
		reserved := max(r.MemoryBytes, o.MemoryBytes/int64(min(o.Jobs, len(runs))))
		if memory.Acquire(ctx, reserved) != nil {
			break
		}

		running.Go(func() {
			defer memory.Release(reserved)
			var outcome *Outcome
			outcome, errs[i] = r.execute(ctx, o.Dir, reserved)
			if ctx.Err() == nil {
				progress.finished(r, outcome)
			}
		})
	}

	running.Wait()
	progress.end()
	if ctx.Err() != nil {
		return fmt.Errorf("the finished runs are saved in %s, so repeat the command to resume: %w", o.Dir, ctx.Err())
	}

	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if len(errs) > 0 {
		return fmt.Errorf("%d of %d runs failed, and the others are saved. The first failure: %w",
			len(errs), len(s.Runs(o.Shard)), errs[0])
	}
	return nil
}

// claim marks dir as this study's output directory. It fails if dir holds anything else.
func (s *Study) claim(dir string) (err error) {
	// A shard on another machine may be claiming dir too, and not all shared file systems have
	// locks. dir then briefly has a temporary file and no manifest.
	for range 10 {
		if _, missing := os.Stat(filepath.Join(dir, harness.ManifestFile)); missing == nil {
			err = harness.CheckDir(dir, s.Name)
		} else {
			err = harness.New(s.Name, nil, nil).Write(dir, nil, nil)
		}
		if err == nil {
			return os.MkdirAll(filepath.Join(dir, "runs"), 0o755)
		}
		time.Sleep(200 * time.Millisecond)
	}
	return err
}

// execute performs the run in a child process and saves its outcome. If the run fails, it saves the
// scenario instead.
func (r Run) execute(ctx context.Context, dir string, memoryBytes int64) (*Outcome, error) {
	text, err := r.Scenario.Text()
	if err != nil {
		return nil, err
	}

	outcome, err := runChild(ctx, request{text, uint64(r.Seed), memoryBytes})
	if now, _ := r.Scenario.Digest(); now != r.digest {
		return nil, fmt.Errorf("%v: its trace or cost model changed during the experiment: repeat the command", r)
	} else if err != nil && ctx.Err() != nil {
		return nil, err
	} else if err != nil {
		return nil, errors.Join(fmt.Errorf("%v: %w\nreproduce it with: sim run --scenario %s --seed %d",
			r, err, r.path(dir, "yaml"), r.Seed), harness.ReplaceFile(r.path(dir, "yaml"), []byte(text)))
	}

	saved, err := json.Marshal(outcome)
	if err == nil {
		err = harness.ReplaceFile(r.path(dir, "json"), saved)
	}
	if err != nil {
		return nil, fmt.Errorf("save the outcome of %v: %w", r, err)
	}
	return outcome, nil
}

// Collect returns the outcomes of all runs, in the order of Runs, from the output directories of
// one or more shards. It fails if a run is missing, or if the outcomes come from different builds.
func (s *Study) Collect(dirs ...string) ([]*Outcome, error) {
	for _, dir := range dirs {
		if _, err := os.Stat(dir); err != nil {
			return nil, fmt.Errorf("read the runs of a shard: %w", err)
		}
	}

	var all []*Outcome
	var missing []Run
	for _, r := range s.Runs(Shard{}) {
		var found *Outcome
		for _, dir := range dirs {
			o := r.load(dir)
			if o != nil && found != nil && o.Program == found.Program && o.History != found.History {
				return nil, fmt.Errorf("two runs with %v differ: a policy is not deterministic", r)
			}
			if found == nil || (o != nil && len(all) > 0 && o.Program == all[0].Program) {
				found = o
			}
		}

		if found == nil {
			missing = append(missing, r)
			continue
		}
		all = append(all, found)
		if found.Program != all[0].Program {
			return nil, fmt.Errorf("the run with %v comes from another build than the first run: "+
				"run all shards with one binary", r)
		}
	}

	if len(missing) > 0 {
		return nil, fmt.Errorf("%d of %d runs are missing or damaged in %v, the first with %v: finish all "+
			"shards, with the same file and --set flags", len(missing), len(missing)+len(all), dirs, missing[0])
	}
	return all, nil
}
