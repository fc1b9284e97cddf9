package jobcmd

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// addSchedulingFlags adds the flags that every job has. They set the fields of spec.
func addSchedulingFlags(cmd *cobra.Command, spec *pb.JobSpec) {
	f := cmd.Flags()
	f.Var((*rateFlag)(&spec.MaxRate), "max-rate", "limit the whole job to this many `bytes` per second, such as 100MiB")
	f.Int32Var(&spec.MaxRequests, "max-requests", 0, "limit the whole job to this many under-store requests per second")
	f.Int32Var(&spec.Priority, "priority", 0,
		"1 runs this job before your other jobs, and -1 after them; other users' jobs are not affected")
	f.Uint64Var(&spec.After, "after", 0,
		"start only after the job with this `ID` has succeeded; the paths need not exist until then")
}

// rateFlag is a number of bytes per second.
type rateFlag int64

// Set implements pflag.Value.
func (r *rateFlag) Set(text string) error {
	bytes, err := cmdline.SizeFlag(text)
	*r = rateFlag(bytes)
	return err
}

// String implements pflag.Value.
func (r *rateFlag) String() string {
	if *r == 0 {
		return ""
	}
	return console.BytesText(int64(*r), true)
}

// Type implements pflag.Value.
func (*rateFlag) Type() string { return "bytes" }

// ReplicasUsage describes the flag --replicas.
const ReplicasUsage = "`number` of workers that should cache each block (default: each file's minimum replication)"

// jobSubmitCommand returns the job submit command. It has the kinds of job that no other command
// submits.
func jobSubmitCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	check := &pb.JobSpec{Kind: job.Consistency}
	checkCmd := submitCommand(con, dialer, h, check, &cobra.Command{
		Short: "Compare the namespace and cached data with the under stores",
		Long: `Compare the namespace and cached data with the under stores.

The job reports each file that exists only in Forebay's namespace or only in the under store, or
that differs between the two. If there are any, the job fails and 'job watch' exits with 1. Files
that have not been written to the under store yet do not count as differences.

With --repair, the job updates the namespace from the under store and drops cached copies that
differ. A file that has vanished from the under store is reported, but is not removed while a
worker still caches any part of it.`,
		Example: "  forebay job submit check / --watch\n" +
			"  forebay job submit check /bucket --data --repair --max-rate 200MiB --watch",
	})

	f := checkCmd.Flags()
	f.BoolVar(&check.Repair, "repair", false, "repair what can be repaired, by taking the under store's side")
	f.BoolVar(&check.Data, "data", false, "also compare all cached data with the under store")
	f.BoolVar(&check.SkipUnmappable, "skip-unmappable", false, cmdline.SkipUnmappableUsage)

	replicate := &pb.JobSpec{Kind: job.Replicate}
	replicateCmd := submitCommand(con, dialer, h, replicate, &cobra.Command{
		Short: "Bring files up to their minimum number of replicas",
		Long: `Copy files to more workers, until each block is cached on as many workers as --replicas or the
file's own minimum requires (see 'forebay fs set-replication').`,
		Example: "  forebay job submit replicate /hot --replicas 3",
	})
	replicateCmd.Flags().Int32Var(&replicate.Replicas, "replicas", 0, ReplicasUsage)

	return cmdline.Group(&cobra.Command{
		Use: "submit", Short: "Submit a job and print its ID",
		Long: `Submit a background job and print its ID. The job runs with your permissions. To load, free, persist,
copy, move or remove a tree, use 'forebay fs load', 'free', 'persist', 'cp', 'mv' or 'rm'.

` + PatternHelp,
	}, checkCmd, replicateCmd)
}

// PatternHelp describes the arguments of the commands that accept patterns.
const PatternHelp = `Each PATH is a file, a directory tree, or a quoted glob pattern: * and ? match within one name,
and [ab] matches one of several characters.`

// submitCommand completes cmd as the subcommand that submits spec. The master validates paths and
// permissions before it creates the job.
func submitCommand(
	con *console.Console, dialer *connection.Dialer, h host.Host, spec *pb.JobSpec, cmd *cobra.Command,
) *cobra.Command {
	cmd.Use = spec.Kind + " PATH..."
	cmd.Args = cobra.MinimumNArgs(1)
	watch := cmd.Flags().BoolP("watch", "w", false, "wait for the job to finish, like 'job watch'")
	addSchedulingFlags(cmd, spec)

	cmd.RunE = dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, args []string) error {
		spec.Paths = args
		j, err := admin.For(c).SubmitJob(ctx, spec)
		if err != nil {
			return err
		}

		if *watch {
			return Watch(ctx, con, h, c, j.Id)
		}
		return PrintSubmitted(con, j)
	})
	return cmd
}
