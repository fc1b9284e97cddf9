package lab

import (
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/simreport"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/workloads/keys"
)

// simResultsCommand returns the sim results command. A scenario with
// violations gets no results, but the remaining scenarios still run.
func simResultsCommand() *cobra.Command {
	var out string
	var names []string
	var blocks int
	var seed uint64
	cmd := &cobra.Command{
		Use:   "results",
		Short: "Run scenarios and write their reports, raw data and plots",
		Long: `Produce reports and plots that show how a simulated cluster performs over time. A scenario
describes a cluster, its workload and its faults; 'sim scenarios' lists the built-in ones.

The command runs each scenario and writes a directory sim-NAME for it. The directory holds a JSON
report, raw data as CSV, and plots of throughput, latency, cache hits, master load and network
traffic. With --blocks, the directory is named sim-NAME-BLOCKS.`,
		Example: `  forebay-lab sim results --scenario hot-file --out /tmp/plots
  forebay-lab sim results --scenario registration-storm --blocks 1000000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if len(names) == 0 {
				names = spec.Names()
			}

			var err error
			for _, name := range names {
				err = firstError(err, simResult(cmd, out, name, blocks, seed))
				if cmd.Context().Err() != nil {
					break
				}
			}
			return err
		},
	}

	f := cmd.Flags()
	f.StringVar(&out, "out", "sim-results", "parent `directory` of the results")
	f.StringSliceVar(&names, "scenario", nil,
		"`names` or files of the scenarios to run (default: all built-in scenarios)")
	f.IntVar(&blocks, "blocks", 0,
		"override the number of synthetic blocks in the workers' caches")
	f.Uint64Var(&seed, "seed", 1, "random seed")
	return cmd
}

// simResult runs one scenario and, if it passes, writes its results over any earlier ones.
func simResult(cmd *cobra.Command, out, name string, blocks int, seed uint64) error {
	s, err := spec.Load(name)
	if err != nil {
		return err
	}

	dir := "sim-" + s.Name
	if blocks != 0 {
		s.Blocks = blocks
		dir += fmt.Sprintf("-%d", blocks)
	}

	values, err := keys.Of(s)
	if err != nil {
		return err
	}

	result := harness.New(dir, values, nil)
	result.Note("seed %d; all times except wallNs are simulated", seed)
	dir = filepath.Join(out, dir)
	if err := harness.CheckDir(dir, result.Manifest.Experiment); err != nil {
		return err
	}

	tuneRuntime(s)
	report, err := scenario.Run(cmd.Context(), s, scenario.Options{Seed: seed, Progress: cmd.ErrOrStderr()})
	if err != nil {
		return fmt.Errorf("results of %s: %w", name, err)
	}
	if report.ViolationCount > 0 {
		return fmt.Errorf("results of %s: not written because of %d violations; first: %s",
			name, report.ViolationCount, report.Violations[0])
	}
	if err := simreport.Write(dir, report, result); err != nil {
		return fmt.Errorf("results of %s: %w", name, err)
	}

	fmt.Fprintf(cmd.OutOrStdout(), "%s: %v simulated in %v, history %s\n",
		dir, report.Simulated, report.Wall.Round(time.Millisecond), report.History)
	return nil
}
