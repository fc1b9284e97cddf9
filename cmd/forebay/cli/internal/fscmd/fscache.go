package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	pb "github.com/forebay/forebay/system/proto"
)

// Affected is the JSON form of the result of a command for one file.
type Affected struct {
	Path  string `json:"path"`
	Files int64  `json:"files"` // 0 if there was nothing to do, and otherwise 1
}

// PrintAffected prints the result of a command for one file.
func PrintAffected(con *console.Console, done Affected, verb string) error {
	if con.AsJSON() {
		return con.PrintJSON(done)
	}
	con.Printf("%s: %d files %s\n", console.Escape(done.Path), done.Files, verb)
	return nil
}

// onFilesAndTrees calls onFile, if that is not nil, for each argument that names a file. It then
// runs the verb's job for all other arguments and for the paths in more, which it does not look up.
// It prints errors and continues.
func onFilesAndTrees(
	ctx context.Context, con *console.Console, c *client.Client, v *jobcmd.Verb, args, more []string,
	onFile func(path string) error,
) error {
	var failed console.Failures
	var trees []string
	for _, text := range args {
		s, err := c.Resolve(ctx, text, client.WithoutSync())
		switch {
		case dfs.IsKind(err, dfs.NotFound) && (job.IsPattern(text) || v.Spec.After != 0):
			trees = append(trees, text)
		case dfs.IsKind(err, dfs.NotFound) && onFile == nil: // The under store may have it by now.
			if _, err = c.Resolve(ctx, text, client.WithSyncInterval(0)); err == nil {
				trees = append(trees, text)
			}
			failed.Add(con, err)
		case err != nil:
			failed.Add(con, err)
		case s.IsDir() || onFile == nil || v.NeedsJob():
			trees = append(trees, text)
		default:
			failed.Add(con, onFile(text))
		}

		if ctx.Err() != nil {
			return cmp.Or(failed.Result(), ctx.Err())
		}
	}

	failed.Add(con, v.RunAll(ctx, c, append(trees, more...)))
	return failed.Result()
}

func freeCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "free PATH...", Short: "Drop cached copies of persisted files", Args: cobra.MinimumNArgs(1),
		Long: `Free cache space by dropping the workers' cached copies of files. The files remain in the under
store and are fetched again when read. Files that are pinned, or not yet in the under store, stay cached.

` + jobcmd.PatternHelp,
		Example: "  forebay fs free /dataset\n  forebay fs free /results --after 12 --background",
	}

	v := jobcmd.NewVerb(con, h, cmd, job.Free)
	cmd.Flags().BoolVarP(&v.Spec.Force, "force", "f", false, "also free pinned files")

	cmd.RunE = dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, args []string) error {
		return onFilesAndTrees(ctx, con, c, v, args, nil, func(path string) error {
			n, err := c.Free(ctx, path, client.FreeOptions{Force: v.Spec.Force})
			if err != nil {
				return err
			}
			return PrintAffected(con, Affected{Path: path, Files: n}, "freed")
		})
	})
	return cmd
}

// loadCommand returns the load command. Each block ends up on the worker that later readers will
// contact.
func loadCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "load PATH...", Short: "Load files into the cache",
		Long: `Cache files ahead of time, so that their first read is fast. The workers fetch the files from the
under store. The command fails if the cache is so full that it evicts some of them again.

With --metadata-only, the master imports the store's listing in bulk. Repeating that brings the
namespace up to date with the under store.

` + jobcmd.PatternHelp,
		Example: `  forebay fs load /dataset
  forebay fs load '/logs/2026-*/*.parquet' --replicas 2
  forebay fs load --metadata-only /bucket
  forebay fs load /bucket --max-rate 100MiB --max-requests 500 --background`,
	}

	v := jobcmd.NewVerb(con, h, cmd, job.Load)
	f := cmd.Flags()
	f.Int32Var(&v.Spec.Replicas, "replicas", 0, jobcmd.ReplicasUsage)
	f.BoolVar(&v.Spec.MetadataOnly, "metadata-only", false, "load metadata but not file contents")
	f.StringVar(&v.Spec.Inventory, "inventory", "", "with --metadata-only, "+cmdline.InventoryUsage)
	f.BoolVar(&v.Spec.SkipUnmappable, "skip-unmappable", false, cmdline.SkipUnmappableUsage)
	list := f.String("from-file", "",
		"read more paths from this local `file` (- for standard input), one per line; runs one job per 1,000 paths")

	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if *list != "" {
			return nil
		}
		return cobra.MinimumNArgs(1)(cmd, args)
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		var listed []string
		var failed console.Failures
		if *list != "" {
			listed, err = readList(con, *list, MaxListBytes, &failed)
			if err != nil {
				return dfs.Wrap(err, "read --from-file", *list)
			}
		}

		if len(args)+len(listed) == 0 {
			return cmp.Or[error](failed.Result(),
				dfs.Errorf(dfs.InvalidArgument, "read --from-file", *list, "no path was given"))
		}

		return dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, paths []string) error {
			failed.Add(con, onFilesAndTrees(ctx, con, c, v, paths[:len(args)], paths[len(args):], nil))
			return failed.Result()
		})(cmd, slices.Concat(args, listed))
	}
	return cmd
}

// MaxListBytes bounds the input of --from-file to about a million paths.
const MaxListBytes = 64 << 20

func replicationCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var set client.Attributes
	cmd := &cobra.Command{
		Use: "set-replication [--min N] [--max N] PATH...", Aliases: []string{"setReplication"},
		Args:  cobra.MinimumNArgs(1),
		Short: "Set the minimum and maximum number of cached replicas",
		Long: `Set the minimum and maximum number of workers that cache each block of a file. The cluster adds
and removes replicas in the background, starting once the file has been written to the under
store. Files that are created later do not inherit the setting.`,
		Example: "  forebay fs set-replication -R --min 2 --max 3 /models\n  forebay fs set-replication --max 0 " +
			"/models/current   # no limit",
	}

	f := cmd.Flags()
	minReplicas := f.Int32("min", 0, "minimum `number` of replicas; 0 allows the file to be uncached")
	maxReplicas := f.Int32("max", 0, "maximum `number` of replicas; 0 means no limit")
	f.BoolVarP(&set.Recursive, "recursive", "R", false, "apply to everything below directories")
	trees := newTreeJob(con, h, cmd)

	cmd.PreRunE = func(*cobra.Command, []string) error {
		if f.Changed("min") {
			set.ReplicationMin = minReplicas
		}
		if f.Changed("max") {
			set.ReplicationMax = maxReplicas
		}
		if set.ReplicationMin == nil && set.ReplicationMax == nil {
			return dfs.Errorf(dfs.InvalidArgument, "set replication", "", "give --min, --max or both")
		}
		return nil
	}

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		if s, err := c.Resolve(ctx, string(path)); err == nil && s.IsDir() && !set.Recursive {
			return dfs.Errorf(dfs.IsDirectory, "set replication", string(path),
				"directories have no replicas: use -R for the files below it")
		}
		return trees.setAttributes(ctx, c, path, set)
	})
	return cmd
}

func persistCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var status bool
	cmd := &cobra.Command{
		Use: "persist (PATH... | --status [PATH])", Short: "Write unpersisted files to the under store",
		Long: `Write files that exist only in the workers' cache to the under store, so that they survive the
loss of those workers. The command waits until the files are there, and fails if one cannot be
written or is lost.

With --status, the command starts nothing. It lists the files below PATH (default /) that are still
waiting to be written and that you are allowed to see. The exit code is then 0 if there are none,
1 if some are waiting, 10 if some are failing and being retried, and 7 if some are lost.

` + jobcmd.PatternHelp,
		Example: "  forebay fs persist /results\n  forebay fs persist --status /results",
	}

	v := jobcmd.NewVerb(con, h, cmd, job.Persist)
	cmd.Flags().BoolVar(&status, "status", false, "list files that are waiting, failing or lost, with the reason")

	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if status {
			return cobra.MaximumNArgs(1)(cmd, args)
		}
		return cobra.MinimumNArgs(1)(cmd, args)
	}

	begin := dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, args []string) error {
		return onFilesAndTrees(ctx, con, c, v, args, nil, func(path string) error {
			n, err := persistFile(ctx, h, c, path)
			if err != nil {
				return err
			}
			return PrintAffected(con, Affected{Path: path, Files: n}, "persisted")
		})
	})

	look := dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		return PrintPending(con, path, admin.For(c).PersistStatus(ctx, path))
	})
	lookAtAll := dialer.RunOn(connection.NoPaths, func(ctx context.Context, c *client.Client, _ []string) error {
		return PrintPending(con, dfs.Root, admin.For(c).PersistStatus(ctx, dfs.Root))
	})

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !status:
			return begin(cmd, args)
		case len(args) == 0:
			return lookAtAll(cmd, args)
		}
		return look(cmd, args)
	}
	return cmd
}

// pendingInfo is the JSON form of a file that is waiting to be persisted.
type pendingInfo struct {
	Path     string `json:"path"`
	State    string `json:"state"` // waiting, failing, lost
	Length   int64  `json:"length"`
	Failures int32  `json:"failures"`
	Reason   string `json:"reason,omitempty"`
}

// PrintPending prints the files that wait to be persisted. If there are any, it returns an error
// whose exit code depends on the worst state among them. From worst to best, the states are lost,
// failing and waiting.
func PrintPending(con *console.Console, path dfs.Path, files iter.Seq2[*pb.PendingFile, error]) error {
	out := con.NewListing()
	defer out.End()

	count := map[pb.PendingFile_State]int{}
	for f, err := range files {
		if err != nil {
			return err
		}
		count[f.State]++
		info := pendingInfo{f.Path, strings.ToLower(f.State.String()), f.Length, f.Failures, f.Reason}
		if err := out.Add(info, info.line); err != nil {
			return err
		}
	}

	failing, lost := count[pb.PendingFile_FAILING], count[pb.PendingFile_LOST]
	if !con.AsJSON() {
		con.Printf("%s: %d waiting, %d failing, %d lost\n",
			console.Escape(string(path)), count[pb.PendingFile_WAITING], failing, lost)
	}

	switch {
	case lost > 0:
		return dfs.Errorf(dfs.DataLost, "persist", string(path), "%d files are lost unless their workers return", lost)
	case failing > 0:
		return dfs.Errorf(dfs.UnderStore, "persist", string(path),
			"%d files are failing: fix the listed causes, and they will be retried within a minute", failing)
	case len(count) > 0:
		return console.MarkPrinted(exitcode.ErrFalse)
	}
	return nil
}

// line writes the text form of i.
func (i pendingInfo) line(w io.Writer) {
	text := i.Path
	if i.Reason != "" {
		text += ": " + i.Reason
	}
	fmt.Fprintf(w, "%-7s  %9s  %s\n", i.State, console.BytesText(i.Length, true), console.Escape(text))
}
