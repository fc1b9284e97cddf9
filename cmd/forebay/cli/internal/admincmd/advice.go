package admincmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/localfile"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// maxObservation limits the time for which cache-advice and trace observe the workers.
const maxObservation = 7 * 24 * time.Hour

func cacheAdviceCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var window time.Duration
	cmd := &cobra.Command{
		Use: "cache-advice", Short: "Predict the hit ratio with a smaller or larger cache", Args: cobra.NoArgs,
		Long: `Find out what more cache would save, or what less would cost. Each worker runs a sample of its
reads through models of its cache at a quarter to eight times its capacity, with its own eviction
policy. This command adds up their results.

The models count the first read of any data as a miss, even if a write, a load or a prefetch had
cached it. By default the figures cover all reads since the workers started. Use --window to
measure the current load instead. The exit code is 1 if a worker is left out.`,
		Example: "  forebay admin cache-advice\n  forebay admin cache-advice --window 10m --json",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
			if window < 0 || window > maxObservation {
				return dfs.Errorf(dfs.InvalidArgument, "get cache advice", "", "--window is %v: want 0 to 168h", window)
			}

			stop := console.ShowWait(ctx, con, h, "observing reads", window)
			advice, err := admin.For(c).CacheAdvice(ctx, window)
			stop()

			if err != nil {
				return err
			} else if con.AsJSON() {
				err = con.PrintJSON(advice)
			} else {
				err = printAdvice(con, advice)
			}
			return reportIncomplete(con, err, advice.Problems)
		}),
	}

	cmd.Flags().DurationVar(&window, "window", 0, "wait for this long, and consider only the reads during that time")
	return cmd
}

func printAdvice(con *console.Console, advice *admin.CacheAdvice) error {
	at := func(scale float64) int {
		return slices.IndexFunc(advice.Predictions, func(p admin.CachePrediction) bool { return p.Scale == scale })
	}
	if at(1) < 0 || at(2) < 0 {
		con.Printf("The workers served no reads. Run this command during or after your workload.\n")
		return nil
	}

	con.Printf("The workers served %s, of which %.1f%% came from the cache.\n\n",
		console.BytesText(advice.ReadBytes, true), 100*advice.HitRatio)

	err := con.Table("SCALE\tCAPACITY\tPREDICTED HIT RATIO\tREAD FROM STORES", func(row func(...any)) {
		for _, p := range advice.Predictions {
			scale := fmt.Sprintf("%vx", p.Scale)
			if p.Scale == 1 {
				scale += " (now)"
			}
			row(scale, console.BytesText(p.CapacityBytes, true), fmt.Sprintf("%.1f%%", 100*p.HitRatio),
				console.BytesText(p.StoreBytes, true))
		}
	})

	now := advice.Predictions[at(1)].StoreBytes
	if saved := now - advice.Predictions[at(2)].StoreBytes; saved > now/100 {
		con.Printf("\nTwice the cache would have saved %s, or %.0f%% of the reads from under stores.\n",
			console.BytesText(saved, true), 100*float64(saved)/float64(now))
	} else {
		con.Printf("\nTwice the cache would have saved at most 1%% of the reads from under stores.\n")
	}
	return err
}

func traceCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var duration time.Duration
	var sample float64
	cmd := &cobra.Command{
		Use: "trace FILE", Short: "Record the workers' reads, to replay them in the simulator",
		Args: cobra.ExactArgs(1),
		Long: `Record which ranges of which files the workers serve, and write them to a new CSV file. Replay it
with forebay-lab to try other policies and cluster sizes on your own workload. Files are named by
number, so the trace reveals no paths.

With --sample, the trace has all reads of that fraction of the files. Replay it on caches that are
smaller by the same fraction. Ctrl-C ends the trace early and keeps it. The exit code is 1 if the
trace is incomplete.`,
		Example: "  forebay admin trace reads.csv --duration 10m --sample 0.01\n" +
			"  forebay-lab sim run --scenario trace-replay --set workload.trace=reads.csv",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
			const op = "trace reads"
			if duration <= 0 || duration > maxObservation || !(sample > 0 && sample <= 1) {
				return dfs.Errorf(dfs.InvalidArgument, op, "",
					"want a --duration above 0 and at most 168h, and a --sample above 0 and at most 1")
			}

			f, err := os.OpenFile(args[0], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) // It names private files.
			if err != nil {
				return localfile.Error(op, args[0], err)
			}

			stop := console.ShowWait(ctx, con, h, "tracing reads", duration)
			trace, err := admin.For(c).TraceReads(ctx, duration, sample)
			stop()

			if err != nil {
				_ = f.Close()
			} else {
				err = localfile.Error(op, args[0], errors.Join(trace.WriteCSV(f), f.Close()))
			}

			if err != nil {
				_ = os.Remove(args[0]) // Report the first error.
				return err
			} else if con.AsJSON() {
				err = con.PrintJSON(map[string]any{
					"file": args[0], "reads": len(trace.Reads), "problems": trace.Problems,
				})
			} else {
				con.Printf("%s: recorded %d reads\n", args[0], len(trace.Reads))
			}
			return reportIncomplete(con, err, trace.Problems)
		}),
	}

	cmd.Flags().DurationVar(&duration, "duration", time.Minute, "how long to record")
	cmd.Flags().Float64Var(&sample, "sample", 1, "`fraction` of the files to trace")
	return cmd
}

// reportIncomplete prints why a result is incomplete, and returns the command's error.
func reportIncomplete(con *console.Console, err error, problems []string) error {
	if err != nil || len(problems) == 0 {
		return err
	}
	for i := 0; i < len(problems) && !con.AsJSON(); i++ {
		con.Printf("incomplete: %s\n", console.Escape(problems[i]))
	}
	return exitcode.ErrFalse
}
