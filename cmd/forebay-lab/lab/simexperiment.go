package lab

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/study"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/workloads/keys"
)

func setFlag(cmd *cobra.Command, to *[]string) {
	cmd.Flags().StringArrayVar(to, "set", nil,
		"set a key of the scenario or of Forebay's configuration, as `KEY=VALUE`; repeatable, and applied last")
}

// studyFlags holds the flags that sim experiment and sim merge share.
type studyFlags struct {
	out    string
	set    []string
	asJSON bool
}

func (f *studyFlags) add(cmd *cobra.Command) {
	setFlag(cmd, &f.set)
	cmd.Flags().StringVar(&f.out, "out", "", "output `directory` (default: sim-results/NAME, for NAME.yaml)")
	cmd.Flags().BoolVar(&f.asJSON, "json", false, "print the result as JSON")
}

// load reads an experiment file, and fills in the default output directory.
func (f *studyFlags) load(path string) (*study.Study, error) {
	settings, err := spec.ParseSettings(f.set)
	if err != nil {
		return nil, err
	}
	s, err := study.Load(path, settings...)
	if err == nil {
		f.out = cmp.Or(f.out, filepath.Join("sim-results", s.Name))
	}
	return s, err
}

// print prints a line of text, or with --json the given value.
func (f *studyFlags) print(cmd *cobra.Command, value map[string]any, format string, args ...any) error {
	if f.asJSON {
		return writeJSON(cmd.OutOrStdout(), value)
	}
	_, err := fmt.Fprintf(cmd.OutOrStdout(), format+"\n", args...)
	return err
}

// merge writes the output of an experiment whose runs are in dirs.
func (f *studyFlags) merge(cmd *cobra.Command, s *study.Study, dirs ...string) error {
	outcomes, err := s.Collect(dirs...)
	if err != nil {
		return err
	}
	files, err := s.Write(f.out, outcomes)
	if err != nil {
		return fmt.Errorf("%w\nthe runs are saved, so repeating the command after a correction takes no time", err)
	}
	return f.print(cmd, map[string]any{"runs": len(outcomes), "dir": f.out, "files": files},
		"%s has the results of %d runs: %s", f.out, len(outcomes), strings.Join(files, ", "))
}

func simExperimentCommand() *cobra.Command {
	var flags studyFlags
	var o study.Options
	var shard string
	var dryRun bool
	cmd := &cobra.Command{
		Use: "experiment FILE", Short: "Vary parameters over several seeds, and plot the results",
		Long: `Find out how a parameter affects a simulated cluster. FILE names a scenario, the keys to vary and a
number of seeds:

  scenario: cache-pressure
  seeds: 6
  axes:
    workerCache: [2MiB, 4MiB, 8MiB]
    worker.eviction: [lru, s3-fifo]

The command checks every combination, and then runs them in parallel within a memory budget. It
writes results.csv, and plots with confidence intervals. Finished runs are saved, so repeat the
command to resume after an interruption, or after adding values or seeds.

To use several machines, run one --shard on each, and then 'sim merge'.`,
		Example: `  forebay-lab sim experiment policies.yaml
  forebay-lab sim experiment policies.yaml --set store.latency=100ms --out /tmp/slow-store
  forebay-lab sim experiment policies.yaml --shard 0/3 --memory 8GiB`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := flags.load(args[0])
			if err == nil && cmd.Flags().Changed("shard") {
				o.Shard, err = study.ParseShard(shard)
			}

			if err != nil {
				return err
			} else if o.Jobs < 0 {
				return fmt.Errorf("--jobs is %d: want at least 1", o.Jobs)
			}

			o.Dir = flags.out
			o.Progress = cmd.ErrOrStderr()
			if dryRun {
				return flags.printPlan(cmd, s, o)
			}

			if err := s.Execute(cmd.Context(), o); err != nil {
				return err
			} else if runs := len(s.Runs(o.Shard)); o.Shard.Count > 0 {
				return flags.print(cmd, map[string]any{"runs": runs, "dir": o.Dir},
					"%s has the %d runs of shard %s; use 'sim merge' when all shards are done", o.Dir, runs, shard)
			}
			return flags.merge(cmd, s, o.Dir)
		},
	}

	flags.add(cmd)
	f := cmd.Flags()
	f.StringVar(&shard, "shard", "", "perform only part `I/N` of the runs, with I from 0 to N-1")
	f.IntVar(&o.Jobs, "jobs", 0, "maximum number of concurrent runs (default: one per core)")
	f.Var((*keys.Size)(&o.MemoryBytes), "memory", "memory for all concurrent runs together")
	f.Lookup("memory").DefValue = "90% of what is available"
	f.BoolVar(&dryRun, "dry-run", false, "check the file, and print the number of runs and their memory")
	return cmd
}

// printPlan implements --dry-run.
func (f *studyFlags) printPlan(cmd *cobra.Command, s *study.Study, o study.Options) error {
	pending, err := s.Pending(o)
	if err != nil {
		return err
	}

	runs := s.Runs(o.Shard)
	largest := int64(0)
	for _, r := range runs {
		largest = max(largest, r.MemoryBytes)
	}

	return f.print(cmd, map[string]any{"runs": len(runs), "pending": len(pending), "largestMemoryBytes": largest},
		"%d runs, of which %d remain; the largest needs about %s", len(runs), len(pending), study.Gigabytes(largest))
}

func simMergeCommand() *cobra.Command {
	var flags studyFlags
	cmd := &cobra.Command{
		Use: "merge FILE [DIR...]", Short: "Combine the shards of an experiment",
		Long: `Write the CSV file and the plots of an experiment that ran in shards. Each DIR is the output
directory of one or more shards, and the default is --out. Give the same FILE and --set flags as
the shards had. The CSV file is identical to that of an experiment that ran as a whole.

The command fails if a run is missing, or if the shards used different binaries.`,
		Example: "  forebay-lab sim merge policies.yaml shard-0 shard-1 shard-2 --out policies",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := flags.load(args[0])
			if err != nil {
				return err
			} else if len(args) == 1 {
				return flags.merge(cmd, s, flags.out)
			}
			return flags.merge(cmd, s, args[1:]...)
		},
	}

	flags.add(cmd)
	return cmd
}
