package lab

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/bench/jobs"
	"github.com/forebay/forebay/bench/plot"
	"github.com/forebay/forebay/bench/record"
	"github.com/forebay/forebay/system/ufs/ufstest/s3server"
)

// jobsCommand returns the jobs command group.
func jobsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "jobs", Short: "Benchmark load jobs and the job scheduler",
		Long: `Measure the performance of background jobs ('forebay job'): how fast a job loads data into the
cache, and how well the master's job scheduler scales.`,
	}
	cmd.AddCommand(jobsLoadCommand(), jobsScheduleCommand())
	return cmd
}

// jobsLoadCommand returns the jobs load command. It requires an S3 server; rclone is optional.
func jobsLoadCommand() *cobra.Command {
	cfg := jobs.LoadConfig{}
	var small, large jobs.Set
	var out string
	var smallKiB, largeMiB int64
	cmd := &cobra.Command{
		Use:   "load",
		Short: "Compare a load job with rclone copy, reading from a real S3 server",
		Long: `Measure how fast a load job copies an S3 bucket into the workers' cache, compared with rclone
copying the same bucket to the local disk.

The command fills a bucket on a local S3 server (versitygw), and then alternates between a load
job on a new cluster and an rclone copy into an empty directory. It verifies every file
afterwards. The cluster's files are read with the S3 server stopped, so they must be cached.

'make versitygw rclone' installs both programs in .bin, which is searched in addition to PATH.
Without rclone only the cluster is measured. The disk needs space for two copies of the large
files, and for one more copy of the small files per run and tool.`,
		Example: `  forebay-lab jobs load --out results
  forebay-lab jobs load --files 5000 --large-files 0 --runs 1`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// Skip a file size whose count is 0, so that the other size can be measured alone.
			small.Name, large.Name, small.Bytes, large.Bytes = "small", "large", smallKiB<<10, largeMiB<<20
			for _, s := range []jobs.Set{small, large} {
				if s.Files > 0 {
					cfg.Sets = append(cfg.Sets, s)
				}
			}
			if cfg.Runs < 1 || cfg.Workers < 1 || len(cfg.Sets) == 0 || smallKiB < 1 || largeMiB < 1 ||
				small.Files < 0 || large.Files < 0 {
				return fmt.Errorf("jobs load: --runs %d, --files %d, --large-files %d, --workers %d: want at least "+
					"1 run, worker and file, and positive file sizes",
					cfg.Runs, small.Files, large.Files, cfg.Workers)
			}
			if cfg.VersityGW == "" {
				cfg.VersityGW = s3server.Find()
			}
			if cfg.VersityGW == "" {
				return fmt.Errorf("jobs load: no S3 server found: run 'make versitygw' or set --versitygw")
			}
			if cfg.Rclone == "" {
				cfg.Rclone = findRclone(filepath.Dir(cfg.Binary))
			}
			if cfg.Rclone == "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "jobs load: rclone not found in PATH or next to forebay, measuring "+
					"only the cluster ('make rclone' installs it)")
			}
			return runExperiment(cmd, "jobs-load", out, func(ctx context.Context, rec *record.Recorder) error {
				cfg.Rec = rec
				return jobs.Load(ctx, cfg)
			})
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().StringVar(&cfg.VersityGW, "versitygw", "",
		"path of the S3 server (default: $FOREBAY_VERSITYGW, or found in PATH or .bin)")
	cmd.Flags().StringVar(&cfg.Rclone, "rclone", "", "path of rclone (default: found in PATH or next to forebay)")
	cmd.Flags().StringVar(&out, "out", "", "save the table and raw data in this directory (default: print only)")
	cmd.Flags().IntVar(&cfg.Runs, "runs", 3, "number of runs per tool")
	cmd.Flags().IntVar(&cfg.Workers, "workers", 4, "number of workers")
	cmd.Flags().BoolVar(&cfg.Cold, "cold", false,
		"drop the page cache before each run, so that the S3 server reads from disk (needs root)")
	cmd.Flags().IntVar(&small.Files, "files", 100_000, "number of small files")
	cmd.Flags().Int64Var(&smallKiB, "kib", 10, "size of a small file, in KiB")
	cmd.Flags().IntVar(&large.Files, "large-files", 16, "number of large files")
	cmd.Flags().Int64Var(&largeMiB, "mib", 256, "size of a large file, in MiB")
	return cmd
}

// findRclone searches PATH and then the given directory for rclone. It returns "" if it finds none.
func findRclone(sibling string) string {
	for _, name := range []string{"rclone", filepath.Join(sibling, "rclone")} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// jobsScheduleCommand returns the jobs schedule command, which runs the scheduler in this process.
func jobsScheduleCommand() *cobra.Command {
	cfg := jobs.ScheduleConfig{}
	var out string
	cmd := &cobra.Command{
		Use:   "schedule",
		Short: "Benchmark the scheduler with one very large job and with many queued jobs",
		Long: `Measure whether the master's job scheduler stays fast and small as jobs grow. The scheduler splits
each background job into tasks and assigns them to workers.

The command runs the scheduler alone, without network or disk: first with one job of many tasks,
and then with many jobs queued at once. The table has a row for each tenth of the work, so that any
slowdown over time is visible. The heap size after each tenth is printed below the table.`,
		Example: `  forebay-lab jobs schedule --out results
  forebay-lab jobs schedule --jobs 100000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Runs < 1 || cfg.Tasks < 10 || cfg.Jobs < 10 {
				return fmt.Errorf("jobs schedule: --runs %d, --tasks %d, --jobs %d: want at least 1 run, and at "+
					"least 10 of each of the others", cfg.Runs, cfg.Tasks, cfg.Jobs)
			}
			var tasks, queued jobs.Heap
			return runExperiment(cmd, "jobs-schedule", out, func(
				ctx context.Context, rec *record.Recorder,
			) (err error) {
				cfg.Rec = rec
				tasks, queued, err = jobs.Schedule(ctx, cfg)
				return err
			}, func(dir string) error {
				return errors.Join(heapPlot(dir, "tasks", "Scheduler memory during one job", "completed tasks", tasks),
					heapPlot(dir, "jobs", "Scheduler memory with queued jobs", "queued jobs", queued))
			})
		},
	}
	cmd.Flags().StringVar(&out, "out", "",
		"save the table, raw data and heap plots in this directory (default: print only)")
	cmd.Flags().IntVar(&cfg.Runs, "runs", 3, "number of runs per benchmark")
	cmd.Flags().IntVar(&cfg.Tasks, "tasks", 1_000_000, "number of tasks in the large job")
	cmd.Flags().IntVar(&cfg.Jobs, "jobs", 10_000, "number of jobs queued at once")
	return cmd
}

// heapPlot plots heap size against progress.
func heapPlot(dir, name, title, x string, h jobs.Heap) error {
	return plot.Growth(filepath.Join(dir, name+".png"), title, x, "heap (MB)", 1.5*slices.Max(h.MB),
		plot.Curve{Xs: h.Done, Ys: h.MB})
}

// runExperiment calls run and prints the recorded table. If out is set, it writes the results below
// out/name and calls each draw function with their directory. It prints and writes nothing if run
// fails.
func runExperiment(
	cmd *cobra.Command, name, out string, run func(context.Context, *record.Recorder) error,
	draw ...func(dir string) error,
) error {
	rec := record.New(name, cmd.ErrOrStderr())
	if err := run(cmd.Context(), rec); err != nil {
		return err
	}
	fmt.Fprint(cmd.OutOrStdout(), rec.Table())
	if out == "" {
		return nil
	}
	dir, err := rec.Write(out)
	for _, d := range draw {
		if err == nil {
			err = d(dir)
		}
	}
	fmt.Fprintln(cmd.ErrOrStderr(), name+": written to", dir)
	return err
}
