package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync/atomic"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
)

// affected is what a command did, for JSON.
// files may be 0, which is no error.
type affected struct {
	Path  string `json:"path"`
	Files int64  `json:"files"`
	Bytes int64  `json:"bytes,omitempty"`
}

// tell reports what was done to one path. A path whose own error was printed is not reported.
func printAffected(a *app, done affected, verb string) error {
	if a.asJSON() {
		return a.printJSON(done)
	}
	a.printf("%s: %d files %s", escape(done.Path), done.Files, verb)
	if done.Bytes > 0 {
		a.printf(", %s", bytesText(done.Bytes, true))
	}
	a.printf("\n")
	return nil
}

// freeCommand only drops copies of what the under store has; the master holds to that, whatever the flags.
func freeCommand(a *app) *cobra.Command {
	var recursive, force bool
	cmd := &cobra.Command{
		Use: "free PATH...", Short: "Drop cached copies", Args: cobra.MinimumNArgs(1),
		Long:    "Drop cached copies of files that the under store has. What only workers have is never dropped.",
		Example: "  forebay fs free -r /dataset",
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "everything below directories")
	cmd.Flags().BoolVarP(&force, "force", "f", false, "pinned files too")
	cmd.RunE = a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		n, err := c.Free(ctx, path, recursive, force)
		if err != nil {
			return err
		}
		return printAffected(a, affected{Path: string(path), Files: n}, "freed")
	})
	return cmd
}

// loadCommand caches by reading: the worker that owns a block fetches it as for any reader, once however many ask. The
// walk takes what the master knows after the metadata was loaded.
//
// Reading is the only way to fill a cache that cannot go wrong: what is cached then is what a reader gets, from the
// workers that readers will ask. It costs this machine's network once; many machines can load parts of a tree at a time.
func loadCommand(a *app) *cobra.Command {
	var metadataOnly bool
	var parallel int
	cmd := &cobra.Command{
		Use: "load PATH...", Short: "Cache files", Args: cobra.MinimumNArgs(1),
		Long: "Load the metadata of everything below the paths from the under store, then read every file once, so that\n" +
			"workers cache it. The bytes pass through this process.",
		Example: "  forebay fs load -j 16 /dataset\n  forebay fs load --metadata-only /bucket",
	}
	cmd.Flags().BoolVar(&metadataOnly, "metadata-only", false, "leave the files' content where it is")
	cmd.Flags().IntVarP(&parallel, "jobs", "j", 4, "read this many `files` at a time")
	cmd.RunE = a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		found, err := c.LoadMetadata(ctx, path, true)
		if err != nil {
			return err
		}
		if metadataOnly {
			var unmappable failures
			_, err := admin.DiskUsage(ctx, c, path, client.WithoutSync(), reportUnmappable(func(err error) { unmappable.add(a, err) }))
			return cmp.Or(err, printAffected(a, affected{Path: string(path), Files: found}, "known"), unmappable.result())
		}
		var files, bytes atomic.Int64
		t := a.newTransfer(ctx, "load", parallel)
		t.fail(c.WalkDir(ctx, path, func(_ dfs.Path, s *dfs.FileStatus, err error) error {
			// A file that is written for the first time has nothing yet that could be cached; fail passes over no
			// error.
			if err != nil || s.IsDir() || !s.Completed || s.Symlink() != "" && !s.Moved() {
				t.fail(err)
				return nil
			}
			t.progress.expect(s.Length)
			return t.start(func() error {
				n, err := loadOne(t, c, s)
				bytes.Add(n)
				if err == nil {
					files.Add(1)
				}
				return err
			})
		}, reportUnmappable(t.fail)))
		if err := t.wait(); err != nil {
			return err
		}
		return printAffected(a, affected{Path: string(path), Files: files.Load(), Bytes: bytes.Load()}, "loaded")
	})
	return cmd
}

// loadOne reads a file, so that the workers which own its blocks cache them.
func loadOne(t *transfer, c *client.Client, s *dfs.FileStatus) (int64, error) {
	f, err := c.OpenStatus(t.ctx, s, client.WithReadType(dfs.ReadCache))
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // only read from
	return f.WriteTo(t.progress.writer(io.Discard))
}

// replicationCommand changes only the numbers that are given. Whether they fit the other one of each file the master says.
func replicationCommand(a *app) *cobra.Command {
	var set client.Attributes
	cmd := &cobra.Command{
		Use: "set-replication [--min N] [--max N] PATH...", Aliases: []string{"setReplication"}, Args: cobra.MinimumNArgs(1),
		Short: "Set the least and the most number of cached copies",
		Long: "Set how many workers cache each block of files. The cluster makes missing copies and drops the surplus in the background,\n" +
			"once the under store has the file. Files that are made later do not inherit it.",
		Example: "  forebay fs set-replication -R --min 2 --max 3 /models\n  forebay fs set-replication --max 0 /models/current   # no limit",
	}
	f := cmd.Flags()
	least := f.Int32("min", 0, "at least so many `copies`; 0: none need be cached")
	most := f.Int32("max", 0, "at most so many `copies`; 0: no limit")
	f.BoolVarP(&set.Recursive, "recursive", "R", false, "everything below directories")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if f.Changed("min") {
			set.ReplicationMin = least
		}
		if f.Changed("max") {
			set.ReplicationMax = most
		}
		if set.ReplicationMin == nil && set.ReplicationMax == nil {
			return dfs.Errorf(dfs.InvalidArgument, "set replication", "", "give --min, --max or both")
		}
		return nil
	}
	cmd.RunE = a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		if s, err := c.Stat(ctx, path); err == nil && s.IsDir() && !set.Recursive {
			return dfs.Errorf(dfs.IsDirectory, "set replication", string(path), "a directory has no copies: give -R for the files below it")
		}
		return c.SetAttr(ctx, path, set)
	})
	return cmd
}

// persistCommand returns when the work is on the workers' lists. A script that needs the bytes in the under store asks with --status until
// they are there.
func persistCommand(a *app) *cobra.Command {
	var recursive, status bool
	cmd := &cobra.Command{
		Use: "persist (PATH... | --status [PATH])", Short: "Write what only workers have to the under store",
		Long: "Begin writing what only workers have to the under store. It goes on in the background.\n\n" +
			"--status begins nothing, and lists what is on its way below PATH (default: /), in the directories that you may list.\n" +
			"Its exit code is that of the worst: 0 nothing is left, 1 files wait, 10 some fail and are tried again, 7 some are lost.",
		Example: "  forebay fs persist -r /results\n  forebay fs persist --status /results",
	}
	cmd.Flags().BoolVarP(&recursive, "recursive", "r", false, "everything below directories")
	cmd.Flags().BoolVar(&status, "status", false, "list what waits, fails or is lost, and why")
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if status {
			return cobra.MaximumNArgs(1)(cmd, args)
		}
		return cobra.MinimumNArgs(1)(cmd, args)
	}
	begin := a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		n, err := c.Persist(ctx, path, recursive)
		if err != nil {
			return err
		}
		return printAffected(a, affected{Path: string(path), Files: n}, "to be persisted")
	})
	look := a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		return printPending(a, path, c.PersistStatus(ctx, path))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		switch {
		case !status:
			return begin(cmd, args)
		case len(args) == 0:
			args = []string{"/"}
		}
		return look(cmd, args)
	}
	return cmd
}

// pendingInfo is a file on its way to the under store, as JSON has it. Scripts depend on its names: append only.
type pendingInfo struct {
	Path     string `json:"path"`
	State    string `json:"state"` // waiting, failing, lost
	Length   int64  `json:"length"`
	Failures int32  `json:"failures"`
	Reason   string `json:"reason,omitempty"`
}

// printPending prints files as they come. Its error is of the worst state among them, for the exit code.
func printPending(a *app, path dfs.Path, files iter.Seq2[*pb.PendingFile, error]) error {
	out := &listing{a: a}
	defer out.end()
	count := map[pb.PendingFile_State]int{}
	for f, err := range files {
		if err != nil {
			return err
		}
		count[f.State]++
		info := pendingInfo{f.Path, strings.ToLower(f.State.String()), f.Length, f.Failures, f.Reason}
		if err := out.add(info, info.line); err != nil {
			return err
		}
	}
	failing, lost := count[pb.PendingFile_FAILING], count[pb.PendingFile_LOST]
	if !a.asJSON() {
		a.printf("%s: %d waiting, %d failing, %d lost\n", escape(string(path)), count[pb.PendingFile_WAITING], failing, lost)
	}
	switch {
	case lost > 0:
		return dfs.Errorf(dfs.DataLost, "persist", string(path), "%d files are lost, unless their workers come back", lost)
	case failing > 0:
		return dfs.Errorf(dfs.UnderStore, "persist", string(path), "%d files fail: mend what is listed, and they are tried again within a minute", failing)
	case len(count) > 0:
		return printed{errFalse}
	}
	return nil
}

// line is the file for people.
func (i pendingInfo) line(w io.Writer) {
	text := i.Path
	if i.Reason != "" {
		text += ": " + i.Reason
	}
	fmt.Fprintf(w, "%-7s  %9s  %s\n", i.State, bytesText(i.Length, true), escape(text))
}
