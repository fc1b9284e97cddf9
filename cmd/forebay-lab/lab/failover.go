package lab

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/failover"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/record"
)

// failoverCommand returns the failover command, which prints and writes results only if no
// acknowledged write was lost. The seed determines only when the leaders are stopped.
func failoverCommand() *cobra.Command {
	cfg := failover.Config{}
	var out, method string
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Measure write unavailability during repeated leader failures",
		Long: `Measure how long writes stall when the leading master fails.

The command starts 3 masters and a worker, and runs a steady load of writes. It repeatedly makes
the leader fail, waits for a new leader, and brings the old one back. It prints the distribution
of the stalls, and fails if any write fails or any acknowledged write is lost.`,
		Example: `  forebay-lab failover --kills 100 --out results
  forebay-lab failover --method pause --kills 20`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.Method, cfg.Out = failover.Method(method), cmd.ErrOrStderr()
			if cfg.Kills < 1 || cfg.Writers < 1 ||
				!slices.Contains([]failover.Method{failover.Kill, failover.Stop, failover.Pause}, cfg.Method) {
				return fmt.Errorf("failover: --kills %d, --writers %d, --method %s: want at least 1 kill and 1 "+
					"writer, and method kill, stop or pause", cfg.Kills, cfg.Writers, method)
			}
			if cfg.Seed == 0 {
				cfg.Seed = uint64(time.Now().UnixNano())
			}
			report, err := failover.Run(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			table := failoverSummary(cfg, report)
			fmt.Fprint(cmd.OutOrStdout(), table)
			if out == "" {
				return nil
			}
			return failoverResults(filepath.Join(out, "failover", method), cfg, report, table)
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().IntVar(&cfg.Kills, "kills", 100, "number of leader failures")
	cmd.Flags().StringVar(&method, "method", string(failover.Kill),
		"how the leader fails: kill (SIGKILL), stop (SIGTERM, with leadership transfer) or pause (SIGSTOP)")
	cmd.Flags().IntVar(&cfg.Writers, "writers", 8, "number of concurrent writers, each with its own client")
	cmd.Flags().Uint64Var(&cfg.Seed, "seed", 0, "random seed for the failure times (default: the current time)")
	cmd.Flags().StringVar(&out, "out", "", "save the table, raw data and plot in this directory (default: print only)")
	return cmd
}

// collect returns one figure from each failover, in chronological order.
func collect(r *failover.Report, figure func(failover.Event) time.Duration) (values []time.Duration) {
	for _, d := range r.Events {
		values = append(values, figure(d))
	}
	return values
}

// gap returns how long no writer made progress, and worstGap the longest stall of any single
// writer.
func gap(d failover.Event) time.Duration      { return d.Gap }
func worstGap(d failover.Event) time.Duration { return d.Worst }

// failoverSummary formats the distribution of the times for which writes stalled. It includes the
// minimum and maximum because, with 100 failovers, the 99th percentile is a single sample.
func failoverSummary(cfg failover.Config, r *failover.Report) string {
	text := fmt.Sprintf("%-16s %8s %8s %8s %8s %8s\n", "gap (ms)", "min", "median", "p90", "p99", "max")
	row := func(name string, values []time.Duration) {
		text += fmt.Sprintf("%-16s", name)
		for _, q := range []float64{0, 0.5, 0.9, 0.99, 1} {
			text += fmt.Sprintf(" %8.0f", float64(record.Quantile(values, q).Microseconds())/1000)
		}
		text += "\n"
	}
	row("all writers", collect(r, gap))
	row("worst writer", collect(r, worstGap))
	return text + fmt.Sprintf("%d leader failures (%s), %d acknowledged operations, 0 lost\n",
		len(r.Events), cfg.Method, r.Acknowledged)
}

// failoverResults writes the manifest, one row per failover, the summary and a plot to dir,
// replacing earlier results.
func failoverResults(dir string, cfg failover.Config, r *failover.Report, table string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	manifest := record.New("failover", io.Discard).Manifest
	manifest.Notes = []string{fmt.Sprintf("seed %d, %d writers, %.0f s", cfg.Seed, cfg.Writers, r.Took.Seconds())}
	text, err := json.MarshalIndent(manifest, "", "  ")
	if err != nil {
		return err
	}
	var raw strings.Builder
	if err := csv.NewWriter(&raw).WriteAll(r.Rows()); err != nil {
		return err
	}
	for name, content := range map[string]string{
		"manifest.json": string(text) + "\n", "table.txt": table, "raw.csv": raw.String(),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	return plot.Distribution(filepath.Join(dir, "gaps.png"),
		fmt.Sprintf("Write unavailability during leader failover (%d failovers, %s)", len(r.Events), cfg.Method),
		plot.Sample{Label: "all writers", Values: collect(r, gap)},
		plot.Sample{Label: "worst writer", Values: collect(r, worstGap)})
}
