package lab

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/sim/replay"
	"github.com/forebay/forebay/sim/saved"
	"github.com/forebay/forebay/sim/scenario"
)

// simReplayCommand returns the sim replay command. It succeeds if the replay is identical to the
// saved run, even if that run found violations. The timeline goes to standard output by default.
func simReplayCommand() *cobra.Command {
	var record recordFlags
	var o scenario.Options
	var anyVersion, quiet bool
	cmd := &cobra.Command{
		Use:   "replay FILE",
		Short: "Replay a saved run and print its timeline",
		Long: `See step by step what happened in a simulated run, usually one that failed. The command repeats
the run and prints a timeline of its events. FILE is written by 'sim run --trace', 'sim sweep' or
'sim shrink'.

The command fails if the repeated run differs from the saved one, or if another version of
forebay-lab wrote the file. After a code change, use --any-version to run the same seed and
scenario anyway.`,
		Example: `  forebay-lab sim replay sim-failures/seed-17.yaml --from 20s --node c3
  forebay-lab sim replay mixed-7.json --timeline all.txt --trace again.json`,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			run, err := saved.Load(args[0])
			if err != nil {
				return fmt.Errorf("sim replay: %w", err)
			}

			o.Record, err = record.recorder(false)
			if err != nil {
				return fmt.Errorf("sim replay: %w", err)
			}

			if !quiet {
				o.Progress = cmd.ErrOrStderr()
			}

			out, err := replay.Run(cmd.Context(), run, o, anyVersion)
			if out.Report != nil {
				err = firstError(err, record.writeOutcome(cmd, o.Record, out))
				printFailure(cmd, out)
			}
			if err != nil {
				return fmt.Errorf("sim replay %s: %w", args[0], err)
			}

			same := "matches the saved run"
			if anyVersion {
				same = "not compared; the saved history is " + run.History
			}

			_, err = fmt.Fprintf(cmd.OutOrStdout(), "history %s: %s\n", out.Report.History, same)
			return err
		},
	}

	record.add(cmd, "-")
	cmd.Flags().BoolVar(&anyVersion, "any-version", false,
		"replay a file saved by another version, and allow the run to differ from the saved one")
	cmd.Flags().BoolVar(&quiet, "quiet", false, "do not print progress")
	return cmd
}

// printFailure prints the run's violations, or the error that stopped it.
func printFailure(cmd *cobra.Command, o scenario.Outcome) {
	w := cmd.OutOrStdout()
	for _, v := range o.Report.Violations {
		fmt.Fprintf(w, "VIOLATION %s\n", v)
	}
	switch {
	case o.Failure == scenario.Failure{}:
		fmt.Fprintln(w, "the run passed: no violations")
	case len(o.Report.Violations) == 0:
		fmt.Fprintf(w, "FAILED with a %s: %s\n", o.Failure.Kind, o.Failure.Message)
	}
}
