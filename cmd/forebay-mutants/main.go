// Command forebay-mutants runs mutation tests. It injects known bugs ("mutants") into the
// production code, one at a time, and measures how many of them the seeds of 'make sim' reach and
// detect. The bugs are the .mutant files in sim/mutants. With -real it uses linearizability/mutants
// and runs the linearizability checker on real masters instead.
//
// The checkout is never modified: each mutant is built in a temporary directory with go build
// -overlay. The command fails if the unchanged code fails, if a mutant no longer applies or builds,
// or if a bug goes undetected and its file does not say why. See docs/guide/mutation-testing.md.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/forebay/forebay/sim/scenario/spec"
)

const simMutants = "sim/mutants"

// options holds the command-line flags.
type options struct {
	root       string
	only       string
	seeds      int
	from       string
	jobs       int
	json       string
	checkpoint string
	real       bool
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := command(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "mutants:", err)
		os.Exit(1)
	}
}

func parseOptions(args []string, help io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("mutants", flag.ContinueOnError)
	f.SetOutput(help)
	f.StringVar(&o.root, "root", ".", "root `directory` of the checkout")
	f.StringVar(&o.only, "only", "",
		"run only the mutants with these comma-separated `names`; a trailing * matches any suffix")
	f.StringVar(&o.from, "from", "", "read the mutants from `directory` instead of "+simMutants)
	f.IntVar(&o.seeds, "seeds", 0, "number of seeds; the default is that of 'make sim'")
	f.IntVar(&o.jobs, "jobs", runtime.NumCPU(), "number of mutants to run concurrently")
	f.BoolVar(&o.real, "real", false,
		"run the mutants in "+realMutants+" against real masters with forebay-lab check, one at a time")
	f.StringVar(&o.json, "json", "", "write the results as JSON to `file`")
	f.StringVar(&o.checkpoint, "checkpoint", "",
		"save each outcome in `directory`, and skip the kills and the seeds that are already there")
	if err := f.Parse(args); err != nil {
		return o, err
	}

	switch {
	case f.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q: see -help", f.Arg(0))
	case o.jobs < 1:
		return o, fmt.Errorf("-jobs %d: want at least 1", o.jobs)
	case o.seeds < 0 || o.seeds > maxSeeds:
		return o, fmt.Errorf("-seeds %d: want 1 to %d, or 0 for the default", o.seeds, maxSeeds)
	}

	if o.real {
		o.from = cmp.Or(o.from, filepath.Join(o.root, realMutants))
		o.seeds = cmp.Or(o.seeds, realSeeds)
		o.jobs = 1
	}
	o.from = cmp.Or(o.from, filepath.Join(o.root, simMutants))
	o.seeds = cmp.Or(o.seeds, spec.SweepSeeds)
	return o, nil
}

// command runs the selected mutants. It prints the results even if some are unexpected.
func command(ctx context.Context, args []string, out, progress io.Writer) error {
	o, err := parseOptions(args, progress)
	if err != nil {
		return err
	}

	o.root, err = filepath.Abs(o.root)
	if err != nil {
		return err
	}

	all, err := load(o.from)
	if err != nil {
		return err
	}

	chosen, err := selectMutants(all, o.only)
	if err != nil {
		return err
	}

	dir, err := os.MkdirTemp("", "mutants-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	c := &campaign{
		checker: &simulator{root: o.root, dir: dir, seeds: o.seeds, jobs: o.jobs},
		test:    func(ctx context.Context, m *mutant) (verdict, error) { return runTest(ctx, o.root, dir, m) },
		seeds:   o.seeds, jobs: o.jobs, progress: progress, checkpoint: checkpoint(o.checkpoint),
		commit: commitOf(ctx, o.root),
	}
	if o.real {
		c.checker = realMasters{root: o.root, dir: dir, seeds: o.seeds}
	}

	start := time.Now()
	results, err := c.run(ctx, chosen)
	if err != nil {
		return err
	}

	printTable(out, results, time.Since(start))
	if o.json != "" {
		if err := writeJSON(o.json, newReport(c.commit, args, results)); err != nil {
			return err
		}
	}
	return checkResults(results)
}

// selectMutants returns the mutants named in only, or all if only is empty. A name that matches
// nothing is an error, so that a typo cannot pass as a success.
func selectMutants(all []*mutant, only string) ([]*mutant, error) {
	if only == "" {
		return all, nil
	}

	var chosen []*mutant
	for name := range strings.SplitSeq(only, ",") {
		before := len(chosen)
		prefix, many := strings.CutSuffix(name, "*")
		for _, m := range all {
			if m.Name == name || (many && strings.HasPrefix(m.Name, prefix)) {
				chosen = append(chosen, m)
			}
		}
		if len(chosen) == before {
			return nil, fmt.Errorf("-only %s: no such mutant", name)
		}
	}
	return chosen, nil
}
