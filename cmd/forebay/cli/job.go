package cli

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

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// jobCommand holds what concerns jobs. They run on the cluster: a command that ends, or is interrupted, changes nothing about them.
func jobCommand(a *app) *cobra.Command {
	return group(&cobra.Command{
		Use: "job", Short: "Have the cluster work in the background",
		Long: "A job is work on whole trees that workers do in the background: it goes on when this command has ended, when workers\n" +
			"die, and when another master takes over. What a job has done it does not do again.",
		Example: "  forebay job submit load /dataset --replicas 2\n  forebay job ls\n  forebay job watch 1",
	}, jobSubmitCommand(a), jobListCommand(a, "ls", "List jobs that have not ended", false), jobListCommand(a, "history", "List jobs that have ended", true),
		jobStatCommand(a), jobWatchCommand(a),
		jobControlCommand(a, "cancel", "End jobs; what they have done stays", pb.ControlJobRequest_CANCEL),
		jobControlCommand(a, "pause", "Have jobs stand still until they are resumed", pb.ControlJobRequest_PAUSE),
		jobControlCommand(a, "resume", "Let paused jobs go on", pb.ControlJobRequest_RESUME))
}

// jobInfo is a job as JSON has it. Scripts depend on its names: append only. Times are null before they come.
// Counts are of files, but for foundBytes and bytes (moved, retries included), removed (entries that --delete took from
// the target) and tasks, which are the open ones. done has the unchanged files in it; found grows until listed is true.
type jobInfo struct {
	ID         uint64     `json:"id"`
	Kind       string     `json:"kind"`
	State      string     `json:"state"`
	Reason     string     `json:"reason,omitempty"`
	Paths      []string   `json:"paths"`
	Target     string     `json:"target,omitempty"`
	User       string     `json:"user"`
	Created    *time.Time `json:"created"`
	Started    *time.Time `json:"started"`
	Finished   *time.Time `json:"finished"`
	Listed     bool       `json:"listed"` // all of its files are found
	Found      int64      `json:"found"`
	FoundBytes int64      `json:"foundBytes"`
	Done       int64      `json:"done"`
	Unchanged  int64      `json:"unchanged"`
	Failed     int64      `json:"failed"`
	Bytes      int64      `json:"bytes"`
	Retries    int64      `json:"retries"`
	Tasks      int32      `json:"tasks"`
	Running    int32      `json:"running"`
	Problems   []string   `json:"problems,omitempty"`
	Removed    int64      `json:"removed"`
	Mended     int64      `json:"repaired,omitempty"` // differences, by a check that repairs
	Priority   int32      `json:"priority"`
	After      uint64     `json:"after,omitempty"`
	Planned    []string   `json:"planned,omitempty"` // by a dry run: the first things
	MaxRate    int64      `json:"maxRate,omitempty"` // bytes a second
	MaxReqs    int32      `json:"maxRequests,omitempty"`
	LastRetry  string     `json:"lastRetry,omitempty"` // why a task was tried again last
}

// describeJob is the JSON form of a job. What a master of another version leaves out of one is zero here.
func describeJob(j *pb.Job) jobInfo {
	at := func(nanos int64) *time.Time {
		if nanos == 0 {
			return nil
		}
		return new(time.Unix(0, nanos).UTC())
	}
	n := j.GetCounts()
	return jobInfo{
		ID: j.Id, Kind: j.GetSpec().GetKind(), State: jobState(j), Reason: j.Reason, Paths: j.GetSpec().GetPaths(), Target: j.GetSpec().GetTarget(),
		User: j.GetOwner().GetUser(), Created: at(j.Created), Started: at(j.Started), Finished: at(j.Finished), Listed: j.Listed,
		Found: n.GetFound(), FoundBytes: n.GetFoundBytes(), Done: n.GetDone(), Unchanged: n.GetUnchanged(), Failed: n.GetFailed(), Bytes: n.GetBytes(),
		Retries: n.GetRetries(), Tasks: j.Tasks, Running: j.Running, Problems: j.Problems, Removed: n.GetRemoved(), Mended: n.GetMended(), Planned: j.Planned,
		Priority: j.GetSpec().GetPriority(), After: j.GetSpec().GetAfter(), MaxRate: j.GetSpec().GetMaxRate(), MaxReqs: j.GetSpec().GetMaxRequests(),
		LastRetry: j.LastRetry,
	}
}

// jobState is the state's word, in small letters.
// A state from a newer master reads as its number.
func jobState(j *pb.Job) string { return strings.ToLower(strings.TrimPrefix(j.State.String(), "JOB_")) }

// jobSubmitCommand has a command for each kind, so that each explains itself and refuses what it has no use for.
func jobSubmitCommand(a *app) *cobra.Command {
	submit := &cobra.Command{
		Use: "submit", Short: "Submit a job, and print its number",
		Long: "Submit a job. Paths are files, directories with everything below them, or patterns in quotes: * and ? match within a name,\n" +
			"[ab] one of several letters. The job acts with your rights.",
	}
	var kinds []*cobra.Command
	for _, k := range job.Kinds {
		if !k.Own {
			kinds = append(kinds, jobKindCommand(a, k))
		}
	}
	return group(submit, append(kinds, jobKindCommand(a, syncKind))...)
}

// syncKind is a kind for people alone: to the cluster it is a copy that deletes.
var syncKind = job.Kind{Name: "sync", Short: "make a tree the same as another: copy what differs, and remove what only the target has", Moves: true}

// jobExamples teach by what people want most.
var jobExamples = map[string]string{
	job.Load: "  forebay job submit load /dataset --watch\n  forebay job submit load '/logs/2026-*/*.parquet' --replicas 2\n" +
		"  forebay job submit load --metadata-only /bucket\n  forebay job submit load /bucket --max-rate 100MiB --max-requests 500",
	job.Free:      "  forebay job submit free /old-dataset",
	job.Persist:   "  forebay job submit persist /results --watch\n  forebay job submit free /results --after 12",
	job.Replicate: "  forebay job submit replicate /hot --replicas 3",
	job.Balance:   "  forebay job submit balance /dataset --max-rate 200MiB --watch",
	job.Copy: "  forebay job submit copy /bucket/data /nfs/data\n  forebay job submit copy /bucket/data /nfs/data --delete --dry-run --watch\n" +
		"  forebay job submit copy /bucket/data /nfs/data --delete --verify",
	syncKind.Name:   "  forebay job submit sync /bucket/data /nfs/data --dry-run --watch\n  forebay job submit sync /bucket/data /nfs/data",
	job.Consistency: "  forebay job submit check / --watch\n  forebay job submit check /bucket --data --repair --max-rate 200MiB --watch",
	job.Move:        "  forebay job submit move /nfs/2025 /cold/2025 --watch",
}

// deleteHelp says what becomes of what only the target has.
var deleteHelp = map[string]string{
	job.Copy:      "; nothing else there is removed without\n--delete, and with it only when every file was copied and the source's store says of each that it has no such file",
	syncKind.Name: ". What SOURCE has not is removed last,\nwhen every file was copied. It is `copy --delete`, and is listed as a copy",
	job.Move:      "; nothing else there is removed",
}

// jobKindCommand makes the command of one kind, with the flags that mean something to it.
// Flags write into the job as they are read. What none of them sets is 0, and left to the cluster. Whether the paths
// exist, and whether the user may do this to them, the master says before there is a job, so that its error is the
// command's.
func jobKindCommand(a *app, k job.Kind) *cobra.Command {
	spec := &pb.JobSpec{Kind: k.Name}
	if k == syncKind {
		spec.Kind, spec.Delete = job.Copy, true
	}
	watch := false
	cmd := &cobra.Command{
		Use: k.Name + " PATH...", Short: strings.ToUpper(k.Short[:1]) + k.Short[1:], Args: cobra.MinimumNArgs(1), Example: jobExamples[k.Name],
	}
	f := cmd.Flags()
	f.BoolVarP(&watch, "watch", "w", false, "wait for its end, as `job watch` does")
	f.Int32Var(&spec.Priority, "priority", 0, "1: before your other jobs, -1: behind them; other users' turns come all the same")
	f.Uint64Var(&spec.After, "after", 0, "begin when the job of this `number` is done; if that fails, this one does not begin. Paths need not be there before")
	rate := ""
	if k.Name != job.Free { // which moves nothing
		f.StringVar(&rate, "max-rate", "", "move at most so many `bytes` a second, over all workers together, such as 100MiB")
		f.Int32Var(&spec.MaxRequests, "max-requests", 0, "ask under stores for at most so much a second, over all workers together")
	}
	switch k.Name {
	case job.Load, job.Replicate, job.Balance:
		f.Int32Var(&spec.Replicas, "replicas", 0, "how many workers shall have each `block` (default: each file's own least number)")
	case job.Free:
		f.BoolVarP(&spec.Force, "force", "f", false, "pinned files too")
	}
	if k.Name == job.Load {
		f.BoolVar(&spec.MetadataOnly, "metadata-only", false, "leave the files' content where it is")
	}
	if k.Moves {
		cmd.Use, cmd.Args = k.Name+" SOURCE TARGET", cobra.ExactArgs(2)
		cmd.Long = cmd.Short + ".\n\nTARGET is where SOURCE itself is afterwards. Files there that differ are replaced" + deleteHelp[k.Name] + ".\n" +
			"Modes, times and extended attributes go with them, owners if the superuser asks."
		f.BoolVar(&spec.DryRun, "dry-run", false, "only count what would be done, and tell the first of it")
		f.BoolVar(&spec.Verify, "verify", false, "read both sides and compare their checksums, also of files that were copied before")
	}
	if k.Name == job.Consistency {
		cmd.Long = cmd.Short + ".\n\n" +
			"Tells of files that one side has and the other has not, or has otherwise; a job that finds any ends as failed, so that `job watch` has\n" +
			"exit code 1. Files that only workers have yet are no difference. --repair has the namespace follow the under store, and workers drop\n" +
			"copies with other bytes. A file that the under store has lost stays as long as a worker has anything of it, and is told."
		f.BoolVar(&spec.Repair, "repair", false, "mend what can be mended without a loss")
		f.BoolVar(&spec.Data, "data", false, "read all that workers have cached, and compare it with the under store's bytes")
	}
	if k.Moves || k.Name == job.Load || k.Name == job.Consistency {
		f.BoolVar(&spec.SkipUnmappable, "skip-unmappable", false, skipUnmappableUsage)
	}
	if k.Name == job.Copy {
		f.BoolVar(&spec.Delete, "delete", false, "remove from TARGET what SOURCE has not, once everything is copied")
	}
	cmd.RunE = a.run(func(ctx context.Context, c *client.Client, args []string) (err error) {
		if spec.MaxRate, err = sizeFlag(rate); err != nil {
			return dfs.Wrap(err, "read --max-rate", rate)
		}
		spec.Paths = args
		if k.Moves {
			spec.Paths, spec.Target = args[:1], args[1]
		}
		j, err := c.SubmitJob(ctx, spec)
		if err != nil {
			return err
		}
		if watch {
			return watchJob(ctx, a, c, j.Id)
		}
		if a.asJSON() {
			return a.printJSON(describeJob(j))
		}
		a.printf("%d\n", j.Id)
		return nil
	})
	if k.Name == job.Load {
		takeList(a, cmd)
	}
	return cmd
}

// jobListCommand prints jobs as they come, the newest first.
// It goes from the newest down, so that jobs which are submitted meanwhile do not shift what is still to come. Users see
// their own jobs alone, and the superuser all.
func jobListCommand(a *app, use, short string, ended bool) *cobra.Command {
	return &cobra.Command{
		Use: use, Short: short, Args: cobra.NoArgs, Example: "  forebay job " + use + " --json",
		RunE: a.run(func(ctx context.Context, c *client.Client, _ []string) error {
			out := &listing{a: a}
			defer out.end()
			if !a.asJSON() {
				a.printf(jobColumns, "ID", "KIND", "STATE", "USER", "DONE/FOUND", "FAILED", "MOVED", "PATHS")
			}
			for j, err := range c.Jobs(ctx, ended) {
				if err != nil {
					return err
				}
				if err := out.add(describeJob(j), func(w io.Writer) { jobLine(w, j) }); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

// jobColumns are least widths: a long name moves what follows it, and nothing is cut off. Lists come line by line, so
// that the widest cell is not known when the first line is printed.
const jobColumns = "%-6v  %-9v  %-8v  %-10v  %-16v  %-7v  %-9v  %v\n"

// jobLine is a job in a list. A + says that more files may be found.
func jobLine(w io.Writer, j *pb.Job) {
	n, more := j.Counts, "+"
	if j.Listed {
		more = ""
	}
	where := strings.Join(j.Spec.Paths, " ")
	if j.Spec.Target != "" {
		where += " -> " + j.Spec.Target
	}
	fmt.Fprintf(w, jobColumns, j.Id, escape(j.Spec.Kind), jobState(j), escape(j.Owner.GetUser()), fmt.Sprintf("%d/%d%s", n.GetDone(), n.GetFound(), more),
		n.GetFailed(), bytesText(n.GetBytes(), true), escape(where))
}

// onJobs makes a command's RunE that does something for each job, going on after errors.
// An argument that is no number is that argument's error: the others are done all the same.
func (a *app) onJobs(do func(ctx context.Context, c *client.Client, id uint64) error) runFunc {
	return a.run(func(ctx context.Context, c *client.Client, args []string) error {
		var failed failures
		for _, text := range args {
			id, err := strconv.ParseUint(text, 10, 64)
			if err != nil {
				err = dfs.Errorf(dfs.InvalidArgument, "read job", text, "want its number: see `forebay job ls`")
			} else {
				err = do(ctx, c, id)
			}
			failed.add(a, err)
		}
		return failed.result()
	})
}

// jobStatCommand looks once. Its exit code says whether there is such a job, and not how that went: for this there is
// watch.
func jobStatCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "stat ID...", Short: "Tell all about jobs", Args: cobra.MinimumNArgs(1), Example: "  forebay job stat 12",
		RunE: a.onJobs(func(ctx context.Context, c *client.Client, id uint64) error {
			j, err := c.Job(ctx, id)
			if err != nil {
				return err
			}
			return printJob(a, j)
		}),
	}
}

// jobControlCommand says how each job is after it.
func jobControlCommand(a *app, use, short string, action pb.ControlJobRequest_Action) *cobra.Command {
	return &cobra.Command{
		Use: use + " ID...", Short: short, Args: cobra.MinimumNArgs(1), Example: "  forebay job " + use + " 12",
		RunE: a.onJobs(func(ctx context.Context, c *client.Client, id uint64) error {
			j, err := c.ControlJob(ctx, id, action)
			if err != nil {
				return err
			}
			if a.asJSON() {
				return a.printJSON(describeJob(j))
			}
			a.printf("job %d: %s\n", j.Id, jobState(j))
			return nil
		}),
	}
}

// maxListBytes bounds what is read of a list: about a million paths.
const maxListBytes = 64 << 20

// takeList gives a command --from-file, whose lines come behind its arguments. The command is run for one job's worth of them after the other; an error of one
// keeps none of the others from running, unless there is no cluster to ask.
func takeList(a *app, cmd *cobra.Command) {
	name := cmd.Flags().String("from-file", "", "take paths from this local `file` too, one a line; each thousand is a job of its own; -: standard input")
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
		listed, err := readList(a, *name)
		if err != nil {
			return dfs.Wrap(err, "read --from-file", *name)
		}
		var failed failures
		for paths := append(args, listed...); ; {
			n := oneJob(paths)
			err := run(cmd, paths[:n])
			failed.add(a, err)
			if paths = paths[n:]; len(paths) == 0 || cmd.Context().Err() != nil || dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded) {
				return failed.result()
			}
		}
	}
}

// oneJob is how many of the first paths a job takes.
func oneJob(paths []string) (n int) {
	for bytes := 0; n < min(len(paths), job.MaxPaths); n++ {
		if bytes += len(paths[n]); bytes > job.MaxPathBytes && n > 0 {
			break
		}
	}
	return n
}

// readList gives the lines of a file that are not empty. Spaces belong to the names.
func readList(a *app, name string) ([]string, error) {
	in := a.In
	if name != "-" {
		f, err := os.Open(name)
		if err != nil {
			return nil, localError("open", name, err)
		}
		defer func() { _ = f.Close() }() // only read from
		in = f
	}
	text, err := io.ReadAll(io.LimitReader(in, maxListBytes+1))
	if err != nil {
		return nil, err
	}
	if len(text) > maxListBytes {
		return nil, dfs.Errorf(dfs.InvalidArgument, "read list", name, "it is too long: split it, or name directories or patterns")
	}
	paths := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' })
	for _, p := range paths {
		if _, err := dfs.ParsePath(p); err != nil {
			return nil, err
		}
	}
	return paths, nil
}

// watchPause is between two questions about a job.
// Somebody who watches costs the master about three questions a second, and is told of an end with hardly a delay.
const watchPause = 300 * time.Millisecond

// jobWatchCommand waits for one job after the other: the last end is known when all have ended, whatever their order is.
func jobWatchCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "watch ID...", Short: "Wait for jobs to end: exit code 1 if one has failed", Args: cobra.MinimumNArgs(1),
		Long: "Wait for jobs to end, with a bar on a terminal, and print what became of them. Exit code 1 when one failed or was cancelled.\n" +
			"Ctrl-C ends the wait, not the job.",
		Example: "  forebay job watch 12 && ./train",
		RunE: a.onJobs(func(ctx context.Context, c *client.Client, id uint64) error {
			return watchJob(ctx, a, c, id)
		}),
	}
}

// watchJob follows a job to its end. Masters that are away for a while do not end it: the client asks until its time is over, and
// then there is a reason to tell.
// Without a terminal, with --quiet and with JSON it says nothing before the end. An interrupt has the exit code of one,
// and its message says that the job goes on: who types Ctrl-C may believe to have ended it.
func watchJob(ctx context.Context, a *app, c *client.Client, id uint64) error {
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
			return jobEnded(a, j)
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
func jobEnded(a *app, j *pb.Job) error {
	if err := printJob(a, j); err != nil {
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
func printJob(a *app, j *pb.Job) error {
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
