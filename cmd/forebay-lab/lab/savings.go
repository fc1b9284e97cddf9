package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/harness"
	"github.com/forebay/forebay/bench/savings"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads"
	"github.com/forebay/forebay/workloads/trace"
)

// savingsFlags holds the flags of the savings command.
type savingsFlags struct {
	input                 trace.Options
	report                savings.Config
	replay                savings.ReplayConfig
	sizes                 []string
	sync, replaySize, out string
	asJSON                bool
}

func savingsCommand() *cobra.Command {
	f := savingsFlags{report: savings.Config{Prices: savings.DefaultPrices}}
	cmd := &cobra.Command{
		Use:   "savings LOGS...",
		Short: "Predict from a bucket's access logs what Forebay would save",
		Long: `Find out whether Forebay would lower a bucket's bill, and which cache size is best. The command
predicts the hit ratio, requests, bytes and cost at several sizes, including Forebay's own requests
for revalidation and health checks, but not its prefetching. It prints tables, and writes a page
with plots.

LOGS are files, directories, or - for standard input.
` + traceFormatsHelp + `

The default prices are AWS's of 2025 in us-east-1, for S3 Standard and a cache on EBS gp3. Transfer
is free within a region. It costs about 0.02 between regions, and 0.09 to the internet.

With --replay, the command also runs the log on a real cluster and S3 server on this machine, with
generated contents, and compares the store's counts with the prediction. That takes as long as
the log, and needs disk space for its objects.`,
		Example: `  forebay-lab savings logs/
  forebay-lab savings logs/ --price-transfer 0.09 --sizes 100GiB,1TiB --sync 1h
  forebay-lab savings logs/ --first 5m --replay 1GiB`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, paths []string) error {
			if err := f.run(cmd, paths); err != nil {
				return fmt.Errorf("savings: %w", err)
			}
			return nil
		},
	}

	traceFlags(cmd, &f.input)
	binaryFlag(cmd, &f.replay.Binary)
	flags := cmd.Flags()
	flags.StringSliceVar(&f.sizes, "sizes", nil,
		"cache `sizes`, such as 10GiB (default: up to one that holds all data)")
	flags.StringVar(&f.sync, "sync", "auto", "sync `interval` of the mount: auto, a duration, or never")
	flags.StringVar(&f.replaySize, "replay", "", "check the prediction on a real cluster with a cache of this `size`")
	flags.StringVar(&f.replay.Dir, "temp-dir", "", "`directory` for the data of a replay (default: $TMPDIR)")
	flags.StringVar(&f.out, "out", "savings.html", "write the page to this `file`")
	flags.BoolVar(&f.asJSON, "json", false, "print the report as JSON")

	p := &f.report.Prices
	flags.Float64Var(&p.Get, "price-get", p.Get, "`dollars` per 1,000 GET or HEAD requests")
	flags.Float64Var(&p.List, "price-list", p.List, "`dollars` per 1,000 LIST, PUT, POST or COPY requests")
	flags.Float64Var(&p.Transfer, "price-transfer", p.Transfer, "`dollars` per GB from the store")
	flags.Float64Var(&p.Cache, "price-cache", p.Cache, "`dollars` per GB of cache per month")
	flags.Float64Var(&p.Servers, "price-servers", p.Servers, "`dollars` per month for the machines that run Forebay")
	return cmd
}

// parse validates the flags before the logs are read.
func (f *savingsFlags) parse() (err error) {
	var size workloads.Size
	for _, text := range f.sizes {
		if err := size.Set(text); err != nil {
			return fmt.Errorf("--sizes: %w", err)
		}
		f.report.CacheBytes = append(f.report.CacheBytes, int64(size))
	}

	if f.replaySize != "" {
		if err := size.Set(f.replaySize); err != nil {
			return fmt.Errorf("--replay: %w", err)
		}

		f.replay.CacheBytes = int64(size)
		if err := (savings.Config{CacheBytes: []int64{int64(size)}}).Check(); err != nil {
			return fmt.Errorf("--replay: %w", err)
		}
	}

	if _, err := os.Stat(filepath.Dir(f.out)); err != nil || !strings.HasSuffix(f.out, ".html") {
		return fmt.Errorf("--out is %q: want a file NAME.html in an existing directory", f.out)
	}

	f.report.SyncInterval, err = dfs.ParseSyncInterval(f.sync)
	if err != nil {
		return err
	}
	f.replay.SyncInterval = f.report.SyncInterval
	return f.report.Check()
}

func (f *savingsFlags) run(cmd *cobra.Command, paths []string) error {
	if err := f.parse(); err != nil {
		return err
	}

	log, err := loadTrace(cmd, paths, f.input)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }() // Its file is temporary.

	plan, err := trace.NewPlan(cmd.Context(), log)
	if err != nil {
		return err
	}

	const steps = 1 << 40
	bar := newTraceBar(cmd, "predicting", steps)
	f.report.Progress = func(fraction float64) { bar.add(int64(fraction * steps)) }
	report, err := savings.Analyze(cmd.Context(), plan, f.report)
	bar.clear()
	if err != nil {
		return err
	}

	if f.replaySize != "" {
		f.replay.Progress = cmd.ErrOrStderr()
		fmt.Fprintf(f.replay.Progress, "savings: the replay takes %v; --first shortens it\n",
			plan.Duration.Round(time.Second))
		report.Replay, err = savings.Compare(cmd.Context(), plan, f.replay)
		if err != nil {
			err = fmt.Errorf("the report has only the prediction, because the replay failed: %w", err)
		}
	}
	return errors.Join(err, f.write(cmd, report))
}

func (f *savingsFlags) write(cmd *cobra.Command, report *savings.Report) (err error) {
	if f.asJSON {
		err = writeJSON(cmd.OutOrStdout(), report)
	} else {
		_, err = fmt.Fprint(cmd.OutOrStdout(), report)
	}
	if err != nil {
		return err
	}

	page, err := report.HTML()
	if err == nil {
		err = harness.ReplaceFile(f.out, page)
	}
	if err == nil {
		fmt.Fprintln(cmd.ErrOrStderr(), "savings: written to", f.out)
	}
	return err
}
