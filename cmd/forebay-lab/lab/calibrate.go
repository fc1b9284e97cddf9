package lab

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/fidelity"
	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/sim/model"
)

// fidelityFlags adds the flags that the calibrate and fidelity commands share.
func fidelityFlags(cmd *cobra.Command, cfg *fidelity.Config) {
	binaryFlag(cmd, &cfg.Binary)
	f := cmd.Flags()
	f.IntVar(&cfg.Quiet.Slices, "slices", fidelity.DefaultQuiet.Slices,
		"number of short runs per workload that must be undisturbed by other processes")
	f.DurationVar(&cfg.Quiet.TimeLimit, "time-limit", fidelity.DefaultQuiet.TimeLimit,
		"time limit per workload; when it expires, the least disturbed runs are used")
	f.BoolVar(&cfg.Quick, "quick", false, "run a short smoke test whose figures are not meaningful")
}

// checkFidelity validates the shared flags. what is the command name, used as the error prefix.
func checkFidelity(what string, cfg fidelity.Config) error {
	if cfg.Quiet.Slices < 1 || cfg.Quiet.TimeLimit <= 0 {
		return fmt.Errorf("%s: --slices %d, --time-limit %v: want at least 1 slice and a positive time limit",
			what, cfg.Quiet.Slices, cfg.Quiet.TimeLimit)
	}
	return nil
}

// calibrateCommand returns the calibrate command, which prints a cost model or writes it atomically
// to a file.
func calibrateCommand() *cobra.Command {
	cfg := fidelity.Config{}
	out := ""
	cmd := &cobra.Command{
		Use:   "calibrate",
		Short: "Measure this machine and write a cost model for the simulator",
		Long: `Measure what Forebay's operations cost on this machine, so that the simulator can predict real
performance. The command runs one master, one worker and a client. It measures the CPU time per
operation, message and byte, and the latency of the network and the disk.

The result is a JSON file of these costs, called a cost model. Pass it to 'fidelity' or 'sim run'
with --model. See docs/guide/simulator-fidelity.md.`,
		Example: "  forebay-lab calibrate --out model.json",
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := checkFidelity("calibrate", cfg); err != nil {
				return err
			}

			cfg.Progress = cmd.ErrOrStderr()
			start := time.Now()
			m, _, err := fidelity.Calibrate(cmd.Context(), cfg)
			if err != nil {
				return err
			}

			fmt.Fprintf(cmd.ErrOrStderr(), "calibrate: took %v\n", time.Since(start).Round(time.Second))
			text, err := m.Encode()
			if err == nil && out != "" {
				return harness.ReplaceFile(out, text)
			}
			if err == nil {
				_, err = cmd.OutOrStdout().Write(text)
			}
			return err
		},
	}

	fidelityFlags(cmd, &cfg)
	cmd.Flags().StringVar(&out, "out", "", "write the model to `file` (default: standard output)")
	return cmd
}

// loadModel reads a cost model. It returns nil if path is empty.
func loadModel(path string) (*model.Model, error) {
	if path == "" {
		return nil, nil
	}
	return model.Load(path)
}
