// Package jobcmd implements `forebay job` and `forebay policy`, and watches the jobs that other
// commands submit.
package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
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
		Long: `Submit and manage jobs. A job applies one operation to whole directory trees. It runs on the workers,
and survives worker failures and master failover without repeating finished work.

The commands 'forebay fs load', 'free', 'persist', 'cp', 'mv' and 'rm' submit most jobs. For the jobs
of a FUSE mount, run the command in the mount, or give -m with its path. If you have only one mount
and no cluster, neither is needed.`,
		Example: "  forebay fs load /dataset --background\n  forebay job ls\n  forebay job watch 1",
	}, jobSubmitCommand(con, dialer, h),
		jobListCommand(con, dialer, "ls", "List queued, running and paused jobs", false),
		jobListCommand(con, dialer, "history", "List finished jobs", true),
		jobStatCommand(con, dialer, h), jobWatchCommand(con, dialer, h),
		jobControlCommand(con, dialer, "cancel", "Cancel jobs, keeping the work that they have done",
			pb.ControlJobRequest_CANCEL),
		jobControlCommand(con, dialer, "pause", "Pause jobs", pb.ControlJobRequest_PAUSE),
		jobControlCommand(con, dialer, "resume", "Resume paused jobs", pb.ControlJobRequest_RESUME))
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
		RunE: dialer.RunOn(connection.NoPaths, func(ctx context.Context, c *client.Client, _ []string) error {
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
	return dialer.RunOn(connection.NoPaths, func(ctx context.Context, c *client.Client, args []string) error {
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

// PollInterval is the longest time between status requests while waiting for a job or a worker.
const PollInterval = 300 * time.Millisecond

const (
	// firstPoll is the first pause while waiting for a job. The pauses grow, so that a short job is
	// not delayed.
	firstPoll = 5 * time.Millisecond
	// noExecutorNotice is how long a job waits for an executor before the user is told.
	noExecutorNotice = 2 * time.Second
	// noExecutorLimit is how long a command waits for an executor to start its own job. It lets
	// executors find a new leader.
	noExecutorLimit = 15 * time.Second
	noExecutorText  = "no worker is running jobs: start one, or check 'forebay admin report' and executor.tasks"
)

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
	return (&watcher{con: con, h: h}).await(ctx, c, id)
}

// watcher shows the progress of one job.
type watcher struct {
	con *console.Console
	h   host.Host
	// mayGiveUp makes await return errNoExecutor if no executor starts the job.
	mayGiveUp bool

	bar         *progressbar.ProgressBar
	idleSince   time.Time // since when the job has lacked an executor, or zero
	toldIdle    bool
	toldRetries bool
}

var errNoExecutor = errors.New("no executor")

// await implements Await.
func (w *watcher) await(ctx context.Context, c *client.Client, id uint64) (*pb.Job, error) {
	defer w.clearBar()

	for pause := firstPoll; ; pause = min(pause+pause/4, PollInterval) {
		j, err := admin.For(c).Job(ctx, id)
		if err == nil && j.Finished != 0 {
			return j, nil
		}

		if err == nil {
			err = w.explainDelay(j)
		}
		if err == nil {
			w.drawBar(j)
			err = w.h.Sleep(ctx, pause)
		}

		if ctx.Err() != nil {
			return nil, dfs.Errorf(dfs.Canceled, "watch job", "",
				"job %d is still running: `forebay job cancel %d` cancels it", id, id)
		} else if err != nil {
			return nil, err
		}
	}
}

// explainDelay tells the user, once for each reason, why the job may not be making progress.
func (w *watcher) explainDelay(j *pb.Job) error {
	if j.LastRetry != "" && !w.toldRetries && !w.con.Quiet {
		w.toldRetries = true
		w.tell("job %d is retrying: %s", j.Id, console.Escape(j.LastRetry))
	}

	if !j.NoExecutor {
		w.idleSince = time.Time{}
		return nil
	}
	if w.idleSince.IsZero() {
		w.idleSince = w.h.Now()
	}

	idle := w.h.Now().Sub(w.idleSince)
	if idle >= noExecutorNotice && !w.toldIdle {
		w.toldIdle = true
		w.tell("job %d is waiting, because %s", j.Id, noExecutorText)
	}
	if idle >= noExecutorLimit && w.mayGiveUp && j.Started == 0 {
		return errNoExecutor
	}
	return nil
}

// tell prints a line to standard error.
func (w *watcher) tell(format string, args ...any) {
	w.clearBar()
	fmt.Fprintf(w.con.Err, "forebay: "+format+"\n", args...)
}

func (w *watcher) clearBar() {
	if w.bar != nil {
		_ = w.bar.Clear() // Drawing errors are harmless.
	}
}

// drawBar updates the progress bar, if standard error is a terminal.
func (w *watcher) drawBar(j *pb.Job) {
	if w.con.Quiet || w.con.AsJSON() || !console.IsTerminal(w.con.Err) {
		return
	}

	if w.bar == nil {
		w.bar = progressbar.NewOptions64(max(j.Counts.Found, 1), progressbar.OptionSetWriter(w.con.Err),
			progressbar.OptionClearOnFinish(),
			progressbar.OptionFullWidth(), progressbar.OptionShowCount(), progressbar.OptionShowIts(),
			progressbar.OptionSetItsString("files"),
			progressbar.OptionSetPredictTime(true))
	}

	w.bar.Describe(BarText(j))
	w.bar.ChangeMax64(max(j.Counts.Found, j.Counts.Done+j.Counts.Failed, 1))
	// Keep the bar below 100% while the job runs, because a full bar erases itself.
	_ = w.bar.Set64(min(j.Counts.Done+j.Counts.Failed, max(j.Counts.Found-1, 0)))
}

// BarText returns the label of a job's progress bar.
func BarText(j *pb.Job) string {
	text := fmt.Sprintf("%s %s", j.Spec.Kind, console.BytesText(j.Counts.Bytes, true))
	if pass := admin.MigrationPass(j); pass != "" {
		text += ", " + pass + " pass"
	}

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
	if pass := admin.MigrationPass(j); pass != "" && j.State != pb.JobState_JOB_DONE {
		con.Printf(" in the %s pass", pass)
	}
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
