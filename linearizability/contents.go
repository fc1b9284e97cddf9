package linearizability

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/linearizability/load"
	"github.com/forebay/forebay/linearizability/nemesis"
	"github.com/forebay/forebay/linearizability/target"
	"github.com/forebay/forebay/system/host"
)

const (
	// scratchTimeout limits the removal of the scratch directory through one target.
	scratchTimeout = 10 * time.Minute
	probeTimeout   = 30 * time.Second // limits its creation, and the first request of its removal
	// maxOvertime limits how long a run continues after its duration to cover every workload.
	maxOvertime = time.Minute
	marker      = "README" // the name of the first file in the scratch directory
)

// RunTargets records a history of file contents and writes it to out. All targets must lead to the
// same directory. RunTargets works only in a new subdirectory, which it removes even if ctx ends.
// The only faults are those of cfg.FaultCommand.
func RunTargets(ctx context.Context, cfg Config, targets []*target.Target, out io.Writer) error {
	cfg.Masters = 0 // unknown
	r := newContentsRun(cfg, len(targets), out)
	err := withScratch(ctx, targets, func(dir string) error { return r.run(ctx, targets, dir) })
	return errors.Join(err, r.record.Close())
}

// contentsRun is a run of clients that read and write files.
type contentsRun struct {
	cfg    Config
	start  time.Time
	record *history.Writer
	// injectors inject faults concurrently. Each heals its last fault when its context ends.
	injectors []func(context.Context) error
}

func newContentsRun(cfg Config, targets int, out io.Writer) *contentsRun {
	cfg.Clients = max(cfg.Clients, targets)
	header := history.Header{Seed: cfg.Seed, Masters: cfg.Masters, Clients: cfg.Groups * cfg.Clients}
	r := &contentsRun{cfg: cfg, start: time.Now(), record: history.NewWriter(out, header)}
	if cfg.FaultCommand != "" {
		command := &nemesis.Command{Script: cfg.FaultCommand, Record: r.record, Now: r.now}
		r.injectors = append(r.injectors, command.Run)
	}
	return r
}

func (r *contentsRun) now() int64 { return int64(time.Since(r.start)) }

// run runs the clients in dir. If the targets are slow, the run continues without faults until
// every workload has had its turn.
func (r *contentsRun) run(ctx context.Context, targets []*target.Target, dir string) error {
	cfg := r.cfg
	loadCtx, stop := context.WithCancel(ctx)
	defer stop()

	covered := make(chan struct{})
	loadErr := make(chan error, 1)
	go func() {
		defer stop()
		loadErr <- load.RunFiles(loadCtx, load.FilesConfig{
			Host: host.NewReal(), Seed: cfg.Seed, Targets: targets, Dir: dir, Groups: cfg.Groups, Clients: cfg.Clients,
			Workloads: cfg.Workloads, Delete: cfg.Delete, Record: r.record, Now: r.now, ThinkTime: cfg.ThinkTime,
			LenientIfMatch: cfg.LenientIfMatch, Covered: covered,
		})
	}()

	errs := []error{r.injectFaults(loadCtx)}
	wait(loadCtx, settleTime)

	select {
	case <-covered:
	case <-loadCtx.Done():
	case <-time.After(maxOvertime):
		errs = append(errs, fmt.Errorf("some workloads had hardly run after %v: raise --duration, or name fewer "+
			"--workloads", cfg.Duration+maxOvertime))
	}

	stop()
	return errors.Join(errors.Join(errs...), <-loadErr, ctx.Err())
}

// injectFaults runs the injectors until settleTime before the end of the run, or until one fails.
// The first third of the run has no faults, because races between writers are most frequent while
// all of them are up.
func (r *contentsRun) injectFaults(ctx context.Context) error {
	ctx, end := context.WithTimeout(ctx, r.cfg.Duration-settleTime)
	defer end()

	wait(ctx, r.cfg.Duration/3)
	errs := make([]error, len(r.injectors))
	var injecting sync.WaitGroup
	for i, inject := range r.injectors {
		injecting.Go(func() {
			errs[i] = inject(ctx)
			end()
		})
	}

	<-ctx.Done()
	injecting.Wait()
	return errors.Join(errs...)
}

// wait returns after d, or when ctx is done.
func wait(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// withScratch creates a directory with a random name, calls use, and removes the directory.
func withScratch(ctx context.Context, targets []*target.Target, use func(dir string) error) error {
	dir := "forebay-check-" + strings.ToLower(rand.Text()[:12])
	setup, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	first := targets[0]
	if err := first.Mkdir(setup, dir); err != nil {
		return fmt.Errorf("create the scratch directory through %s: %w", first.Name, err)
	}

	err := checkShared(setup, targets, dir)
	if err == nil {
		err = use(dir)
	}

	// Use every target, because a cluster can have files that the others do not see yet.
	for _, t := range targets {
		if failure := removeScratch(context.WithoutCancel(ctx), t, dir); failure != nil {
			err = errors.Join(err, fmt.Errorf("remove the scratch directory %s through %s: %w", dir, t.Name, failure))
		}
	}
	return err
}

// removeScratch removes dir through a target. It gives up early if the target does not respond.
func removeScratch(ctx context.Context, t *target.Target, dir string) error {
	probe, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if _, _, err := t.Read(probe, dir+"/"+marker); err != nil && probe.Err() != nil {
		return err
	}

	ctx, cancel = context.WithTimeout(ctx, scratchTimeout)
	defer cancel()
	return t.RemoveAll(ctx, dir)
}

// checkShared verifies that all targets see a file that the first one writes in dir. The file
// stays, so that the directory is never empty: a bucket has no empty directories.
func checkShared(ctx context.Context, targets []*target.Target, dir string) error {
	name := dir + "/" + marker
	text := []byte("This is a scratch directory of forebay-lab check. Remove it if no check is running.\n")
	first := targets[0]
	if err := first.Put(ctx, name, text, false); err != nil {
		return fmt.Errorf("write %s through %s: %w", name, first.Name, err)
	}

	for _, t := range targets {
		found, _, err := t.Read(ctx, name)
		if err == nil && !bytes.Equal(found, text) {
			err = errors.New("it has another content")
		}
		if err != nil {
			return fmt.Errorf("read %s through %s after writing it through %s: %w; all targets must lead to the "+
				"same directory, and a cluster that shares its store needs --sync 0s", name, t.Name, first.Name, err)
		}
	}
	return nil
}
