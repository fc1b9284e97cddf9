// Package mountreads checks that a read through a FUSE mount returns exactly one version of a file,
// while files are replaced with other lengths. Contents describe themselves, so each read is
// verified at once and no history is kept. The package starts no processes:
// linearizability.RunMountReads calls it in a child process, with the mounts of a new cluster.
package mountreads

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"time"
)

// Mount is a FUSE mount through which files are read.
type Mount struct {
	Name    string
	Profile string
	Dir     string // the directory with the files
	// CloseToOpen requires an open to see each write that Forebay acknowledged before it.
	CloseToOpen bool
}

// Replacer is one way to replace a file as a whole.
type Replacer struct {
	Name    string
	Replace func(ctx context.Context, name string, data []byte) error
	// Refresh is set if Replace bypasses Forebay. It makes Forebay compare the metadata of a file
	// with the store.
	Refresh func(ctx context.Context, name string) error
}

// Config configures Run.
type Config struct {
	Seed      uint64
	Mounts    []Mount
	Replacers []Replacer // the first one creates the files, and must not bypass Forebay
	Duration  time.Duration
	MinReads  int // successful reads, of all mounts together
	// Progress, if not nil, is called once the files exist, and then every progressInterval.
	Progress func(*Report)
}

const (
	readersPerMount  = 2
	progressInterval = 50 * time.Millisecond
	// maxOvertime limits how long a run continues after Config.Duration to reach its minimums.
	maxOvertime = 5 * time.Minute
	// callTimeout limits a replacement, and the wait for the last reads.
	callTimeout = time.Minute
)

// Run replaces and reads files for cfg.Duration, and then until the report has a violation or meets
// its minimums. It returns an error if that takes too long or a system call hangs, and a report in
// any case. The caller must stop the mounts to end a call that hangs.
func Run(ctx context.Context, cfg Config) (*Report, error) {
	report := newReport(cfg)
	if err := os.Mkdir(filepath.Join(cfg.Mounts[0].Dir, busyDir), 0o777); err != nil {
		return report, err
	}

	files := newFiles(cfg)
	for _, f := range files {
		if err := f.replace(ctx, cfg.Replacers[0]); err != nil {
			return report, fmt.Errorf("create %s: %w", f.name, err)
		}
	}

	ctx, stop := context.WithCancel(ctx)
	defer stop()

	var running sync.WaitGroup
	for _, f := range files {
		running.Go(func() { f.keepReplacing(ctx, report) })
	}

	if cfg.Progress != nil {
		running.Go(func() {
			for more := true; more; more = pause(ctx, progressInterval) {
				cfg.Progress(report)
			}
		})
	}

	stream := uint64(len(files))
	newReader := func(m Mount) *reader {
		stream++
		return &reader{mount: m, files: files, report: report, rng: rand.New(rand.NewPCG(cfg.Seed, stream))}
	}

	for _, m := range cfg.Mounts {
		for range readersPerMount {
			r := newReader(m)
			running.Go(func() { r.run(ctx) })
		}

		for _, f := range files {
			if m.CloseToOpen && f.quiet {
				r := newReader(m)
				running.Go(func() { r.poll(ctx, f) })
			}
		}
	}

	err := awaitVerdict(ctx, cfg.Duration, report)
	stop()

	stopped := make(chan struct{})
	go func() {
		running.Wait()
		close(stopped)
	}()

	select {
	case <-stopped:
		return report, err
	case <-time.After(callTimeout):
		return report, errors.Join(err, fmt.Errorf("a system call on a mount has not returned in %v", callTimeout))
	}
}

// awaitVerdict returns nil once duration has passed and the report allows a verdict.
func awaitVerdict(ctx context.Context, duration time.Duration, report *Report) error {
	deadline := time.Now().Add(duration + maxOvertime)
	for delay := duration; pause(ctx, delay); delay = 100 * time.Millisecond {
		missing := report.shortfall()
		if missing == nil || report.Violations() > 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("too little was tested in %v: %w", duration+maxOvertime, missing)
		}
	}
	return ctx.Err()
}

// pause waits for d, and reports false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

func (m Mount) path(f *file) string { return filepath.Join(m.Dir, f.name) }
