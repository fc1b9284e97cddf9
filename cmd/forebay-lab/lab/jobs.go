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

// jobsCommand measures the job service.
func jobsCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "jobs", Short: "measure the job service: loads beside rclone, and the scheduler alone"}
	cmd.AddCommand(jobsLoadCommand(), jobsScheduleCommand())
	return cmd
}

// Both other programs are looked for before anything starts. Without the S3 server there is nothing to load from, which
// is an error; without rclone there is still one side to measure.
func jobsLoadCommand() *cobra.Command {
	cfg := jobs.LoadConfig{}
	var small, large jobs.Set
	var out string
	var smallKiB, largeMiB int64
	cmd := &cobra.Command{
		Use:   "load",
		Short: "load files from a real S3 server into workers, beside rclone copy to the local disk",
		Long: `Fills a bucket of an S3 server (versitygw) on this machine, and has it loaded by a job into the workers of a new cluster, and by rclone copy
into an empty folder, in turns. Afterwards every file is compared with what was put in; the cluster's with the S3 server stopped.

'make versitygw rclone' installs both programs in .bin, where this command looks besides the PATH. Without rclone the cluster is measured
alone, and the result says so. The large files are on this machine's disk twice, the small ones once more for each run and side.`,
		Example: `  forebay-lab jobs load --out results
  forebay-lab jobs load --files 5000 --large-files 0 --runs 1`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// A set without files is left out, so that either size can be measured alone.
			small.Name, large.Name, small.Bytes, large.Bytes = "small", "large", smallKiB<<10, largeMiB<<20
			for _, s := range []jobs.Set{small, large} {
				if s.Files > 0 {
					cfg.Sets = append(cfg.Sets, s)
				}
			}
			if cfg.Runs < 1 || cfg.Workers < 1 || len(cfg.Sets) == 0 || smallKiB < 1 || largeMiB < 1 || small.Files < 0 || large.Files < 0 {
				return fmt.Errorf("jobs load: %d runs of %d and %d files over %d workers measure nothing: want at least 1 run, worker, file and byte",
					cfg.Runs, small.Files, large.Files, cfg.Workers)
			}
			if cfg.VersityGW == "" {
				cfg.VersityGW = s3server.Find()
			}
			if cfg.VersityGW == "" {
				return fmt.Errorf("jobs load: there is no S3 server: run 'make versitygw', which installs one in .bin, or name it with --versitygw")
			}
			if cfg.Rclone == "" {
				cfg.Rclone = findRclone(filepath.Dir(cfg.Binary))
			}
			if cfg.Rclone == "" {
				fmt.Fprintln(cmd.ErrOrStderr(), "jobs load: rclone is neither in the PATH nor beside forebay: there will be nothing to compare with ('make rclone' installs it)")
			}
			return measured(cmd, "jobs-load", out, func(ctx context.Context, rec *record.Recorder) error {
				cfg.Rec = rec
				return jobs.Load(ctx, cfg)
			})
		},
	}
	binaryFlag(cmd, &cfg.Binary)
	cmd.Flags().StringVar(&cfg.VersityGW, "versitygw", "", "the S3 server to run (default: FOREBAY_VERSITYGW, from the PATH, or in .bin)")
	cmd.Flags().StringVar(&cfg.Rclone, "rclone", "", "the rclone to compare with (default: from the PATH, or beside forebay)")
	cmd.Flags().StringVar(&out, "out", "", "folder to write the manifest, raw data and table into (default: print only)")
	cmd.Flags().IntVar(&cfg.Runs, "runs", 3, "runs of each side")
	cmd.Flags().IntVar(&cfg.Workers, "workers", 4, "workers of the cluster")
	cmd.Flags().BoolVar(&cfg.Cold, "cold", false, "drop the machine's caches before each run, so that the server lists and reads from its disk; takes root")
	cmd.Flags().IntVar(&small.Files, "files", 100_000, "small files")
	cmd.Flags().Int64Var(&smallKiB, "kib", 10, "size of a small file, in KiB")
	cmd.Flags().IntVar(&large.Files, "large-files", 16, "large files")
	cmd.Flags().Int64Var(&largeMiB, "mib", 256, "size of a large file, in MiB")
	return cmd
}

// findRclone looks in the PATH, and where make installs it; "": it is in neither.
func findRclone(beside string) string {
	for _, name := range []string{"rclone", filepath.Join(beside, "rclone")} {
		if path, err := exec.LookPath(name); err == nil {
			return path
		}
	}
	return ""
}

// It needs no binary: the scheduler is pure code, and runs in this process.
func jobsScheduleCommand() *cobra.Command {
	cfg := jobs.ScheduleConfig{}
	var out string
	cmd := &cobra.Command{
		Use:   "schedule",
		Short: "give the scheduler a job of a million tasks, and 10,000 jobs at once",
		Long: `Takes one job through all of its tasks, and then many jobs that wait at once, with the scheduler alone: no network and no disk. Each row is a
stretch of the same work, so that a cliff would show; the notes, and with --out two plots, say what the heap held after it.`,
		Example: `  forebay-lab jobs schedule --out results
  forebay-lab jobs schedule --jobs 100000`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if cfg.Runs < 1 || cfg.Tasks < 10 || cfg.Jobs < 10 {
				return fmt.Errorf("jobs schedule: %d runs of %d tasks and %d jobs: want at least 1 run, and 10 of each", cfg.Runs, cfg.Tasks, cfg.Jobs)
			}
			var tasks, queued jobs.Heap
			return measured(cmd, "jobs-schedule", out, func(ctx context.Context, rec *record.Recorder) (err error) {
				cfg.Rec = rec
				tasks, queued, err = jobs.Schedule(ctx, cfg)
				return err
			}, func(dir string) error {
				return errors.Join(heapPlot(dir, "tasks", "Memory of the scheduler during one job", "tasks that were done", tasks),
					heapPlot(dir, "jobs", "Memory of the scheduler while jobs are queued", "jobs that wait", queued))
			})
		},
	}
	cmd.Flags().StringVar(&out, "out", "", "folder to write the manifest, raw data and table into (default: print only)")
	cmd.Flags().IntVar(&cfg.Runs, "runs", 3, "runs of each measurement")
	cmd.Flags().IntVar(&cfg.Tasks, "tasks", 1_000_000, "tasks of the large job")
	cmd.Flags().IntVar(&cfg.Jobs, "jobs", 10_000, "jobs that wait at once")
	return cmd
}

// heapPlot draws what was held over what was done.
func heapPlot(dir, name, title, x string, h jobs.Heap) error {
	return plot.Growth(filepath.Join(dir, name+".png"), title, x, "heap, MB", 1.5*slices.Max(h.MB), plot.Curve{Xs: h.Done, Ys: h.MB})
}

// measured runs an experiment, prints its table, and writes it if there is a folder for it.
// name is that of the results' folder. After an error nothing is printed or written: figures of a run that failed are
// none. draw adds pictures to the folder.
func measured(cmd *cobra.Command, name, out string, run func(context.Context, *record.Recorder) error, draw ...func(dir string) error) error {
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
