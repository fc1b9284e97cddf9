// Command forebay-mutants runs mutation tests. It injects known bugs ("mutants") into the
// production code, one at a time, and checks that randomized simulations ('forebay-lab sim sweep')
// detect each. The bugs are the .mutant files in sim/mutants. With -real it uses
// linearizability/mutants and runs the linearizability checker on real masters instead. A mutant
// can also name a unit test that must fail.
//
// The checkout is never modified: each mutant is built in a temporary directory with go build
// -overlay. The command fails if the unchanged code fails, if a mutant no longer applies or builds,
// or if a bug goes undetected. A mutant's file may instead explain why its bug cannot be detected.
// The command then fails if that bug is detected. See docs/guide/mutation-testing.md.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

// options holds the command-line flags.
type options struct {
	root             string
	only             string
	seeds            int
	sweepAll         int
	jobs             int
	json             string
	checkpoint       string
	skipFailingSeeds bool
	real             bool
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
	f.IntVar(&o.seeds, "seeds", 0, "override the number of seeds in each mutant's file")
	f.IntVar(&o.sweepAll, "sweep-all", 0, "also sweep the mutants that name a test, with this number of `seeds`")
	f.IntVar(&o.jobs, "jobs", 2, "number of mutants to run concurrently, 1 or 2")
	f.BoolVar(&o.skipFailingSeeds, "skip-failing-seeds", false,
		"ignore seeds that fail on the unchanged tree, instead of stopping")
	f.BoolVar(&o.real, "real", false,
		"run the mutants in "+realMutants+" against real masters with forebay-lab check, one at a time")
	f.StringVar(&o.json, "json", "", "write the results as JSON to `file`")
	f.StringVar(&o.checkpoint, "checkpoint", "",
		"save each expected outcome in `directory`, and skip the mutants that already have one there")
	if err := f.Parse(args); err != nil {
		return o, err
	}

	switch {
	case f.NArg() > 0:
		return o, fmt.Errorf("unexpected argument %q: see -help", f.Arg(0))
	case o.jobs < 1 || o.jobs > 2:
		return o, fmt.Errorf("-jobs %d: want 1 or 2", o.jobs)
	case o.sweepAll < 0 || o.sweepAll > maxSeeds:
		return o, fmt.Errorf("-sweep-all %d: want 0 to %d", o.sweepAll, maxSeeds)
	case o.seeds < 0 || o.seeds > maxSeeds:
		return o, fmt.Errorf("-seeds %d: want 1 to %d, or 0 to use each file's value", o.seeds, maxSeeds)
	}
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

	from := "sim/mutants"
	if o.real {
		from, o.jobs = realMutants, 1
	}

	all, err := load(filepath.Join(o.root, filepath.FromSlash(from)))
	if err != nil {
		return err
	}

	chosen, err := selectMutants(all, o.only)
	if err != nil {
		return err
	}

	for _, m := range chosen {
		if m.Seeds == 0 {
			m.Seeds = o.sweepAll
		} else if o.seeds > 0 {
			m.Seeds = o.seeds
		}
	}

	dir, err := os.MkdirTemp("", "mutants-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	c := &campaign{
		root: o.root, dir: dir, jobs: o.jobs, progress: progress, build: build, sweep: sweep, test: runTest,
		skipFailingSeeds: o.skipFailingSeeds, checkpoint: checkpoint(o.checkpoint), commit: commitOf(ctx, o.root),
	}
	if o.real {
		c.build, c.sweep = buildReal, checkReal
	}

	start := time.Now()
	results, err := c.run(ctx, chosen)
	if err != nil {
		return err
	}

	printTable(out, results, time.Since(start))
	if o.json != "" {
		if err := writeJSON(o.json, newReport(commitOf(ctx, o.root), args, results)); err != nil {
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
	for _, name := range strings.Split(only, ",") {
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
