// Package jobcmd implements `forebay job` and `forebay policy`, and watches the jobs that other
// commands submit.
package jobcmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/localfile"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// Command returns the job command.
func Command(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return cmdline.Group(&cobra.Command{
		Use: "job", Short: "Submit and manage background jobs",
		Long: `Submit and manage jobs. A job applies one operation, such as load or copy, to whole directory trees.
It runs in the background on the workers and continues after this command exits. It survives
worker failures and master failover without repeating finished work.`,
		Example: "  forebay job submit load /dataset --replicas 2\n  forebay job ls\n  forebay job watch 1",
	}, jobSubmitCommand(con, dialer, h),
		jobListCommand(con, dialer, "ls", "List queued, running and paused jobs", false),
		jobListCommand(con, dialer, "history", "List finished jobs", true),
		jobStatCommand(con, dialer, h), jobWatchCommand(con, dialer, h),
		jobControlCommand(con, dialer, "cancel", "Cancel jobs, keeping the work that they have done",
			pb.ControlJobRequest_CANCEL),
		jobControlCommand(con, dialer, "pause", "Pause jobs", pb.ControlJobRequest_PAUSE),
		jobControlCommand(con, dialer, "resume", "Resume paused jobs", pb.ControlJobRequest_RESUME))
}

// syncKind describes "job submit sync". The master has no such job kind; the command submits a copy
// job with Delete set.
var syncKind = job.Kind{
	Name: "sync", Short: "make one tree identical to another by copying and deleting", HasTarget: true,
}

// jobHelp holds the long help texts of job kinds. jobKindCommand builds those that are missing
// here.
var jobHelp = map[string]string{
	job.Load: `Cache files ahead of time, so that their first read is fast. The command submits a background job
in which the workers fetch the files from the under store, and prints the job's ID.

With --metadata-only, the master imports the store's listing in bulk. Running the job again brings the
namespace up to date with the under store.`,
	job.Remove: `Remove a directory tree from Forebay and from its under store. The command submits a background
job and prints its ID. The workers remove the files, and then the directories. Canceling the job does
not bring back what it has removed.`,
	job.Free: `Free cache space by dropping the workers' cached copies of files. The files remain in the under
store, and files that are not there yet stay cached. The command submits a background job and
prints its ID.`,
	job.Persist: `Write files that exist only in the workers' cache to the under store, so that they survive the
loss of those workers. The command submits a background job and prints its ID.`,
	job.Replicate: `Copy files to more workers, until each block is cached on as many workers as --replicas or the
file's own minimum requires (see 'forebay fs set-replication'). The command submits a background
job and prints its ID.`,
}

var jobExamples = map[string]string{
	job.Load: "  forebay job submit load /dataset --watch\n  forebay job submit load '/logs/2026-*/*.parquet' " +
		"--replicas 2\n" +
		"  forebay job submit load --metadata-only /bucket\n  forebay job submit load /bucket --max-rate 100MiB " +
		"--max-requests 500",
	job.Remove:    "  forebay job submit remove /bucket/tmp --max-requests 1000",
	job.Free:      "  forebay job submit free /old-dataset",
	job.Persist:   "  forebay job submit persist /results --watch\n  forebay job submit free /results --after 12",
	job.Replicate: "  forebay job submit replicate /hot --replicas 3",
	job.Copy: "  forebay job submit copy /bucket/data /nfs/data\n  forebay job submit copy /bucket/data /nfs/data " +
		"--delete --dry-run --watch\n" +
		"  forebay job submit copy /bucket/data /nfs/data --delete --verify",
	syncKind.Name: "  forebay job submit sync /bucket/data /nfs/data --dry-run --watch\n  forebay job submit sync " +
		"/bucket/data /nfs/data",
	job.Consistency: "  forebay job submit check / --watch\n  forebay job submit check /bucket --data --repair " +
		"--max-rate 200MiB --watch",
	job.Move: "  forebay job submit move /nfs/2025 /cold/2025 --watch",
}

// deleteHelp describes, per job kind, what happens to files that exist only in the target.
var deleteHelp = map[string]string{
	job.Copy: "Files that exist only in TARGET are kept. With --delete they are removed, but only after\nall other " +
		"files were copied and the source's under store confirms that they do not exist there.",
	syncKind.Name: "Files that exist only in TARGET are removed after every file was copied. This is the same " +
		"as\n`copy --delete`, and the job is listed as a copy.",
	job.Move: "Files that exist only in TARGET are kept.",
}

// jobKindCommand returns the submit subcommand for one job kind. The master validates paths and
// permissions before it creates the job.
func jobKindCommand(con *console.Console, dialer *connection.Dialer, h host.Host, k job.Kind) *cobra.Command {
	spec := &pb.JobSpec{Kind: k.Name}
	if k == syncKind {
		spec.Kind, spec.Delete = job.Copy, true
	}

	watch := false
	cmd := &cobra.Command{
		Use: k.Name + " PATH...", Short: strings.ToUpper(k.Short[:1]) + k.Short[1:], Args: cobra.MinimumNArgs(1),
		Long: jobHelp[k.Name], Example: jobExamples[k.Name],
	}
	f := cmd.Flags()
	f.BoolVarP(&watch, "watch", "w", false, "wait for the job to finish, like 'job watch'")
	f.Int32Var(&spec.Priority, "priority", 0,
		"1 runs this job before your other jobs, and -1 after them; other users' jobs are not affected")
	f.Uint64Var(&spec.After, "after", 0,
		"start only after the job with this `ID` has succeeded; the paths need not exist until then")

	rate := ""
	if k.Name != job.Free { // A free job transfers no data.
		f.StringVar(&rate, "max-rate", "", "limit the whole job to this many `bytes` per second, such as 100MiB")
		f.Int32Var(&spec.MaxRequests, "max-requests", 0,
			"limit the whole job to this many under-store requests per second")
	}

	switch k.Name {
	case job.Load, job.Replicate:
		f.Int32Var(&spec.Replicas, "replicas", 0,
			"`number` of workers that should cache each block (default: each file's minimum replication)")
	case job.Free:
		f.BoolVarP(&spec.Force, "force", "f", false, "also free pinned files")
	case job.Remove:
		f.BoolVarP(&spec.Force, "force", "f", false,
			"also remove what other programs have added to the under store since its directories were listed")
		cmd.Use = k.Name + " PATH"
		cmd.Args = cobra.ExactArgs(1)
	}

	if k.Name == job.Load {
		f.BoolVar(&spec.MetadataOnly, "metadata-only", false, "load metadata but not file contents")
		f.StringVar(&spec.Inventory, "inventory", "", "with --metadata-only, "+cmdline.InventoryUsage)
	}

	if k.HasTarget {
		cmd.Use = k.Name + " SOURCE TARGET"
		cmd.Args = cobra.ExactArgs(2)
		cmd.Long = cmd.Short +
			".\n\nSOURCE becomes TARGET; it is not placed inside TARGET. Files in TARGET that differ are replaced.\n" +
			deleteHelp[k.Name] + "\n" +
			"Modes, times and extended attributes are preserved, and so are owners if you are the superuser."
		f.BoolVar(&spec.DryRun, "dry-run", false, "change nothing; count the actions and print the first few")
		f.BoolVar(&spec.Verify, "verify", false,
			"compare checksums of both sides, including files that were already copied")
	}

	if k.Name == job.Consistency {
		cmd.Long = cmd.Short + ".\n\n" +
			`The job reports each file that exists only in Forebay's namespace or only in the under store, or
that differs between the two. If there are any, the job fails and 'job watch' exits with 1. Files
that have not been written to the under store yet do not count as differences.

With --repair, the job updates the namespace from the under store and drops cached copies that
differ. A file that has vanished from the under store is reported, but is not removed while a
worker still caches any part of it.`
		f.BoolVar(&spec.Repair, "repair", false, "repair the differences that can be repaired without losing data")
		f.BoolVar(&spec.Data, "data", false, "also compare all cached data with the under store")
	}

	if k.HasTarget || k.Name == job.Load || k.Name == job.Consistency {
		f.BoolVar(&spec.SkipUnmappable, "skip-unmappable", false, cmdline.SkipUnmappableUsage)
	}
	if k.Name == job.Copy {
		f.BoolVar(&spec.Delete, "delete", false, "after copying, remove files that exist only in TARGET")
	}

	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) (err error) {
		spec.MaxRate, err = cmdline.SizeFlag(rate)
		if err != nil {
			return dfs.Wrap(err, "read --max-rate", rate)
		}

		spec.Paths = args
		if k.HasTarget {
			spec.Paths, spec.Target = args[:1], args[1]
		}

		j, err := admin.For(c).SubmitJob(ctx, spec)
		if err != nil {
			return err
		}

		if watch {
			return Watch(ctx, con, h, c, j.Id)
		}
		return PrintSubmitted(con, j)
	})

	if k.Name == job.Load {
		addFromFile(con, cmd)
	}
	return cmd
}

// PrintSubmitted prints the ID of a new job.
func PrintSubmitted(con *console.Console, j *pb.Job) error {
	if con.AsJSON() {
		return con.PrintJSON(admin.DescribeJob(j))
	}
	con.Printf("%d\n", j.Id)
	return nil
}

// jobListCommand returns the command "job ls" or, if ended is set, the command "job history". Both
// print the newest job first. Only the superuser sees other users' jobs.
func jobListCommand(con *console.Console, dialer *connection.Dialer, use, short string, ended bool) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs, Example: "  forebay job " + use + " --json",
		RunE: dialer.Run(func(ctx context.Context, c *client.Client, _ []string) error {
			out := con.NewListing()
			defer out.End()

			if !con.AsJSON() {
				con.Printf(jobColumns, "ID", "KIND", "STATE", "USER", "DONE/FOUND", "FAILED", "BYTES", "PATHS")
			}

			for j, err := range admin.For(c).Jobs(ctx, ended) {
				if err != nil {
					return err
				}
				if err := out.Add(admin.DescribeJob(j), func(w io.Writer) { jobLine(w, j) }); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// jobColumns is the format of a row in a job list. The column widths are fixed, because rows are
// printed as they arrive. Longer values are not truncated.
const jobColumns = "%-6v  %-9v  %-8v  %-10v  %-16v  %-7v  %-9v  %v\n"

// jobLine writes one row of a job list. A "+" after the file count means that the job is still
// listing directories and may find more files.
func jobLine(w io.Writer, j *pb.Job) {
	n, more := j.Counts, "+"
	if j.Listed {
		more = ""
	}

	where := strings.Join(j.Spec.Paths, " ")
	if j.Spec.Target != "" {
		where += " -> " + j.Spec.Target
	}

	fmt.Fprintf(w, jobColumns, j.Id, console.Escape(j.Spec.Kind), admin.JobState(j), console.Escape(j.Owner.GetUser()),
		fmt.Sprintf("%d/%d%s", n.GetDone(), n.GetFound(), more),
		n.GetFailed(), console.BytesText(n.GetBytes(), true), console.Escape(where))
}

// onJobs returns a RunE function that calls do for each job ID argument. It prints errors and
// continues.
func onJobs(
	con *console.Console, dialer *connection.Dialer, do func(ctx context.Context, c *client.Client, id uint64) error,
) cmdline.RunFunc {
	return dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
		var failed console.Failures
		for _, text := range args {
			id, err := strconv.ParseUint(text, 10, 64)
			if err != nil {
				err = dfs.Errorf(dfs.InvalidArgument, "parse job ID", text, "want a number: see `forebay job ls`")
			} else {
				err = do(ctx, c, id)
			}
			failed.Add(con, err)
		}
		return failed.Result()
	})
}

// jobStatCommand returns the job stat command, which exits with 0 even if the job has failed.
func jobStatCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "stat ID...", Short: "Show the state and progress of jobs", Args: cobra.MinimumNArgs(1),
		Example: "  forebay job stat 12",
		RunE: onJobs(con, dialer, func(ctx context.Context, c *client.Client, id uint64) error {
			j, err := admin.For(c).Job(ctx, id)
			if err != nil {
				return err
			}
			return PrintJob(con, h, j)
		}),
	}
}

// jobControlCommand applies action to each job and prints its new state.
func jobControlCommand(
	con *console.Console, dialer *connection.Dialer, use, short string, action pb.ControlJobRequest_Action,
) *cobra.Command {
	return &cobra.Command{
		Use: use + " ID...", Short: short, Args: cobra.MinimumNArgs(1), Example: "  forebay job " + use + " 12",
		RunE: onJobs(con, dialer, func(ctx context.Context, c *client.Client, id uint64) error {
			j, err := admin.For(c).ControlJob(ctx, id, action)
			if err != nil {
				return err
			}
			if con.AsJSON() {
				return con.PrintJSON(admin.DescribeJob(j))
			}
			con.Printf("job %d: %s\n", j.Id, admin.JobState(j))
			return nil
		}),
	}
}

// MaxListBytes bounds the input of --from-file to about a million paths.
const MaxListBytes = 64 << 20

// addFromFile adds --from-file to cmd, which appends a file's lines to the arguments. The paths are
// split into as many jobs as needed. One failed submission does not stop the rest unless the
// cluster is unreachable.
func addFromFile(con *console.Console, cmd *cobra.Command) {
	name := cmd.Flags().String("from-file", "",
		"read more paths from this local `file` (- for standard input), one per line; submits one job per 1,000 paths")
	check, run := cmd.Args, cmd.RunE
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *name != "" {
			return nil
		}
		return check(cmd, args)
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *name == "" {
			return run(cmd, args)
		}

		listed, err := readList(con, *name)
		if err != nil {
			return dfs.Wrap(err, "read --from-file", *name)
		}

		var failed console.Failures
		for paths := append(args, listed...); ; {
			n := pathsPerJob(paths)
			err := run(cmd, paths[:n])
			failed.Add(con, err)
			paths = paths[n:]
			if len(paths) == 0 || cmd.Context().Err() != nil || dfs.IsKind(err, dfs.Unavailable) ||
				dfs.IsKind(err, dfs.DeadlineExceeded) {
				return failed.Result()
			}
		}
	}
}

// pathsPerJob returns how many of the leading paths fit into one job.
func pathsPerJob(paths []string) (n int) {
	for bytes := 0; n < min(len(paths), job.MaxPaths); n++ {
		bytes += len(paths[n])
		if bytes > job.MaxPathBytes && n > 0 {
			break
		}
	}
	return n
}

// readList returns the non-empty lines of a file. Spaces are part of the names.
func readList(con *console.Console, name string) ([]string, error) {
	in := con.In
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, localfile.Error("open", name, err)
		}
		defer func() { _ = f.Close() }()
		in = f
	}

	text, err := io.ReadAll(io.LimitReader(in, MaxListBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > MaxListBytes {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read list", name,
			"it is too long: split it, or name directories or patterns")
	}

	paths := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' })
	for _, p := range paths {
		if _, err := dfs.ParsePath(p); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// PollInterval is the time between status requests while waiting for a job or a worker.
const PollInterval = 300 * time.Millisecond

func jobWatchCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "watch ID...", Short: "Wait for jobs to finish", Args: cobra.MinimumNArgs(1),
		Long: `Wait for jobs to finish, and print their results. The exit code is 1 if a job failed or was
canceled. Ctrl-C stops waiting but does not cancel the job.`,
		Example: "  forebay job watch 12 && ./train",
		RunE: onJobs(con, dialer, func(ctx context.Context, c *client.Client, id uint64) error {
			return Watch(ctx, con, h, c, id)
		}),
	}
}

// Watch waits for a job, and prints the result.
func Watch(ctx context.Context, con *console.Console, h host.Host, c *client.Client, id uint64) error {
	j, err := Await(ctx, con, h, c, id)
	if err != nil {
		return err
	}
	return jobEnded(con, h, j)
}

// Await polls a job until it finishes. On a terminal it shows a progress bar. It survives a master
// failover, because the client retries each request.
func Await(ctx context.Context, con *console.Console, h host.Host, c *client.Client, id uint64) (*pb.Job, error) {
	var bar *progressbar.ProgressBar
	for {
		j, err := admin.For(c).Job(ctx, id)
		if err != nil {
			return nil, err
		}

		if j.Finished != 0 {
			if bar != nil {
				_ = bar.Clear() // Drawing errors are harmless.
			}
			return j, nil
		}

		if bar == nil && !con.Quiet && !con.AsJSON() && console.IsTerminal(con.Err) {
			bar = progressbar.NewOptions64(max(j.Counts.Found, 1), progressbar.OptionSetWriter(con.Err),
				progressbar.OptionClearOnFinish(),
				progressbar.OptionFullWidth(), progressbar.OptionShowCount(), progressbar.OptionShowIts(),
				progressbar.OptionSetItsString("files"),
				progressbar.OptionSetPredictTime(true))
		}

		if bar != nil {
			bar.Describe(BarText(j))
			bar.ChangeMax64(max(j.Counts.Found, j.Counts.Done+j.Counts.Failed, 1))
			// Keep the bar below 100% while the job runs, because a full bar erases itself.
			_ = bar.Set64(min(j.Counts.Done+j.Counts.Failed, max(j.Counts.Found-1, 0)))
		}

		if err := h.Sleep(ctx, PollInterval); err != nil {
			return nil, dfs.Errorf(dfs.Canceled, "watch job", "",
				"job %d is still running: `forebay job cancel %d` cancels it", id, id)
		}
	}
}

// BarText returns the label of a job's progress bar.
func BarText(j *pb.Job) string {
	text := fmt.Sprintf("%s %s", j.Spec.Kind, console.BytesText(j.Counts.Bytes, true))
	if j.State != pb.JobState_JOB_RUNNING {
		text += " (" + admin.JobState(j) + ")"
	} else if n := j.Counts.Retries; n > 0 {
		text += fmt.Sprintf(" (retries: %d, see job stat %d)", n, j.Id)
	}
	return text
}

// jobEnded prints a finished job, and returns an error unless it succeeded.
func jobEnded(con *console.Console, h host.Host, j *pb.Job) error {
	if err := PrintJob(con, h, j); err != nil {
		return err
	}
	if j.State != pb.JobState_JOB_DONE {
		// Mark the error as printed, or failures.add would print the word "false".
		return console.MarkPrinted(exitcode.ErrFalse)
	}
	return nil
}

// PrintJob prints the details of a job. The counts of a running job can decrease between calls, if
// a worker fails and its unfinished task is run again.
func PrintJob(con *console.Console, h host.Host, j *pb.Job) error {
	if con.AsJSON() {
		return con.PrintJSON(admin.DescribeJob(j))
	}

	n := j.Counts
	con.Printf("job %d: %s %s", j.Id, console.Escape(j.Spec.Kind), console.Escape(strings.Join(j.Spec.Paths, " ")))
	if j.Spec.Target != "" {
		con.Printf(" -> %s", console.Escape(j.Spec.Target))
	}

	con.Printf("\n  %s", admin.JobState(j))
	if j.Reason != "" {
		con.Printf(": %s", console.Escape(j.Reason))
	}

	if j.Started != 0 {
		end := j.Finished
		if end == 0 {
			end = h.Now().UnixNano()
		}
		con.Printf(", %v", time.Duration(end-j.Started).Round(time.Millisecond))
	}

	done, moved := "done", "transferred"
	if j.Spec.DryRun {
		done, moved = "examined", "to transfer"
	}

	if j.Spec.Kind == job.Consistency {
		con.Printf("\n  %d of %d files agree, %d paths differ, %d were repaired; %s of cached data compared\n",
			n.Done, n.Found, n.Failed, n.Repaired, console.BytesText(n.Bytes, true))
	} else {
		con.Printf("\n  %d of %d files %s, %d unchanged, %d failed; %s %s\n",
			n.Done, n.Found, done, n.Unchanged, n.Failed, console.BytesText(n.Bytes, true), moved)
	}

	if s := admin.DescribeSnapshotJob(j); s != nil {
		con.Printf("  %s has the digest %s\n", console.Escape(string(s.Path)), s.Digest)
	}
	if n.Vanished > 0 {
		con.Printf("  removed before the job reached them: %d\n", n.Vanished)
	}
	if j.LastRetry != "" {
		con.Printf("  task retries: %d; latest error: %s\n", n.Retries, console.Escape(j.LastRetry))
	}
	if limits := limitsText(j.Spec); limits != "" {
		con.Printf("  at most %s\n", limits)
	}

	if j.Spec.Delete {
		gone := "removed"
		if j.Spec.DryRun {
			gone = "to be removed"
		}
		con.Printf("  %s from the target: %d\n", gone, n.Removed)
	}

	for _, p := range j.Planned {
		con.Printf("  would %s\n", console.Escape(p))
	}

	for _, p := range j.Problems {
		if text, repaired := strings.CutPrefix(p, "repaired: "); repaired {
			con.Printf("  repaired: %s\n", console.Escape(text))
			continue
		}
		con.Printf("  problem: %s\n", console.Escape(p))
	}
	return nil
}

// limitsText describes a job's rate limits, or returns "" if it has none.
func limitsText(spec *pb.JobSpec) string {
	var parts []string
	if spec.MaxRate > 0 {
		parts = append(parts, console.BytesText(spec.MaxRate, true)+" per second")
	}
	if spec.MaxRequests > 0 {
		parts = append(parts, fmt.Sprintf("%d under-store requests per second", spec.MaxRequests))
	}
	return strings.Join(parts, ", ")
}

// jobSubmitCommand returns the job submit command. It has one subcommand per job kind, each with
// only the flags that apply to that kind.
func jobSubmitCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	submit := &cobra.Command{
		Use: "submit", Short: "Submit a job and print its ID",
		Long: `Submit a background job and print its ID. The job runs with your permissions.

Each PATH is a file, a directory tree, or a quoted glob pattern: * and ? match within one name,
and [ab] matches one of several characters.`,
	}

	var kinds []*cobra.Command
	for _, k := range job.Kinds {
		if !k.System && !k.Snapshot && k.Name != job.SetAttributes { // Other commands submit those.
			kinds = append(kinds, jobKindCommand(con, dialer, h, k))
		}
	}
	return cmdline.Group(submit, append(kinds, jobKindCommand(con, dialer, h, syncKind))...)
}
