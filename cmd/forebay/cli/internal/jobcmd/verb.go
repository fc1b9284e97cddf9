package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// A Verb is what the commands fs load, free, persist, cp, mv and rm have in common: their flags for
// recursion, rate and progress, and the job that they submit for a tree.
type Verb struct {
	// Spec is the job without its paths. The command's own flags set its other fields.
	Spec       *pb.JobSpec
	Recursive  bool
	Background bool

	con *console.Console
	h   host.Host
}

const verbHelp = `

A tree is processed by a job, which runs on the workers with your permissions. The command shows the
progress, lists the files that failed, and exits with the code of the first. Ctrl-C cancels the job
within a few seconds, and keeps the work that is done. With --background, the command prints the
job's ID and returns; see 'forebay job'.`

// NewVerb adds the shared flags and help to cmd, which submits jobs of the given kind.
func NewVerb(con *console.Console, h host.Host, cmd *cobra.Command, kind string) *Verb {
	v := NewJobVerb(con, h, cmd, kind)
	cmd.Long += verbHelp
	cmd.Flags().BoolVarP(&v.Recursive, "recursive", "r", false,
		"include everything below directories; only cp and rm require it")
	return v
}

// NewJobVerb is like NewVerb for a command that always submits a job, and has its own help.
func NewJobVerb(con *console.Console, h host.Host, cmd *cobra.Command, kind string) *Verb {
	v := &Verb{Spec: &pb.JobSpec{Kind: kind}, con: con, h: h}
	cmd.Flags().BoolVar(&v.Background, "background", false, "always submit a job, and print its ID instead of waiting")
	addSchedulingFlags(cmd, v.Spec)
	return v
}

// Deferred reports whether the flags forbid the command to do its work now.
func (v *Verb) Deferred() bool { return v.Background || v.Spec.After != 0 || v.Spec.DryRun }

// NeedsJob reports whether the flags ask for something that only a job can do, even for one file.
func (v *Verb) NeedsJob() bool {
	return v.Deferred() || v.Spec.MaxRate != 0 || v.Spec.MaxRequests != 0 || v.Spec.Verify
}

// RunAll is like Run, but splits the paths into as many jobs as needed. A path that is refused,
// or a job that fails, does not stop the rest, unless the cluster is unavailable.
func (v *Verb) RunAll(ctx context.Context, c *client.Client, paths []string) error {
	var failed console.Failures
	for len(paths) > 0 {
		n := pathsPerJob(paths)
		err := v.runUsable(ctx, c, paths[:n], &failed)
		failed.Add(v.con, err)
		if ctx.Err() != nil || dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded) {
			break
		}
		paths = paths[n:]
	}
	return failed.Result()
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

// Run submits the job for paths, and follows it.
func (v *Verb) Run(ctx context.Context, c *client.Client, paths ...string) error {
	j, err := v.Submit(ctx, c, paths...)
	if err != nil {
		return err
	}
	return v.Follow(ctx, c, j)
}

// interruptGrace is how long a request that starts or cancels a job continues after Ctrl-C.
const interruptGrace = 5 * time.Second

// Submit submits the job for paths. The request outlasts an interrupt for a while, because the
// command could otherwise leave a job running without knowing its ID.
func (v *Verb) Submit(ctx context.Context, c *client.Client, paths ...string) (*pb.Job, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}

	lasting, cancel := v.h.WithCancel(context.WithoutCancel(ctx))
	defer cancel()

	stop := context.AfterFunc(ctx, func() {
		_ = v.h.Sleep(lasting, interruptGrace) // It ends early if the request does.
		cancel()
	})
	defer stop()

	spec := protobuf.CloneOf(v.Spec)
	spec.Paths = paths
	j, err := admin.For(c).SubmitJob(lasting, spec)
	if err != nil && lasting.Err() != nil {
		return nil, dfs.Errorf(dfs.Canceled, "submit "+spec.Kind+" job", "",
			"the job may have started: see 'forebay job ls'")
	}
	return j, err
}

// Follow prints the ID of j if the command is to return at once. Otherwise it waits for j, prints
// the result, and returns an error with the kind of the first failure. It cancels j if ctx ends, or
// if no executor starts it.
func (v *Verb) Follow(ctx context.Context, c *client.Client, j *pb.Job) error {
	if v.Background {
		return PrintSubmitted(v.con, j)
	}

	ended, err := (&watcher{con: v.con, h: v.h, mayGiveUp: true}).await(ctx, c, j.Id)
	switch {
	case errors.Is(err, errNoExecutor):
		return v.cancel(ctx, c, j, dfs.Unavailable, "was canceled before it started, because "+noExecutorText)
	case err != nil && ctx.Err() != nil:
		return v.cancel(ctx, c, j, dfs.Canceled,
			"was canceled, and stops within a few seconds; its work so far remains")
	case err != nil:
		return dfs.Errorf(dfs.KindOf(err), "watch job", "", "job %d continues: see 'forebay job watch %d': %v",
			j.Id, j.Id, err)
	}
	return v.report(ended)
}

// cancel cancels j, and returns an error of the given kind that says what happened to the job.
func (v *Verb) cancel(ctx context.Context, c *client.Client, j *pb.Job, kind dfs.Kind, what string) error {
	ctx, stop := v.h.WithTimeout(context.WithoutCancel(ctx), interruptGrace)
	defer stop()

	_, err := admin.For(c).ControlJob(ctx, j.Id, pb.ControlJobRequest_CANCEL)
	if dfs.IsKind(err, dfs.Conflict) {
		what = fmt.Sprintf("had already ended: see 'forebay job stat %d'", j.Id)
	} else if err != nil {
		what = fmt.Sprintf("is still running: try 'forebay job cancel %d': %v", j.Id, err)
	}
	return dfs.Errorf(kind, j.Spec.Kind, "", "job %d %s", j.Id, what)
}

// report prints a finished job, with its problems on standard error.
func (v *Verb) report(j *pb.Job) error {
	problems := j.Problems
	if !v.con.AsJSON() {
		j.Problems = nil
	}
	if err := PrintJob(v.con, v.h, j); err != nil {
		return err
	}

	_ = v.con.Buffered.Flush() // Keep standard output and standard error in order.
	for _, text := range problems {
		fmt.Fprintf(v.con.Err, "forebay: %s\n", console.Escape(text))
	}

	return admin.JobError(j)
}
