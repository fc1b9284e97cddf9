package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/sim/replay"
	"github.com/forebay/forebay/sim/saved"
	"github.com/forebay/forebay/sim/scenario/spec"
	"github.com/forebay/forebay/sim/shrink"
)

// shrinkTarget identifies the run to minimize.
type shrinkTarget struct {
	name    string // scenario name or file
	seed    uint64
	seedSet bool   // whether --seed was given, since 0 is a valid seed
	out     string // output file
}

// load returns the scenario to minimize and sets the default output file. Given only a seed, it
// returns the random scenario that 'sim sweep --faults all' generates for that seed.
func (s *shrinkTarget) load(args []string) (*spec.Scenario, error) {
	switch {
	case len(args) == 1 && (s.seedSet || s.name != ""):
		return nil,
			errors.New("a saved run includes its seed and scenario: use --seed and --scenario only without a file")
	case len(args) == 1:
		run, err := saved.Load(args[0])
		if err != nil {
			return nil, err
		}
		s.seed = run.Seed
		s.defaultOut(strings.TrimSuffix(strings.TrimSuffix(args[0], ".yaml"), ".json"))
		return replay.Scenario(run)
	case !s.seedSet:
		return nil, errors.New(
			"no run specified: pass a file from 'sim sweep --save', a sweep's --seed, or --scenario and --seed")
	case s.name == "":
		s.defaultOut(fmt.Sprintf("seed-%d", s.seed))
		return spec.Swarm(s.seed, nil), nil
	}

	sc, err := spec.Load(s.name)
	if err == nil {
		s.defaultOut(fmt.Sprintf("%s-%d", sc.Name, s.seed))
	}
	return sc, err
}

// defaultOut derives the output file from base unless --out was given.
func (s *shrinkTarget) defaultOut(base string) {
	if s.out == "" {
		s.out = base + ".small.yaml"
	}
}

// simShrinkCommand returns the sim shrink command. If interrupted, it writes the smallest failing
// run found so far.
func simShrinkCommand() *cobra.Command {
	var target shrinkTarget
	var o shrink.Options
	var quiet bool
	cmd := &cobra.Command{
		Use:   "shrink [FILE]",
		Short: "Minimize a failing run",
		Long: `Reduce a failing simulation to the smallest one that still fails, so that the bug is easier to
understand. FILE is a failing run saved by 'sim sweep'. Alternatively, give --seed.

The command repeatedly simplifies the scenario. It tries fewer faults, kinds of operations,
clients, workers and files, and a shorter duration. It runs each candidate with several seeds, and
keeps the candidate if the same failure occurs. It writes the result to a file that
'sim run --scenario', 'sim replay' and 'sim shrink' accept.

The search is deterministic and bounded by --runs. If interrupted, the command writes the
smallest failing run found so far.`,
		Example: `  forebay-lab sim shrink sim-failures/seed-17.yaml
  forebay-lab sim shrink --seed 17 --runs 1000 --out small.yaml
  forebay-lab sim shrink --scenario my.yaml --seed 3`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			target.seedSet = cmd.Flags().Changed("seed")
			s, err := target.load(args)
			if err == nil && (o.Runs < 1 || o.Seeds < 1) {
				err = fmt.Errorf("--runs %d and --seeds %d: want at least 1", o.Runs, o.Seeds)
			}
			if err != nil {
				return fmt.Errorf("sim shrink: %w", err)
			}
			if !quiet {
				o.Progress = cmd.ErrOrStderr()
			}

			r, err := shrink.Shrink(cmd.Context(), s, target.seed, o)
			if r != nil {
				err = firstError(err, writeShrunk(cmd.Context(), cmd.OutOrStdout(), r, target.out))
			}
			if err != nil {
				return fmt.Errorf("sim shrink: %w", err)
			}
			return nil
		},
	}

	f := cmd.Flags()
	f.Uint64Var(&target.seed, "seed", 0,
		"seed of the failing run; without --scenario, use the scenario that 'sim sweep' generates from it")
	f.StringVar(&target.name, "scenario", "",
		"scenario `file`, or the name of a built-in scenario (see 'sim scenarios')")
	f.StringVar(&target.out, "out", "", "output `file` (default: the run's name with .small.yaml)")
	f.IntVar(&o.Runs, "runs", shrink.DefaultRuns, "try at most this many runs")
	f.IntVar(&o.Seeds, "seeds", shrink.DefaultSeeds, "number of seeds with which to try each smaller scenario")
	f.BoolVar(&quiet, "quiet", false, "do not print progress")
	return cmd
}

// writeShrunk saves the minimized run and prints a summary. The file includes a hash of the run's
// events, with which sim replay verifies that it reproduced the run.
func writeShrunk(ctx context.Context, out io.Writer, r *shrink.Result, file string) error {
	run, err := replay.Save(ctx, r.Last)
	if err != nil {
		return err
	}

	if r.Last.Report != nil {
		// r.Last is a complete run even if the search was interrupted, so its hash is valid.
		run.History = r.Last.Report.History
	}

	run.Note = r.Summary()
	if err := run.Save(file); err != nil {
		return err
	}

	_, err = fmt.Fprintf(out,
		"%s\nseed %d fails with %s: %s\nwritten to %s; inspect it with 'sim replay %s'\n",
		r.Summary(), r.Last.Seed, r.Last.Failure.Kind, r.Last.Failure.Message, file, file)
	return err
}
