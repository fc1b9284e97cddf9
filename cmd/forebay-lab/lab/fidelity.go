package lab

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/fidelity"
)

// fidelityCommand returns the fidelity command. An inaccurate model is reported but is not an
// error; scripts that need a bound can read the JSON report.
func fidelityCommand() *cobra.Command {
	cfg := fidelity.Config{Seed: 1}
	var from string
	asJSON := false
	cmd := &cobra.Command{
		Use:   "fidelity",
		Short: "Compare the simulator's predictions with real processes",
		Long: `Measure how accurately the simulator predicts the performance of real processes. The command runs
the same workloads on real processes and in the simulator. It prints the throughput and the median
and 99th percentile latency of both, with the simulator's relative error. It also compares the time
of a failover, and hit ratios and cold epochs against a remote store. --seed draws the workloads.

The simulator needs a cost model, which holds the cost of each operation on this machine (see
'calibrate'). Without --model, the command measures one itself, using different workloads. That
is more accurate than an older model, because machine speed varies over time.

To save the data and a plot, use 'bench run fidelity' instead.`,
		Example: `  forebay-lab fidelity --seed 42
  forebay-lab fidelity --model model.json --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkFidelity("fidelity", cfg); err != nil {
				return err
			}

			m, err := loadModel(from)
			if err != nil {
				return err
			}

			cfg.Progress = cmd.ErrOrStderr()
			report, err := fidelity.CalibrateAndRun(cmd.Context(), cfg, m)
			if err != nil {
				return err
			}

			if asJSON {
				err = writeJSON(cmd.OutOrStdout(), report)
			} else {
				_, err = io.WriteString(cmd.OutOrStdout(), report.Table())
			}
			return err
		},
	}

	fidelityFlags(cmd, &cfg)
	f := cmd.Flags()
	f.StringVar(&from, "model", "", "cost model `file` written by calibrate (default: calibrate first)")
	f.Uint64Var(&cfg.Seed, "seed", 1, "random seed that selects the workloads to compare")
	f.BoolVar(&asJSON, "json", false, "print the report as JSON")
	return cmd
}
