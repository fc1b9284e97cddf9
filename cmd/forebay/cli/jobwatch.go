package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// watchPause is between two questions about a job.
// Somebody who watches costs the master about three questions a second, and is told of an end with hardly a delay.
const watchPause = 300 * time.Millisecond

// jobWatchCommand waits for one job after the other: the last end is known when all have ended, whatever their order is.
func (a *app) jobWatchCommand() *cobra.Command {
	return &cobra.Command{
		Use: "watch ID...", Short: "Wait for jobs to end: exit code 1 if one has failed", Args: cobra.MinimumNArgs(1),
		Long: "Wait for jobs to end, with a bar on a terminal, and print what became of them. Exit code 1 when one failed or was cancelled.\n" +
			"Ctrl-C ends the wait, not the job.",
		Example: "  forebay job watch 12 && ./train",
		RunE: a.onJobs(func(ctx context.Context, c *client.Client, id uint64) error {
			return a.watchJob(ctx, c, id)
		}),
	}
}

// watchJob follows a job to its end. Masters that are away for a while do not end it: the client asks until its time is over, and
// then there is a reason to tell.
// Without a terminal, with --quiet and with JSON it says nothing before the end. An interrupt has the exit code of one,
// and its message says that the job goes on: who types Ctrl-C may believe to have ended it.
func (a *app) watchJob(ctx context.Context, c *client.Client, id uint64) error {
	var bar *progressbar.ProgressBar
	for {
		j, err := c.Job(ctx, id)
		if err != nil {
			return err
		}
		if j.Finished != 0 {
			if bar != nil {
				_ = bar.Clear() // a bar that cannot be drawn is no reason to fail
			}
			return a.jobEnded(j)
		}
		if bar == nil && !a.flags.quiet && !a.asJSON() && isTerminal(a.Err) {
			bar = progressbar.NewOptions64(max(j.Counts.Found, 1), progressbar.OptionSetWriter(a.Err), progressbar.OptionClearOnFinish(),
				progressbar.OptionFullWidth(), progressbar.OptionShowCount(), progressbar.OptionShowIts(), progressbar.OptionSetItsString("files"),
				progressbar.OptionSetPredictTime(true))
		}
		if bar != nil {
			bar.Describe(barText(j))
			bar.ChangeMax64(max(j.Counts.Found, j.Counts.Done+j.Counts.Failed, 1))
			_ = bar.Set64(min(j.Counts.Done+j.Counts.Failed, max(j.Counts.Found-1, 0))) // a full bar would be wiped before the end
		}
		if err := a.h.Sleep(ctx, watchPause); err != nil {
			return dfs.Errorf(dfs.Canceled, "watch job", "", "job %d goes on: `forebay job cancel %d` ends it", id, id)
		}
	}
}

// barText stands before a bar: what bytes are moved, and whether it stands still.
func barText(j *pb.Job) string {
	text := fmt.Sprintf("%s %s", j.Spec.Kind, bytesText(j.Counts.Bytes, true))
	if j.State != pb.JobState_JOB_RUNNING {
		text += " (" + jobState(j) + ")"
	} else if n := j.Counts.Retries; n > 0 {
		text += fmt.Sprintf(" (retries: %d, see job stat %d)", n, j.Id)
	}
	return text
}

// jobEnded prints a job that has ended. One that did not succeed is what a script would stop at.
func (a *app) jobEnded(j *pb.Job) error {
	if err := a.printJob(j); err != nil {
		return err
	}
	if j.State != pb.JobState_JOB_DONE {
		// Marked as printed, since failures.add would print the word "false" for it. exit finds errFalse behind the
		// mark.
		return printed{errFalse}
	}
	return nil
}

// printJob tells all about one job.
// The counts of a running job have in them what its tasks have reported so far, and may go down again when one of these
// is lost.
func (a *app) printJob(j *pb.Job) error {
	if a.asJSON() {
		return a.printJSON(describeJob(j))
	}
	n := j.Counts
	a.printf("job %d: %s %s", j.Id, escape(j.Spec.Kind), escape(strings.Join(j.Spec.Paths, " ")))
	if j.Spec.Target != "" {
		a.printf(" -> %s", escape(j.Spec.Target))
	}
	a.printf("\n  %s", jobState(j))
	if j.Reason != "" {
		a.printf(": %s", escape(j.Reason))
	}
	if j.Started != 0 {
		end := j.Finished
		if end == 0 {
			end = a.h.Now().UnixNano()
		}
		a.printf(", %v", time.Duration(end-j.Started).Round(time.Millisecond))
	}
	done, moved := "done", "moved"
	if j.Spec.DryRun {
		done, moved = "looked at", "to be moved"
	}
	if j.Spec.Kind == job.Consistency {
		a.printf("\n  %d of %d files agree, %d paths differ, %d were mended; %s of cached data compared\n", n.Done, n.Found, n.Failed, n.Mended, bytesText(n.Bytes, true))
	} else {
		a.printf("\n  %d of %d files %s, %d of them were so before, %d failed; %s %s\n", n.Done, n.Found, done, n.Unchanged, n.Failed, bytesText(n.Bytes, true), moved)
	}
	if j.LastRetry != "" {
		a.printf("  retries of tasks: %d, the last one for: %s\n", n.Retries, escape(j.LastRetry))
	}
	if limits := limitsText(j.Spec); limits != "" {
		a.printf("  at most %s\n", limits)
	}
	if j.Spec.Delete {
		gone := "removed"
		if j.Spec.DryRun {
			gone = "to be removed"
		}
		a.printf("  %s from the target: %d\n", gone, n.Removed)
	}
	for _, p := range j.Planned {
		a.printf("  would %s\n", escape(p))
	}
	for _, p := range j.Problems {
		if text, mended := strings.CutPrefix(p, "mended: "); mended {
			a.printf("  mended: %s\n", escape(text))
			continue
		}
		a.printf("  problem: %s\n", escape(p))
	}
	return nil
}

// limitsText is what a job may move and ask for; "" when it has no limit.
func limitsText(spec *pb.JobSpec) string {
	var parts []string
	if spec.MaxRate > 0 {
		parts = append(parts, bytesText(spec.MaxRate, true)+" a second")
	}
	if spec.MaxRequests > 0 {
		parts = append(parts, fmt.Sprintf("%d requests a second to under stores", spec.MaxRequests))
	}
	return strings.Join(parts, ", ")
}
