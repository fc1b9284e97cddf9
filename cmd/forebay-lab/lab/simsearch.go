package lab

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/metastability"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/shrink"
)

// searchFlags holds the flags of sim search.
type searchFlags struct {
	metastability.Options
	overrides     overrides
	scenario, out string
	shrinkRuns    int
	asJSON, quiet bool
}

func simSearchCommand() *cobra.Command {
	var s searchFlags
	cmd := &cobra.Command{
		Use:   "search",
		Short: "Search for overload that outlasts its cause",
		Long: `Find out at which loads a cluster recovers from a short fault. In a metastable failure, retries and
reconnections keep a cluster overloaded after the fault that triggered them has ended.

The command measures the capacity of the scenario's cluster. It then runs every trigger at every
load, and checks that goodput returns to 80% of the offered load. It draws the outcomes in
recovery.png. If a run does not recover, the command minimizes it, saves it for 'sim replay', and
fails.`,
		Example: `  forebay-lab sim search
  forebay-lab sim search --loads 50,70 --triggers kill-masters:3s,kill-all:10s --seeds 3
  forebay-lab sim search --set clients=3000 --within 1m`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := s.run(cmd); err != nil {
				return fmt.Errorf("sim search: %w", err)
			}
			return nil
		},
	}

	f := cmd.Flags()
	f.StringVar(&s.scenario, "scenario", "metastability",
		"scenario `file`, or the name of a built-in scenario; its rate, duration and faults are replaced")
	setFlag(cmd, &s.overrides.set)
	f.IntSliceVar(&s.Loads, "loads", metastability.DefaultLoads, "offered loads, in `percent` of the capacity")
	f.StringSliceVar(&s.Triggers, "triggers", slices.Concat(metastability.DefaultTriggers, metastability.LongOutages),
		"faults to try, as `KIND:DURATION`")
	f.Lookup("triggers").DefValue = "outages, failovers, stalls and mass restarts"
	f.DurationVar(&s.Within, "within", metastability.DefaultWithin, "time that the cluster has to recover")
	f.IntVar(&s.Seeds, "seeds", 1, "number of seeds for each trigger and load")
	f.Uint64Var(&s.Skip, "skip", 0, "number of seeds to skip, to try new ones")
	f.IntVar(&s.Jobs, "jobs", runtime.GOMAXPROCS(0), "number of concurrent runs")
	f.Lookup("jobs").DefValue = "one per core"
	f.IntVar(&s.shrinkRuns, "shrink-runs", 40, "runs to spend on minimizing a failure")
	f.StringVar(&s.out, "out", filepath.Join("sim-results", "search"), "output `directory`")
	f.BoolVar(&s.quiet, "quiet", false, "do not print progress")
	f.BoolVar(&s.asJSON, "json", false, "print all outcomes as JSON")
	return cmd
}

func (s *searchFlags) run(cmd *cobra.Command) error {
	base, err := spec.Load(s.scenario)
	if err != nil {
		return err
	}

	s.Base, _, err = s.overrides.withSettings(base)
	if err != nil {
		return err
	}

	if s.shrinkRuns < 1 {
		return fmt.Errorf("--shrink-runs is %d: want at least 1", s.shrinkRuns)
	}

	s.Progress = cmd.ErrOrStderr()
	if s.quiet {
		s.Progress = io.Discard
	}
	if os.Getenv("GOGC") == "" {
		defer debug.SetGCPercent(debug.SetGCPercent(sweepGCPercent))
	}

	result, err := newSimResult(s.out, "sim search", s.Base)
	if err != nil {
		return err
	}

	m, err := metastability.Search(cmd.Context(), s.Options)
	if err != nil {
		return err
	}
	if err := s.report(cmd.OutOrStdout(), result, m); err != nil {
		return err
	}

	failures := m.Failures()
	if len(failures) == 0 {
		return nil
	}

	first := failures[0]
	small, err := shrink.Shrink(cmd.Context(), first.Scenario, first.Seed,
		shrink.Options{Runs: s.shrinkRuns, Seeds: 1, Progress: s.Progress})
	if err != nil {
		return err
	}

	file := filepath.Join(s.out, "failure.yaml")
	if err := writeShrunk(cmd.Context(), s.Progress, small, file); err != nil {
		return err
	}
	return fmt.Errorf("%d of %d runs did not recover; inspect the smallest with 'sim replay %s'",
		len(failures), len(m.Runs), file)
}

// report writes the map to the output directory, and prints the outcome.
func (s *searchFlags) report(out io.Writer, result *harness.Result, m *metastability.Map) error {
	m.Record(result, "recovery")
	figure := m.Figure("recovery", "Time until goodput returns after a fault (simulated)")
	if err := result.Write(s.out, []plot.Figure{figure}, nil); err != nil {
		return err
	}

	if s.asJSON {
		return writeJSON(out, m)
	}
	_, err := fmt.Fprintf(out, "capacity %s operations per second\n%d of %d runs recovered within %v; see %s\n",
		plot.Number(m.Capacity), len(m.Runs)-len(m.Failures()), len(m.Runs), s.Within,
		filepath.Join(s.out, "recovery.png"))
	return err
}
