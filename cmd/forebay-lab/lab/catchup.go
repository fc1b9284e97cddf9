package lab

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/catchup"
	"github.com/forebay/forebay/bench/record"
)

// catchUpCommand returns the catch-up command.
func catchUpCommand() *cobra.Command {
	var cfg catchup.Config
	var out string
	cmd := &cobra.Command{
		Use:   "catch-up",
		Short: "Measure how quickly a lagging master catches up under load",
		Long: `Measure how long a master that has fallen behind needs to catch up with the leader, and how much
that slows down clients.

The command stops one of three masters, applies many operations, and restarts the stopped master.
It then adds a fourth, empty master. For both it reports the time to catch up, the clients'
latency meanwhile, and the memory and disk usage of the masters.`,
		Example: `  forebay-lab catch-up --operations 5000000 --out results`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Operations < minFiles || cfg.Window <= 0 || cfg.Callers < 1 {
				return fmt.Errorf("catch-up: --operations %d, --callers %d, --window %v: want at least %d "+
					"operations, 1 caller and a positive window",
					cfg.Operations, cfg.Callers, cfg.Window, minFiles)
			}
			cfg.Out = cmd.ErrOrStderr()
			manifest := record.New("catch-up", cmd.ErrOrStderr()).Manifest
			report, err := catchup.Run(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			fmt.Fprint(cmd.OutOrStdout(), report.Table())
			if out == "" {
				return nil
			}
			dir, err := report.Write(out, manifest)
			fmt.Fprintln(cmd.ErrOrStderr(), "catch-up: written to", dir)
			return err
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().IntVar(&cfg.Operations, "operations", 5_000_000, "number of operations that the stopped master misses")
	cmd.Flags().DurationVar(&cfg.Window, "window", 10*time.Second,
		"how long to measure normal latency before, between and after the two catch-ups")
	cmd.Flags().IntVar(&cfg.Callers, "callers", 8, "number of clients whose latency is measured")
	cmd.Flags().DurationVar(&cfg.Interval, "interval", 15*time.Millisecond,
		"delay between two operations of one measured client")
	cmd.Flags().DurationVar(&cfg.BatchInterval, "batch-interval", 10*time.Millisecond,
		"delay between two batches of background load; each batch creates 64 files")
	cmd.Flags().DurationVar(&cfg.Timeout, "timeout", 5*time.Minute, "time limit for each master to catch up")
	cmd.Flags().StringVar(&out, "out", "", "save the tables and raw data in this directory (default: print only)")
	return cmd
}
