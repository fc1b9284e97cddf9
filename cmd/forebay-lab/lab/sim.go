package lab

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/study"
	"github.com/forebay/forebay/sim/model"
	"github.com/forebay/forebay/sim/replay"
	"github.com/forebay/forebay/sim/scenario"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/workloads/keys"
)

// simCommand returns the sim command group.
func simCommand() *cobra.Command {
	sim := &cobra.Command{
		Use:   "sim",
		Short: "Run production code in the deterministic simulator",
		Long: `Find bugs, and predict how large clusters behave, without needing the machines. The simulator runs
Forebay's production code in one process, with simulated clocks, networks and disks.

A scenario is a YAML file that describes a cluster, its workload and its faults. A seed determines
all random choices, so the same scenario and seed always produce the same run.`,
		Args: cobra.NoArgs, // makes an unknown subcommand an error
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}

	sim.AddCommand(simRunCommand(), simSweepCommand(), simReplayCommand(), simShrinkCommand(), simScenariosCommand(),
		simSearchCommand(), simExperimentCommand(), simMergeCommand())
	return sim
}

// overrides holds the flags that override settings of the scenario file. A zero value means that
// the flag was not set. Invalid values are rejected when the scenario is validated.
//
// A run cannot be reproduced without its overrides, so messages that print a command to reproduce a
// run must include them.
type overrides struct {
	workers, clients, blocks int
	duration                 time.Duration
	rate                     float64
	faults, model            string
	set                      []string
}

// apply applies the numeric overrides to s and returns them as command-line flags.
func (o overrides) apply(s *spec.Scenario) (flagText string) {
	return override(&s.Workers, "workers", o.workers) + override(&s.Clients, "clients", o.clients) +
		override(&s.Blocks, "blocks", o.blocks) + override(&s.Duration, "duration", o.duration) +
		override(&s.Rate, "rate", o.rate)
}

// load applies --faults and --model to s, and returns them as command-line flags. It fails if a
// fault kind is unknown or the model cannot be read.
func (o overrides) load(s *spec.Scenario, seed uint64) (flagText string, err error) {
	if o.faults != "" {
		kinds, err := spec.ParseFaults(o.faults)
		if err != nil {
			return "", err
		}
		s.SetFaults(seed, kinds)
		flagText = " --faults " + o.faults
	}

	if o.model == "" {
		return flagText, nil
	}

	m, err := model.Load(o.model)
	if err != nil {
		return "", err
	}

	text, err := m.Encode()
	s.Model = string(text)
	return flagText + " --model " + o.model, err
}

// withSettings returns s with --set applied, and those flags as text.
func (o overrides) withSettings(s *spec.Scenario) (_ *spec.Scenario, flagText string, err error) {
	settings, err := spec.ParseSettings(o.set)
	if err != nil || len(settings) == 0 {
		return s, "", err
	}
	for _, arg := range o.set {
		flagText += fmt.Sprintf(" --set %q", arg)
	}
	s, err = s.With(settings...)
	return s, flagText, err
}

// override sets *key to value unless value is zero, and returns the corresponding flag text.
func override[T comparable](key *T, flag string, value T) (flagText string) {
	var zero T
	if value == zero {
		return ""
	}
	*key = value
	return fmt.Sprintf(" --%s %v", flag, value)
}

// simRunCommand returns the sim run command. It prints the report even if the run fails. A
// violation is returned as an error that includes the command to reproduce it.
func simRunCommand() *cobra.Command {
	var name, profile, out string
	var o scenario.Options
	var over overrides
	var record recordFlags
	var traceScheduler, asJSON, quiet bool
	cmd := &cobra.Command{
		Use:   "run",
		Short: "Run one scenario",
		Long: `See how a cluster behaves under a given workload and faults, without needing the machines. The
command runs Forebay's production code on simulated machines, and verifies the result of every
read. A scenario is a YAML file that describes the cluster, the workload and the faults.

The same scenario and seed always produce the same run. The report ends with the "history", a hash
of everything that happened, which shows whether two runs were identical.

With --out, the command plots throughput, latency, cache hits, master load and traffic over time.

To record the run, use --timeline for a text log, --trace for a file that Perfetto and
'sim replay' can open, or --trace-scheduler for every scheduling step. Recording does not
change the run.`,
		Example: `  forebay-lab sim run --scenario mixed --seed 7
  forebay-lab sim run --scenario hot-file --out sim-results/hot-file
  forebay-lab sim run --scenario cache-pressure --set worker.eviction=lru --set store.latency=100ms
  forebay-lab sim run --scenario my.yaml --workers 300 --clients 3000 --json
  forebay-lab sim run --scenario leader-death --seed 3 --timeline - --from 19s --to 25s --node c3
  forebay-lab sim run --scenario mixed --seed 7 --quiet --trace mixed-7.json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := spec.Load(name)
			if err != nil {
				return err
			}

			flagText, err := over.load(s, o.Seed)
			if err != nil {
				return err
			}

			flagText += over.apply(s)
			s, setText, err := over.withSettings(s)
			flagText += setText
			if err != nil {
				return fmt.Errorf("sim run: %w", err)
			}

			o.Record, err = record.recorder(asJSON)
			if err != nil {
				return fmt.Errorf("sim run: %w", err)
			}

			for _, note := range s.Notes() {
				fmt.Fprintln(cmd.ErrOrStderr(), note)
			}

			if !quiet {
				o.Progress = cmd.ErrOrStderr()
			}
			if traceScheduler {
				o.Trace = cmd.ErrOrStderr()
			}

			var result *harness.Result
			if out != "" {
				result, err = newSimResult(out, "sim run", s)
				if err != nil {
					return fmt.Errorf("sim run: %w", err)
				}
			}

			tuneRuntime(s)
			stop, err := startProfile(profile)
			if err != nil {
				return fmt.Errorf("sim run: %w", err)
			}

			report, err := scenario.Run(cmd.Context(), s, o)
			// Stop profiling before writing the trace and the report.
			err = firstError(err, stop())
			if report != nil {
				err = firstError(err,
					record.writeOutcome(cmd, o.Record, scenario.Outcome{
						Seed: o.Seed, Scenario: s, Report: report, Failure: scenario.FailureOf(report, err),
					}))
				if asJSON {
					err = firstError(err, writeJSON(cmd.OutOrStdout(), report))
				} else {
					err = firstError(err, report.Print(cmd.OutOrStdout()))
				}
			}

			if err == nil && report.ViolationCount > 0 {
				err = fmt.Errorf("sim: %d violations; reproduce with: sim run --scenario %s --seed %d%s",
					report.ViolationCount, name, o.Seed, flagText)
			}
			if err == nil && result != nil {
				result.Note("seed %d, history %s", o.Seed, report.History)
				err = study.WriteRun(out, result, report)
			}
			return err
		},
	}

	f := cmd.Flags()
	f.StringVar(&name, "scenario", "mixed", "scenario `file`, or the name of a built-in scenario (see 'sim scenarios')")
	f.Uint64Var(&o.Seed, "seed", 1, "random seed")
	setFlag(cmd, &over.set)
	f.IntVar(&over.workers, "workers", 0, "override the number of workers")
	f.IntVar(&over.clients, "clients", 0, "override the number of clients")
	f.IntVar(&over.blocks, "blocks", 0,
		"override the number of synthetic blocks in the workers' caches")
	f.DurationVar(&over.duration, "duration", 0, "override the simulated duration")
	f.Float64Var(&over.rate, "rate", 0, "override the operations per second per client")
	f.StringVar(&over.faults, "faults", "",
		"override the faults: all, none, or comma-separated `kinds`; the seed determines their times")
	f.StringVar(&over.model, "model", "",
		"take the CPU, disk and network costs from this `file`, written by 'calibrate'")
	f.StringVar(&out, "out", "", "write the raw data and plots of a run without violations to `directory`")
	f.StringVar(&profile, "cpuprofile", "", "write a CPU profile to `file`")
	f.BoolVar(&traceScheduler, "trace-scheduler", false, "log every scheduling step to standard error")
	f.BoolVar(&quiet, "quiet", false, "do not print progress")
	f.BoolVar(&asJSON, "json", false, "print the report as JSON")
	record.add(cmd, "")
	return cmd
}

// firstError returns a if it is not nil, and otherwise b. It keeps an output error from hiding the
// reason why a run failed.
func firstError(a, b error) error {
	if a != nil {
		return a
	}
	return b
}

// simScenariosCommand returns the sim scenarios command. It loads each built-in scenario, so it
// fails if one is invalid.
func simScenariosCommand() *cobra.Command {
	var asJSON bool
	cmd := &cobra.Command{
		Use:   "scenarios",
		Short: "List the built-in scenarios",
		Long: `Show which simulations are built in. A scenario describes a simulated cluster, its workload and its
faults. To run one, pass its name to 'sim run --scenario'.`,
		Example: "  forebay-lab sim scenarios",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []map[string]any
			for _, name := range spec.Names() {
				s, err := spec.Load(name)
				if err != nil {
					return err
				}
				all = append(all,
					map[string]any{
						"name": name, "description": s.Description, "workers": s.Workers,
						"clients": s.Clients, "files": s.Files,
					})
			}

			if asJSON {
				return writeJSON(cmd.OutOrStdout(), all)
			}

			for _, s := range all {
				fmt.Fprintf(cmd.OutOrStdout(), "%-21s %s\n", s["name"], s["description"])
			}
			return nil
		},
	}

	cmd.Flags().BoolVar(&asJSON, "json", false, "print the scenarios and their sizes as JSON")
	return cmd
}

// sweepGCPercent is the GOGC of a sweep.
const sweepGCPercent = 400

// simSweepCommand returns the sim sweep command. It prints statistics for the completed seeds even
// if the sweep fails or is interrupted. It then returns the first of these errors: the sweep could
// not continue, a seed failed, or no seed reached some probe (a marker for a rare state in the
// code).
func simSweepCommand() *cobra.Command {
	var opts scenario.SweepOptions
	var faults string
	var save, profile string
	var asJSON, allowUnreached bool
	cmd := &cobra.Command{
		Use:   "sweep",
		Short: "Search for bugs by simulating many small clusters with random faults",
		Long: `Search for bugs by running many short, randomized simulations. Each seed determines a small
cluster, a mix of operations, and the faults to inject. The command fails if any run breaks one of
Forebay's guarantees, for example by returning stale data or losing an acknowledged write.

It also fails if the runs together never exercise some operation, fault or probe, because that
case then remains untested. A probe is a marker for a rare state in the production code.

Each failing seed is saved to a file for 'sim replay' and 'sim shrink'.`,
		Example: `  forebay-lab sim sweep --seeds 2000 --faults all
  forebay-lab sim sweep --faults kill-leader,cut-zone`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			out := cmd.OutOrStdout()
			kinds, err := spec.ParseFaults(faults)
			if err != nil {
				return err
			}

			opts.Kinds = kinds
			var saveErr error

			// Keep sweeping if a failing seed cannot be saved; the other results are still useful.
			onOutcome := func(o scenario.Outcome) {
				if o.Failure != (scenario.Failure{}) {
					fmt.Fprintf(cmd.ErrOrStderr(), "sim: seed %d: %s\n", o.Seed, o.Failure.Message)
					saveErr = firstError(saveErr, saveFailure(cmd.Context(), save, o))
				} else if n := o.Seed - opts.First + 1; n%50 == 0 {
					fmt.Fprintf(cmd.ErrOrStderr(), "sim: %d of %d seeds\n", n, opts.Count)
				}
			}

			stop, err := startProfile(profile)
			if err != nil {
				return fmt.Errorf("sim sweep: %w", err)
			}

			if os.Getenv("GOGC") == "" { // Sweeps allocate heavily but have small heaps.
				defer debug.SetGCPercent(debug.SetGCPercent(sweepGCPercent))
			}

			w, err := scenario.RunSweep(cmd.Context(), opts, onOutcome)
			err = firstError(err, stop())
			if asJSON {
				err = firstError(err, writeJSON(out, w))
			} else {
				for _, name := range slices.Sorted(maps.Keys(w.Coverage)) {
					fmt.Fprintf(out, "coverage %-70s %d seeds\n", name, w.Coverage[name])
				}
				fmt.Fprintf(out, "seeds %d, operations %d, faults %d, history %s\nsimulated %.0f s in %.1f s: %.1f "+
					"times real time\nfailed seeds %d\n", w.Seeds,
					w.Operations, w.Faults, w.History, w.Simulated.Seconds(), w.Wall.Seconds(),
					w.Simulated.Seconds()/max(w.Wall.Seconds(), 1e-9), len(w.Failed))
			}

			switch err = firstError(err, saveErr); {
			case err != nil:
				return err
			case len(w.Failed) > 0 && save != "":
				file := failureFile(save, w.Failed[0])
				return fmt.Errorf("sim: %d seeds failed, first seed %d; inspect it with 'sim replay %s' or minimize "+
					"it with 'sim shrink %s'", len(w.Failed), w.Failed[0], file, file)
			case len(w.Failed) > 0:
				return fmt.Errorf("sim: %d seeds failed, first seed %d; reproduce with: sim sweep --first-seed %d "+
					"--seeds 1 --faults %s --metadata-cache=%v --profile=%s",
					len(w.Failed), w.Failed[0], w.Failed[0], faults, opts.MetadataCache, opts.Profile)
			case len(w.Missed(opts)) > 0 && !allowUnreached && opts.Profile == "":
				return fmt.Errorf("sim: no seed reached %v: run more seeds", w.Missed(opts))
			}
			return nil
		},
	}

	f := cmd.Flags()
	f.IntVar(&opts.Count, "seeds", spec.SweepSeeds, "number of seeds")
	f.Uint64Var(&opts.First, "first-seed", 1, "first seed")
	f.IntVar(&opts.Jobs, "jobs", runtime.GOMAXPROCS(0), "number of seeds to run concurrently")
	f.Lookup("jobs").DefValue = "one per core"
	f.StringVar(&faults, "faults", "all", "faults to inject: all, none, or comma-separated `kinds`")
	f.StringVar(&opts.Profile, "profile", "",
		"focus all seeds on one `area`: "+strings.Join(spec.ProfileNames(), ", "))
	f.StringVar(&profile, "cpuprofile", "", "write a CPU profile to `file`")
	f.BoolVar(&allowUnreached, "allow-unreached", false,
		"do not fail if an operation, fault or probe is never reached (for short sweeps)")
	f.BoolVar(&opts.MetadataCache, "metadata-cache", false, "enable the clients' metadata cache, as FUSE mounts do")
	f.StringVar(&save, "save", "sim-failures", "`directory` for failing seeds; empty disables saving")
	f.BoolVar(&asJSON, "json", false, "print the result as JSON")
	return cmd
}

// failureFile returns the path at which a failing seed is saved. A later failure of the same seed
// overwrites it.
func failureFile(dir string, seed uint64) string {
	return filepath.Join(dir, fmt.Sprintf("seed-%d.yaml", seed))
}

// saveFailure saves a failing run in dir, or does nothing if dir is empty. It is called as soon as
// the seed fails, because a long sweep may be interrupted.
func saveFailure(ctx context.Context, dir string, o scenario.Outcome) error {
	if dir == "" {
		return nil
	}

	run, err := replay.Save(ctx, o)
	if err == nil {
		err = run.Save(failureFile(dir, o.Seed))
	}
	if err != nil {
		return fmt.Errorf("save seed %d: %w", o.Seed, err)
	}
	return nil
}

// newSimResult returns an empty result of a command that runs s, after checking that it can be
// written to dir.
func newSimResult(dir, command string, s *spec.Scenario) (*harness.Result, error) {
	values, err := keys.Of(s)
	if err != nil {
		return nil, err
	}
	return harness.New(command, values, nil), harness.CheckDir(dir, command)
}
