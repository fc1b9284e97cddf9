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

// failoverCommand prints its figures when all was well, and writes results only then: those of a cluster that lost something are none.
// Its seed is that of the times at which leaders are taken away; what the cluster makes of them is as it comes.
func failoverCommand() *cobra.Command {
	cfg := failover.Config{}
	var out, how string
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "take the leader away again and again under load, and measure how long writes stand still",
		Example: `  forebay-lab failover --kills 100 --out results
  forebay-lab failover --how pause --kills 20`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg.How, cfg.Out = failover.How(how), cmd.ErrOrStderr()
			if cfg.Kills < 1 || cfg.Writers < 1 || !slices.Contains([]failover.How{failover.Kill, failover.Stop, failover.Pause}, cfg.How) {
				return fmt.Errorf("failover: %d leaders, %d writers, --how %s: want at least 1 of each, and kill, stop or pause", cfg.Kills, cfg.Writers, how)
			}
			if cfg.Seed == 0 {
				cfg.Seed = uint64(time.Now().UnixNano())
			}
			report, err := failover.Run(cmd.Context(), cfg)
			if err != nil {
				return err
			}
			table := summary(cfg, report)
			fmt.Fprint(cmd.OutOrStdout(), table)
			if out == "" {
				return nil
			}
			return failoverResults(filepath.Join(out, "failover", how), cfg, report, table)
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().IntVar(&cfg.Kills, "kills", 100, "how many leaders to take away")
	cmd.Flags().StringVar(&how, "how", string(failover.Kill), "kill (SIGKILL), stop (SIGTERM: it hands over) or pause (SIGSTOP: it falls silent)")
	cmd.Flags().IntVar(&cfg.Writers, "writers", 8, "applications that write meanwhile, each with a client of its own")
	cmd.Flags().Uint64Var(&cfg.Seed, "seed", 0, "of the times of the kills (default: the time)")
	cmd.Flags().StringVar(&out, "out", "", "folder to write the manifest, raw data and picture into (default: print only)")
	return cmd
}

// of lists one figure of all deaths.
// They are in the order of the kills; record.Quantile needs no other.
func of(r *failover.Report, figure func(failover.Death) time.Duration) (values []time.Duration) {
	for _, d := range r.Deaths {
		values = append(values, figure(d))
	}
	return values
}

// gap is how long all writers together stood still, and worst the same of the one that waited longest.
func gap(d failover.Death) time.Duration   { return d.Gap }
func worst(d failover.Death) time.Duration { return d.Worst }

// summary is the distribution in a few figures.
//
// Least and most stand beside the quantiles because a hundred kills have one 99th percentile: it is a single kill, and
// the reader should see how far the next one lies.
func summary(cfg failover.Config, r *failover.Report) string {
	text := fmt.Sprintf("%-16s %8s %8s %8s %8s %8s\n", "gap, ms", "least", "median", "p90", "p99", "most")
	row := func(name string, values []time.Duration) {
		text += fmt.Sprintf("%-16s", name)
		for _, q := range []float64{0, 0.5, 0.9, 0.99, 1} {
			text += fmt.Sprintf(" %8.0f", float64(record.Quantile(values, q).Microseconds())/1000)
		}
		text += "\n"
	}
	row("all writers", of(r, gap))
	row("worst writer", of(r, worst))
	return text + fmt.Sprintf("%d leaders taken away (%s), %d acknowledged operations, 0 lost\n", len(r.Deaths), cfg.How, r.Acknowledged)
}

// failoverResults writes the manifest, a row for each death, the summary and a picture.
// Each way to take a leader away has a folder of its own, and a new run replaces what is there.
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
	for name, content := range map[string]string{"manifest.json": string(text) + "\n", "table.txt": table, "raw.csv": raw.String()} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644); err != nil {
			return err
		}
	}
	return plot.Distribution(filepath.Join(dir, "gaps.png"), fmt.Sprintf("Writes stand still while a leader is replaced (%d times, %s)", len(r.Deaths), cfg.How),
		plot.Sample{Label: "all writers together", Values: of(r, gap)}, plot.Sample{Label: "the writer that waited longest", Values: of(r, worst)})
}
