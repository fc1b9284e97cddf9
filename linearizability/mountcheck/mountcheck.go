// Package mountcheck finds out what two mounts of one store guarantee, whatever system serves them.
// It uses them as programs do, names the anomalies that it sees, and reports the strongest model of
// consistency that they leave. The command check mount and the experiment "anomalies" call it.
//
// Package checker searches a history for a linearization, and answers yes or no. This package must
// also say what went wrong and for how long, so its tests are arranged such that each result has
// only one correct value:
//
//   - In a visibility test (visibility.go), a file has one writer, which makes one change and then
//     waits until both mounts show it. No read overlaps a write in place, because even a local disk
//     then returns partial contents. A file is not judged after a change that failed.
//   - In a race (races.go, replace.go), both mounts act at once, with operations that POSIX makes
//     atomic.
//
// All tests run at the same time, in one scratch directory. Nothing outside it is changed.
package mountcheck

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Config configures a run.
type Config struct {
	// Duration is the time during which the tests make changes. A test with too few operations
	// continues for up to three times as long again. The number of changes, and so the space that
	// they need, has a limit that does not depend on the duration.
	Duration time.Duration
	// Wait limits the time that a change may take to become visible.
	Wait time.Duration
	// Timeout limits each call. A test stops using a file after a call has exceeded it.
	Timeout time.Duration
	// Skip names the tests that are left out.
	Skip []string
	// Progress, if not nil, receives a line every few seconds.
	Progress io.Writer
}

// A Group says what the anomalies of a test mean for the models.
type Group string

// The groups of tests.
const (
	// Closed tests open or list files after a change is complete. Every model covers them.
	Closed Group = "closed files"
	// Open tests use files that are still open, or attributes. Only linearizability covers them.
	Open Group = "open files and attributes"
	// Atomic tests let both mounts compete for one file. Only linearizability covers them.
	Atomic Group = "atomic operations"
)

// test is one way to use the mounts.
type test struct {
	name    string
	group   Group
	purpose string
	// parts returns the parts of the test, which work in or below dir.
	parts func(r *run, dir string) []part
}

// part is a sequence of operations on files that no other part uses.
type part struct {
	// file is created with content before any part runs.
	file    string
	content []byte
	// run gets the event of that creation.
	run func(ctx context.Context, created Event) *tally
}

var tests = []test{
	{"create", Closed, "open finds a new file", createTest.parts},
	{"overwrite", Closed, "open sees a rewrite with O_TRUNC", overwriteTest.parts},
	{"same-size", Closed, "open sees a rewrite that keeps the size", sameSizeTest.parts},
	{"append", Closed, "open sees an append", appendTest.parts},
	{"rename", Closed, "open sees a file that was renamed over another", renameTest.parts},
	{"remove", Closed, "open misses a removed file, and finds its successor", removeTest.parts},
	{"list", Closed, "a listing shows creations and removals", listTest.parts},
	{"replace", Closed, "a reader gets one whole file during a rename over it", replaceParts},
	{"fsync", Open, "open sees a write after fsync, before close", fsyncTest.parts},
	{"descriptor", Open, "an open descriptor sees a write at once", descriptorTest.parts},
	{"stat", Open, "stat shows the new size", statTest.parts},
	{"exclusive", Atomic, "only one create with O_EXCL succeeds", exclusiveContest.parts},
	{"lock-file", Atomic, "the same for a file that stays empty", lockFileContest.parts},
	{"mkdir", Atomic, "only one mkdir succeeds", mkdirContest.parts},
	{"shared-append", Atomic, "appends through both mounts are all kept", sharedAppendParts},
	{"flock", Atomic, "only one mount gets a lock with flock", flockContest.parts},
	{"fcntl", Atomic, "only one mount gets a lock with fcntl", fcntlContest.parts},
}

// DescribeTests returns a line for each test, with its name and what it checks.
func DescribeTests() string {
	var text strings.Builder
	for i, t := range tests {
		if i == 0 || tests[i-1].group != t.group {
			fmt.Fprintf(&text, "  %s:\n", t.group)
		}
		fmt.Fprintf(&text, "    %-14s %s\n", t.name, t.purpose)
	}
	return text.String()
}

// selected validates the configuration, and returns the tests to run.
func (c Config) selected() ([]test, error) {
	if c.Duration <= 0 || c.Wait <= 0 || c.Timeout <= 0 {
		return nil, errors.New("the duration, the wait and the timeout must be above 0")
	}

	var names []string
	for _, t := range tests {
		names = append(names, t.name)
	}
	for _, name := range c.Skip {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("unknown test %q: want one of %s", name, strings.Join(names, ", "))
		}
	}

	selected := slices.DeleteFunc(slices.Clone(tests), func(t test) bool { return slices.Contains(c.Skip, t.name) })
	if len(selected) == 0 {
		return nil, errors.New("all tests are skipped")
	}
	return selected, nil
}

// run is the state that the tests share.
type run struct {
	Config
	sides   [2]*side
	scratch string
	start   time.Time // events count from it
	end     time.Time // of the duration

	checked atomic.Int64 // operations so far
	waiting atomic.Int64 // changes that are not visible yet
}

// Run tests the mounts a and b, which the report calls A and B. A must be writable. Run removes its
// scratch directory even if ctx is canceled. If only that fails, it returns a report and an error.
func Run(ctx context.Context, a, b Mount, cfg Config) (_ *Report, err error) {
	selected, err := cfg.selected()
	if err != nil {
		return nil, err
	}
	if cfg.Progress == nil {
		cfg.Progress = io.Discard
	}

	r := &run{
		Config:  cfg,
		sides:   [2]*side{{0, "A", a, cfg.Timeout}, {1, "B", b, cfg.Timeout}},
		scratch: "forebay-check-" + strings.ToLower(rand.Text()[:10]),
		start:   time.Now(),
	}

	if err := r.sides[1].checkRoot(); err != nil {
		return nil, fmt.Errorf("the second mount must be a directory: %w", err)
	}
	if err := r.sides[0].mkdir(r.scratch); err != nil {
		return nil, fmt.Errorf("the first mount must be a writable directory: %w", err)
	}
	defer func() { err = errors.Join(err, r.cleanUp()) }()

	var tasks []*task
	for _, t := range selected {
		for _, p := range t.parts(r, path.Join(r.scratch, t.name)) {
			tasks = append(tasks, &task{part: p, test: t.name})
		}
	}

	fmt.Fprintf(r.Progress, "check: creating %s through A, and looking for it through B\n", r.scratch)
	if err := r.prepare(ctx, tasks); err != nil {
		return nil, err
	}

	r.runTasks(ctx, tasks)
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return r.report(selected, tasks), nil
}

// task is a part of a test with its results.
type task struct {
	part
	test    string
	created Event
	tally   *tally
}

// prepare creates the files of the tasks through A, and verifies that B leads to the same store. B
// is not used until all files exist, because it might cache their absence for minutes.
func (r *run) prepare(ctx context.Context, tasks []*task) error {
	var dirs []string
	for _, t := range tasks {
		dirs = append(dirs, path.Dir(t.file))
	}

	dirs = slices.Compact(dirs)
	err := forEach(dirs, func(dir string) error { return r.createDir(ctx, dir) })
	if err == nil {
		err = forEach(tasks, func(t *task) error { return r.create(ctx, t) })
	}
	if err != nil {
		return fmt.Errorf("create the test files through the first mount: %w", err)
	}

	if err := r.verifySameStore(ctx); err != nil {
		return err
	}
	return forEach(dirs, func(dir string) error {
		r.revealDir(dir)
		return nil
	})
}

// markerFile is in each directory, because some mounts of buckets forget an empty one.
const markerFile = "marker"

func (r *run) createDir(ctx context.Context, dir string) error {
	a := r.sides[0]
	return retry(ctx, func() error {
		if err := a.mkdir(dir); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		return a.writeFile(path.Join(dir, markerFile), flagsCreate, growing(dir, 1))
	})
}

func (r *run) create(ctx context.Context, t *task) error {
	a := r.sides[0]
	return retry(ctx, func() error {
		start := time.Now()
		err := a.writeFile(t.file, flagsCreate, t.content)
		t.created = r.event(a, start, "created it with version 1")
		return err
	})
}

// revealDir makes a directory that A has created visible through B, even if B has cached its
// absence. If that fails, the lookups that follow fail too.
func (r *run) revealDir(dir string) { _ = r.sides[1].mkdir(dir) }

// verifySameStore returns an error unless a file that A has written appears through B within the
// wait. Each attempt looks into another directory, of which B cannot have cached anything.
func (r *run) verifySameStore(ctx context.Context) error {
	const attempts = 8
	var dirs []string
	for i := range attempts {
		dirs = append(dirs, path.Join(r.scratch, fmt.Sprint("same-store-", i)))
	}

	err := forEach(dirs, func(dir string) error { return r.createDir(ctx, dir) })
	if err != nil {
		return fmt.Errorf("create the test files through the first mount: %w", err)
	}

	start := time.Now()
	for i, dir := range dirs {
		if !sleepUntil(ctx, start.Add(r.Wait>>(attempts-1-i))) {
			return ctx.Err()
		}

		name := path.Join(dir, markerFile)
		_, err = r.sides[1].size(name)
		if errors.Is(err, fs.ErrNotExist) {
			r.revealDir(r.scratch)
			r.revealDir(dir)
			_, err = r.sides[1].size(name)
		}

		if err == nil {
			return nil
		}
		if errors.Is(err, errHung) {
			break
		}
	}

	if !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the second mount does not work: %w", err)
	}
	return fmt.Errorf("files that were written through the first mount did not appear through the second within %v: "+
		"give two paths of the same directory of one store, or wait longer", r.Wait)
}

// runTasks runs all tasks at once, and reports the progress.
func (r *run) runTasks(ctx context.Context, tasks []*task) {
	start := time.Now()
	r.end = start.Add(r.Duration)
	fmt.Fprintf(r.Progress, "check: testing for %v, and waiting up to %v for each change\n", r.Duration, r.Wait)

	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = forEach(tasks, func(t *task) error {
			t.tally = t.run(ctx, t.created)
			return nil
		})
	}()

	ticker := time.NewTicker(5 * time.Second)
	defer ticker.Stop()

	for {
		select {
		case <-done:
			return
		case <-ticker.C:
			fmt.Fprintf(r.Progress, "check: %.0f s, %d operations checked, %d changes not visible yet\n",
				time.Since(start).Seconds(), r.checked.Load(), r.waiting.Load())
		}
	}
}

// overtimeFactor is the multiple of the duration by which slow mounts may extend a run.
const overtimeFactor = 3

// rounds yields the numbers from 1 to at most limit, spread evenly over the duration. It does not
// pause after a round that took longer than its share. It goes into overtime while needsMore
// returns true.
func (r *run) rounds(ctx context.Context, limit int, needsMore func() bool) iter.Seq[int] {
	return func(yield func(int) bool) {
		for round := 1; round <= limit; round++ {
			overtime := time.Since(r.end)
			if overtime >= 0 && (overtime >= overtimeFactor*r.Duration || !needsMore()) {
				return
			}

			next := time.Now().Add(r.Duration / time.Duration(limit))
			if !yield(round) || !sleepUntil(ctx, next) {
				return
			}
		}
	}
}

// poll calls visible until that returns true, the wait is over or ctx is canceled. The pauses grow
// with the time waited, so that a delay is measured to within a few percent.
func (r *run) poll(ctx context.Context, visible func() bool) {
	start := time.Now()
	if visible() {
		return
	}

	r.waiting.Add(1)
	defer r.waiting.Add(-1)

	for waited := time.Since(start); waited < r.Wait; waited = time.Since(start) {
		pause := min(max(waited/30, 10*time.Millisecond), time.Second)
		if !sleepUntil(ctx, time.Now().Add(pause)) || visible() {
			return
		}
	}
}

// event describes an operation that began at start, and has just returned.
func (r *run) event(s *side, start time.Time, format string, args ...any) Event {
	return Event{
		Mount: s.name, StartSeconds: start.Sub(r.start).Seconds(), EndSeconds: time.Since(r.start).Seconds(),
		Text: fmt.Sprintf(format, args...),
	}
}

// cleanUp removes the scratch directory. It uses both mounts, and several passes, because each
// mount may not yet see what the other has created or removed.
func (r *run) cleanUp() error {
	const passes = 5
	fmt.Fprintf(r.Progress, "check: removing %s\n", r.scratch)

	var failures [2]error
	for pass := range passes {
		found := false
		for i, s := range r.sides {
			if errors.Is(failures[i], errHung) {
				continue
			}

			_, failures[i] = s.size(r.scratch)
			if errors.Is(failures[i], errHung) {
				continue
			}

			absent := errors.Is(failures[i], fs.ErrNotExist)
			failures[i] = doWithin(r.Duration+r.Wait, "remove", func() error { return s.mount.RemoveAll(r.scratch) })
			if !absent {
				found = true
			}
		}

		if !found {
			break
		}
		time.Sleep(time.Duration(pass) * time.Second)
	}

	if failures[0] != nil && failures[1] != nil {
		return fmt.Errorf("%s may be left in the store, so remove it by hand: %w", r.scratch, failures[0])
	}
	return nil
}

// forEach calls do for all items concurrently, and returns the first error.
func forEach[T any](items []T, do func(T) error) error {
	errs := make([]error, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { errs[i] = do(item) })
	}
	wg.Wait()

	for _, err := range errs {
		if err != nil {
			return err
		}
	}
	return nil
}

// retry repeats a call that fails a few times, unless it hangs.
func retry(ctx context.Context, call func() error) (err error) {
	for range 10 {
		if err := ctx.Err(); err != nil {
			return err
		}

		err = call()
		if err == nil || errors.Is(err, errHung) {
			break
		}
	}
	return err
}

// sleepUntil reports whether the time has come without ctx being canceled.
func sleepUntil(ctx context.Context, t time.Time) bool {
	timer := time.NewTimer(time.Until(t))
	defer timer.Stop()

	select {
	case <-timer.C:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
