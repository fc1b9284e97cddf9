package snapshotcmd

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// jobFlags are the flags of the commands that submit a job.
type jobFlags struct {
	admin.SnapshotOptions
	mode, rate string
	detach     bool
}

func (f *jobFlags) parse() (err error) {
	f.MaxRate, err = cmdline.SizeFlag(f.rate)
	if err == nil && f.mode != "" {
		f.Mode, err = parseMode(f.mode)
	}
	return err
}

func parseMode(text string) (*uint32, error) {
	mode, err := strconv.ParseUint(text, 8, 32)
	if err != nil || mode&^0o444 != 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "parse mode", text, "want read permissions, as in 400, 440 or 444")
	}
	return new(uint32(mode)), nil
}

// submits makes cmd submit a job and wait for it. repositoryFlags name the job's repository.
func (s commands) submits(cmd *cobra.Command, kind string, repositoryFlags ...string) *jobFlags {
	f := new(jobFlags)
	cmd.Flags().BoolVar(&f.detach, "detach", false, "print the job's ID instead of waiting for it")

	s.onDirectory(cmd, func(ctx context.Context, t *target) error {
		if err := f.parse(); err != nil {
			return err
		}
		if err := t.needsCluster(kind); err != nil && kind == job.ImportSnapshot {
			return err
		}

		if kind == job.RemoveSnapshot && t.temporary != nil { // This cluster has no readers to wait for.
			kind = job.PruneSnapshots
		}

		if kind == job.CreateSnapshot && t.temporary != nil { // It sees only what the store has.
			if err := connection.AwaitUploads(ctx, t.temporary.URI); err != nil {
				return err
			}
		}

		f.Repository = t.repository
		f.Copy = cmd.Flags().Changed("copy-to")
		j, err := admin.For(t.client).SubmitJob(ctx, f.Job(kind, t.dir, cmp.Or(t.names...)))
		if err != nil {
			return err
		}
		if f.detach {
			return jobcmd.PrintSubmitted(s.con, j)
		}

		j, err = jobcmd.Await(ctx, s.con, s.h, t.client, j.Id)
		if ctx.Err() != nil && t.temporary != nil { // The job ends with this process.
			return dfs.Errorf(dfs.Canceled, kind, string(t.dir), "it may be unfinished: run the command again")
		} else if err != nil {
			return err
		}
		return s.printOutcome(t, j)
	}, repositoryFlags...)
	return f
}

func (s commands) printOutcome(t *target, j *pb.Job) error {
	if t.temporary != nil {
		for i, text := range j.Problems {
			j.Problems[i] = t.temporary.WithURIs(text)
		}
	}

	for _, text := range j.Problems {
		fmt.Fprintf(s.con.Err, "warning: %s\n", console.Escape(text))
	}
	if err := admin.JobError(j); err != nil {
		return err
	}

	if info := admin.DescribeSnapshotJob(j); info != nil {
		return s.printSnapshot(t.translate(info))
	}
	if s.con.AsJSON() {
		return s.con.PrintJSON(admin.DescribeJob(j))
	}

	if name := j.Spec.Snapshot.Name; name != "" {
		s.con.Printf("removed the dataset snapshot %s\n", console.Escape(name))
	}
	s.con.Printf("unused chunks and copies removed: %d\n", j.Counts.Removed)
	return nil
}

func (s commands) create() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create DIR NAME", Short: "Create a dataset snapshot of a directory",
		Args: cobra.ExactArgs(2), ValidArgsFunction: s.complete(0),
		Long: `Create DIR/.snapshot/NAME, and print the digest that identifies it. You must own DIR or be able to write
to it. You must also be able to read every file, and to write to the directory that gets the repository.
With a path, the work is a job, which continues after Ctrl-C. NAME must be new in the repository.

No data is copied by default. In a bucket with versioning, the snapshot names object versions, and so
survives overwrites and deletions. In other stores, reading a changed file fails. --copy-to prevents
that, by copying the files that the earlier snapshots of DIR in that place lack. That place can be DIR.
If it is another, other clusters need 'forebay snapshot import', and other commands --manifest-from.

Unpersisted files are persisted first. Creation is not atomic: each file is one complete version that
existed meanwhile, and a file that is added, removed or renamed meanwhile may be missing. Special
files, new files that are still being written, and directories named .snapshot are left out.`,
		Example: `  forebay snapshot create s3://bucket/imagenet v1
  forebay snapshot create ~/data v1 --copy-to ~/data
  forebay snapshot create s3://public/laion v1 --manifest-to s3://bucket/manifests
  forebay snapshot create /nfs/corpus 2027-01 --copy-to /archive --mode 440 --group research`,
	}

	o := s.submits(cmd, job.CreateSnapshot, "manifest-to", "copy-to")
	f := cmd.Flags()
	s.directoryFlag(cmd, "manifest-to", "keep the manifest in this `directory` instead of DIR")
	s.directoryFlag(cmd, "copy-to", "keep the manifest and copies of the files in this `directory`")
	cmd.MarkFlagsMutuallyExclusive("manifest-to", "copy-to")
	f.StringVar(&o.mode, "mode", "", "octal `mode`, such as 440 (default: no wider than the most private file)")
	f.StringVar(&o.Group, "group", "", "the snapshot's `group` (default: that of DIR)")
	f.BoolVar(&o.SkipUnmappable, "skip-unmappable", false, cmdline.SkipUnmappableUsage)
	f.StringVar(&o.rate, "max-rate", "", "limit the job to this many `bytes` per second, such as 100MiB")
	f.Int32Var(&o.MaxRequests, "max-requests", 0, "limit the job to this many under-store requests per second")
	return cmd
}

func (s commands) importStored() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import DIR NAME --from REPOSITORY", Short: "Open a dataset snapshot that is stored outside its directory",
		Args: cobra.ExactArgs(2), ValidArgsFunction: s.complete(0),
		Long: `Make a snapshot that was created with --manifest-to or --copy-to appear at DIR/.snapshot/NAME in this
cluster. Other snapshots appear by themselves. DIR must be the directory of which it was created, but may
be mounted at another path. 'forebay snapshot ls --stored' shows what a repository has.

The command reads a few small objects and writes none. Only the superuser may import, because a manifest
can name any object below DIR.`,
		Example: "  forebay snapshot import /public/laion v1 --from /home/ann --owner ann",
	}

	o := s.submits(cmd, job.ImportSnapshot, "from")
	f := cmd.Flags()
	s.directoryFlag(cmd, "from", "the `directory` that was given to --manifest-to or --copy-to")
	_ = cmd.MarkFlagRequired("from") // The flag exists.
	f.StringVar(&o.Owner, "owner", "", "the `user` that owns the snapshot (default: you)")
	f.StringVar(&o.Group, "group", "", "the snapshot's `group` (default: that of DIR)")
	f.StringVar(&o.mode, "mode", "400", "the snapshot's octal `mode`")
	return cmd
}

func (s commands) remove() *cobra.Command {
	cmd := &cobra.Command{
		Use: "rm DIR NAME", Short: "Remove a dataset snapshot",
		Args: cobra.ExactArgs(2), ValidArgsFunction: s.complete(1),
		Long: `Remove a dataset snapshot, and the manifest chunks and copies that no other snapshot uses. Your own
objects and their versions are never removed. With a path, you must own the snapshot or DIR, and the
command waits ten seconds for the readers' leases. It can be repeated if it was interrupted.

All mounts and clusters lose the snapshot. The exception is one from 'forebay snapshot import', which
only this cluster forgets.`,
		Example: "  forebay snapshot rm s3://bucket/imagenet v1",
	}

	s.submits(cmd, job.RemoveSnapshot)
	return cmd
}

func (s commands) prune() *cobra.Command {
	cmd := &cobra.Command{
		Use: "prune DIR [NAME]", Short: "Remove unused chunks and copies from a repository",
		Args: cobra.RangeArgs(1, 2), ValidArgsFunction: s.complete(0),
		Long: `Remove what no snapshot uses from the repository in DIR. 'forebay snapshot rm' does that too, so you
need this command only after a canceled creation, or if a warning asks for it.

With NAME, which only the superuser may give, first remove that snapshot from the repository. That is for
one whose descriptor is damaged, and for one of another directory, which --manifest-to or --copy-to has
put there.`,
		Example: "  forebay snapshot prune /archive\n  forebay snapshot prune /archive v1",
	}

	s.submits(cmd, job.PruneSnapshots)
	return cmd
}

func (s commands) chmod() *cobra.Command {
	cmd := &cobra.Command{
		Use: "chmod DIR NAME [MODE]", Short: "Change who may read a dataset snapshot",
		Args: cobra.RangeArgs(2, 3), ValidArgsFunction: s.complete(1),
		Long: `Change the mode, group or owner of a dataset snapshot in one cluster. They apply to all of its files,
whatever the permissions of the originals. A user who loses access can use a token for up to an hour.`,
		Example: "  forebay snapshot chmod /data/imagenet v1 440 --group research",
	}

	owner := cmd.Flags().String("owner", "", "give the snapshot to this `user`; only the superuser may")
	group := cmd.Flags().String("group", "", "the snapshot's new `group`")
	s.onDirectory(cmd, func(ctx context.Context, t *target) (err error) {
		if err := t.needsCluster("change dataset snapshot"); err != nil {
			return err
		}

		args := t.names
		op := &pb.SetSnapshotAccess{Path: string(t.dir), Name: args[0]}
		if *owner != "" {
			op.Owner = owner
		}
		if *group != "" {
			op.Group = group
		}

		if len(args) > 1 {
			op.Mode, err = parseMode(args[1])
		} else if op.Owner == nil && op.Group == nil {
			err = dfs.Errorf(dfs.InvalidArgument, "change dataset snapshot", args[0], "give a mode, --group or --owner")
		}
		if err != nil {
			return err
		}
		return admin.For(t.client).SetSnapshotAccess(ctx, op)
	})
	return cmd
}
