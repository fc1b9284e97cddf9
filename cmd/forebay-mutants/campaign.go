package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

// Possible outcomes for a mutant, which is a deliberately injected bug. A mutant is "killed" if the
// sweep detects the bug.
const (
	killed       = "killed"
	killedByTest = "killed by a test"
	explained    = "explained" // it has survived, and its file says why
	survived     = "SURVIVED"
	invalid      = "INVALID" // the mutant does not apply or build, or its test fails even without the bug
)

// result is the outcome of running one mutant.
type result struct {
	*mutant
	Outcome   string  `json:"outcome"`
	Seeds     int     `json:"seeds"`          // the length of the sweep
	ReachedBy int     `json:"reachedBy"`      // the seeds that execute a changed line; 0 with -real
	Seed      int     `json:"seed,omitempty"` // the seed that detected the bug, or 0 if no single seed failed
	Message   string  `json:"message"`        // the failure message, or why the mutant is invalid
	Seconds   float64 `json:"seconds"`        // time to build and check the mutant
	Commit    string  `json:"commit"`         // older than the report's if the result is from a checkpoint
}

// expected reports whether the mutant was killed, or its file says why not.
func (r result) expected() bool { return r.Outcome != survived && r.Outcome != invalid }

func (r result) reached() bool { return r.ReachedBy > 0 || r.Outcome == killed }

// A checker runs the unchanged code and the mutants.
type checker interface {
	// checkUnchanged returns an error if a seed fails without a bug, because that would make every
	// bug appear detected.
	checkUnchanged(ctx context.Context, mutants []*mutant) error
	// check builds a mutant, and runs it until a seed fails. It may skip the seeds up to passed.
	check(ctx context.Context, m *mutant, passed int) (verdict, error)
}

// campaign runs a set of mutants, up to jobs at a time.
type campaign struct {
	checker    checker
	test       func(ctx context.Context, m *mutant) (verdict, error)
	seeds      int
	jobs       int
	progress   io.Writer
	checkpoint checkpoint
	commit     string

	mu       sync.Mutex
	finished int
}

// run checks the mutants and returns their results in the same order.
func (c *campaign) run(ctx context.Context, mutants []*mutant) ([]result, error) {
	results := make([]result, len(mutants))
	var pending []*mutant
	for i, m := range mutants {
		if saved, found := c.checkpoint.load(m); found && saved.Outcome == killed && saved.Seeds <= c.seeds {
			results[i] = saved
		} else {
			pending = append(pending, m)
		}
	}

	if len(pending) == 0 {
		return results, nil
	}

	if err := c.checker.checkUnchanged(ctx, pending); err != nil {
		return nil, err
	}
	fmt.Fprintf(c.progress, "mutants: the unchanged tree passes %d seeds; %d mutants\n", c.seeds, len(pending))

	start := time.Now()
	var jobs errgroup.Group
	jobs.SetLimit(c.jobs)

	for _, m := range pending {
		jobs.Go(func() error {
			r := c.runOne(ctx, m)
			if ctx.Err() != nil { // An interrupted sweep proves nothing.
				return nil
			}

			results[slices.Index(mutants, m)] = r
			c.printProgress(r, len(pending), start)
			return c.checkpoint.save(r)
		})
	}

	err := jobs.Wait()
	return results, cmp.Or(ctx.Err(), err)
}

func (c *campaign) runOne(ctx context.Context, m *mutant) (r result) {
	start := time.Now()
	defer func() { r.Seconds = time.Since(start).Seconds() }()

	passed := 0
	if saved, found := c.checkpoint.load(m); found && saved.Outcome != killed {
		passed = saved.Seeds
	}

	v, err := c.checker.check(ctx, m, passed)
	r = result{mutant: m, Seeds: c.seeds, ReachedBy: v.reachedBy, Seed: v.seed, Commit: c.commit}
	byTest := err == nil && !v.failed && m.ShownBy != (testRef{})
	if byTest {
		v, err = c.test(ctx, m)
	}

	r.Message = v.message
	switch {
	case err != nil:
		r.Outcome = invalid
		r.Message = err.Error()
	case v.failed && byTest:
		r.Outcome = killedByTest
	case v.failed:
		r.Outcome = killed
	case m.Why != "" && !byTest:
		r.Outcome, r.Message = explained, m.Why
	default:
		r.Outcome = survived
	}
	return r
}

// printProgress prints one result and an estimate of the remaining time.
func (c *campaign) printProgress(r result, of int, start time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.finished++
	left := time.Duration(float64(time.Since(start)) / float64(c.finished) * float64(of-c.finished))
	seed := ""
	if r.Seed > 0 {
		seed = fmt.Sprintf(" by seed %d", r.Seed)
	}
	fmt.Fprintf(c.progress, "mutants: %d of %d, about %v to go: %s %s%s in %.1f s\n",
		c.finished, of, left.Round(time.Second), r.Name, r.Outcome, seed, r.Seconds)
}

// simulator is the checker that sweeps simulations.
type simulator struct {
	root, dir   string // root of the checkout, and a directory for binaries
	seeds, jobs int

	// checkUnchanged sets these fields.
	coverage coverage
	seedTime time.Duration // the mean
}

// The simulations of a mutant count as hung after hangAfter plus hangFactor times their duration on
// the unchanged code. A timeout is the only way to detect an infinite loop. The margin is wide so
// that a busy machine does not trigger it.
const (
	hangAfter  = 60 * time.Second
	hangFactor = 10
)

func (s *simulator) checkUnchanged(ctx context.Context, mutants []*mutant) error {
	var files []string
	for _, m := range mutants {
		for _, e := range m.edits {
			files = append(files, e.file)
		}
	}
	slices.Sort(files)

	binary := filepath.Join(s.dir, "unchanged")
	if err := buildCovering(ctx, s.root, files, binary); err != nil {
		return fmt.Errorf("the unchanged tree does not build: %w", err)
	}

	start := time.Now()
	s.coverage = make(coverage, s.seeds)
	jobs, ctx := errgroup.WithContext(ctx)
	jobs.SetLimit(s.jobs)
	for i := range s.coverage {
		jobs.Go(func() (err error) {
			s.coverage[i], err = coverSeed(ctx, binary, i+1, files)
			return err
		})
	}

	err := jobs.Wait()
	s.seedTime = time.Since(start) * time.Duration(s.jobs) / time.Duration(s.seeds)
	return err
}

func (s *simulator) check(ctx context.Context, m *mutant, passed int) (verdict, error) {
	binary := filepath.Join(s.dir, m.Name)
	if err := buildCommands(ctx, s.root, m, binary, sweeperPackage); err != nil {
		return verdict{}, err
	}
	defer removeBinary(binary)

	sites, err := m.sites(inCheckout(s.root))
	if err != nil {
		return verdict{}, err
	}

	seeds, reachedBy := s.coverage.seedsFor(sites)
	seeds = slices.DeleteFunc(seeds, func(seed int) bool { return seed <= passed })
	v, err := sweep(ctx, binary, seeds, hangAfter+hangFactor*time.Duration(len(seeds))*s.seedTime)
	v.reachedBy = reachedBy
	return v, err
}
