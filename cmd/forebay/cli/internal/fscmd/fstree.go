package fscmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// largeTree is the number of files and directories from which a recursive change runs as a job.
const largeTree = 100_000

// treeJob decides whether a command's recursive change runs as a job.
type treeJob struct {
	con        *console.Console
	h          host.Host
	background bool
}

// newTreeJob adds --background to cmd.
func newTreeJob(con *console.Console, h host.Host, cmd *cobra.Command) *treeJob {
	j := &treeJob{con: con, h: h}
	cmd.Flags().BoolVar(&j.background, "background", false,
		"submit a job for each tree and print its ID; by default, only huge trees run as jobs, and the command waits")
	return j
}

// run submits the job spec for the tree at path if --background is set, or if the tree is large and
// a worker is live. Otherwise it calls direct.
func (j *treeJob) run(
	ctx context.Context, c *client.Client, path dfs.Path, spec *pb.JobSpec, direct func() error,
) error {
	if !j.background {
		u, err := admin.For(c).KnownUsageUpTo(ctx, path, largeTree)
		if err != nil || u.Files+u.Directories < largeTree {
			return direct()
		}
		workers, err := admin.For(c).Workers(ctx)
		if err != nil || !slices.ContainsFunc(workers, func(w admin.Worker) bool { return w.Live }) {
			return direct()
		}
	}

	if _, err := c.Stat(ctx, string(path)); err != nil { // A job would take a missing path for a pattern.
		return err
	}

	spec.Paths = []string{string(path)}
	submitted, err := admin.For(c).SubmitJob(ctx, spec)
	if dfs.IsKind(err, dfs.PermissionDenied) && !j.background { // A restricted token cannot submit jobs.
		return direct()
	} else if err != nil {
		return err
	}

	if j.background {
		return jobcmd.PrintSubmitted(j.con, submitted)
	}

	fmt.Fprintf(j.con.Err, "forebay: %s is large, so this runs as job %d, once an executor is free\n",
		console.Escape(string(path)), submitted.Id)
	return jobcmd.Watch(ctx, j.con, j.h, c, submitted.Id)
}

// setAttributes changes the attributes of path, as a job if the change is recursive and run chooses
// so.
func (j *treeJob) setAttributes(ctx context.Context, c *client.Client, path dfs.Path, set client.Attributes) error {
	direct := func() error { return c.SetAttr(ctx, string(path), set) }
	if !set.Recursive && j.background {
		return dfs.Errorf(dfs.InvalidArgument, "set attributes of", string(path), "--background needs --recursive")
	} else if !set.Recursive {
		return direct()
	}
	return j.run(ctx, c, path, &pb.JobSpec{Kind: job.SetAttributes, Attributes: admin.JobAttributes(set)}, direct)
}
