// Package fscmd implements `forebay fs`.
package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// Command groups the commands that work on the namespace.
func Command(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	fs := &cobra.Command{
		Use:   "fs",
		Short: "Work with files and directories",
		Long: `Work with the files and directories in Forebay's namespace, the directory tree that the cluster
serves. Control characters in names are escaped in text output and preserved in JSON.

` + connection.LocalPathsHelp,
	}

	cmdline.Group(fs, lsCommand(con, dialer), statCommand(con, dialer), duCommand(con, dialer),
		quotaCommand(con, dialer), shareCommand(con, dialer), testCommand(dialer),
		locationCommand(con, dialer))
	fs.AddCommand(catCommand(con, dialer), headCommand(con, dialer), tailCommand(con, dialer),
		checksumCommand(con, dialer))
	fs.AddCommand(putCommand(con, dialer, h), getCommand(con, dialer, h), cpCommand(con, dialer, h),
		mvCommand(con, dialer, h), lnCommand(dialer), rmCommand(con, dialer, h),
		mkdirCommand(dialer), touchCommand(dialer, h))
	fs.AddCommand(chmodCommand(con, dialer, h), chownCommand(con, dialer, h), chgrpCommand(con, dialer, h),
		pinCommand(con, dialer, h, true),
		pinCommand(con, dialer, h, false))
	fs.AddCommand(getXattrCommand(con, dialer), setXattrCommand(dialer), locksCommand(con, dialer))
	fs.AddCommand(getACLCommand(con, dialer), setACLCommand(con, dialer))
	fs.AddCommand(freeCommand(con, dialer, h), loadCommand(con, dialer, h), prefetchCommand(con, dialer),
		persistCommand(con, dialer, h), replicationCommand(con, dialer, h))
	fs.AddCommand(mountCommand(con, dialer), migrateCommand(con, dialer, h), unmountCommand(dialer),
		mountsCommand(con, dialer))
	return fs
}

// lsCommand returns the ls command. It prints entries as they arrive, so it needs constant memory
// for a directory of any size. With --json, the entries of all paths go into one array.
func lsCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	var recursive, human, directory bool
	var sync time.Duration
	cmd := &cobra.Command{
		Use: "ls PATH...", Short: "List directories", Args: cobra.MinimumNArgs(1),
		Long: `List directories. Each line shows the mode, owner, group and length, whether the file has been
persisted to the under store (the backing S3 bucket or directory), how much of it is cached, the
modification time and the path. A "?" after the percentage means that a worker did not answer, so
more may be cached.

An under store can hold entries that have no valid path, such as the S3 key a//b. Each one is
reported as an error.`,
		Example: "  forebay fs ls /dataset\n  forebay fs ls -R --json / | jq -r '.[].path'\n  forebay fs ls --sync " +
			"never /bucket   # what Forebay knows, without asking the under store",
	}

	f := cmd.Flags()
	f.BoolVarP(&recursive, "recursive", "R", false, "list subdirectories recursively")
	f.BoolVarP(&human, "human", "H", false, "print lengths with units")
	f.BoolVarP(&directory, "directory", "d", false, "list the directory itself, not its entries")
	f.Var((*cmdline.SyncFlag)(&sync), "sync", cmdline.SyncUsage+" (default: the under-store mount's interval)")
	f.Lookup("sync").DefValue = ""

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		opts := []client.StatOption{client.WithLocations()}
		if cmd.Flags().Changed("sync") {
			opts = append(opts, client.WithSyncInterval(sync))
		}

		out := con.NewListing()
		defer out.End()

		show := func(s *dfs.FileStatus) error {
			return out.Add(admin.DescribeFile(s), func(w io.Writer) { printLong(w, s, human) })
		}
		return dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			if directory {
				s, err := c.Stat(ctx, string(path), opts...)
				if err != nil {
					return err
				}
				return show(s)
			}

			var omitted console.Failures
			omit := func(err error) { omitted.Add(con, err) }
			listOpts := []client.ListOption{reportUnmappable(omit)}
			for _, o := range opts {
				listOpts = append(listOpts, o)
			}
			return cmp.Or(list(ctx, c, path, recursive, listOpts, show, omit), omitted.Result())
		})(cmd, args)
	}
	return cmd
}

// reportUnmappable returns an option that calls fail for each under-store entry that a listing
// omits because it has no valid path.
func reportUnmappable(fail func(error)) client.ListOption {
	return client.WithUnmappable(func(u dfs.Unmappable) {
		for _, err := range u.Errors() {
			fail(err)
		}
	})
}

// list calls the function show for each entry of the directory at path. If recursive is set, it
// does so for all descendants, and calls omit for each subdirectory that it may not read. It stops
// at any other error.
func list(
	ctx context.Context, c *client.Client, path dfs.Path, recursive bool, opts []client.ListOption,
	show func(*dfs.FileStatus) error, omit func(error),
) error {
	if recursive {
		return c.WalkDir(ctx, string(path), func(visited string, s *dfs.FileStatus, err error) error {
			at := dfs.Path(visited)
			if at != path && dfs.IsKind(err, dfs.PermissionDenied) {
				omit(err)
				return nil
			}

			// Skip the root of the walk if it is a directory.
			if err != nil || (at == path && s.IsDir()) {
				return err
			}
			return show(s)
		}, opts...)
	}

	for s, err := range c.List(ctx, string(path), opts...) {
		if err != nil {
			return err
		}
		if err := show(s); err != nil {
			return err
		}
	}
	return nil
}

// printLong prints a status as exactly one line, in the style of ls -l.
func printLong(w io.Writer, s *dfs.FileStatus, human bool) {
	where := "dir"
	if !s.IsDir() {
		where = fmt.Sprintf("%s %d%%%s", s.Persist, CachedPercent(s), uncertainMark(s.CachedUncertain))
		if !s.Completed {
			where = "INCOMPLETE"
		}
	}

	name := console.Escape(string(s.Path))
	if link := s.Symlink(); link != "" {
		name += " -> " + console.Escape(link)
	}

	fmt.Fprintf(w, "%s %-10s %-10s %12s %-22s %s  %s\n", console.ModeText(s), console.Escape(s.Owner),
		console.Escape(s.Group),
		console.BytesText(s.Length, human), where, s.ModTime.Local().Format("2006-01-02 15:04:05"), name)
}

// uncertainMark returns the suffix of a figure that may lack the answer of a worker.
func uncertainMark(uncertain bool) string {
	if uncertain {
		return "?"
	}
	return ""
}

// CachedPercent returns the cached percentage of a file, rounded down. An empty file counts as
// fully cached.
func CachedPercent(s *dfs.FileStatus) int64 {
	if s.Length == 0 {
		return 100
	}
	return 100 * s.CachedBytes / s.Length
}

// statCommand returns the stat command. With --json it prints a separate object for each path, not
// one array.
func statCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	return &cobra.Command{
		Use: "stat PATH...", Short: "Show all metadata of files and directories", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs stat /dataset/train.tar\n  forebay fs stat --json /dataset | jq .mountPoint",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			s, err := c.Stat(ctx, string(path), client.WithLocations(), client.WithAccess())
			if err != nil {
				return err
			}
			if con.AsJSON() {
				return con.PrintJSON(admin.DescribeFile(s))
			}
			return con.Table("KEY\tVALUE", func(row func(...any)) { StatRows(admin.DescribeFile(s), row) })
		}),
	}
}

// StatRows emits the fields of i under their JSON names.
func StatRows(i admin.FileInfo, row func(...any)) {
	for _, pair := range [][2]any{
		{"path", i.Path}, {"type", i.Type}, {"length", i.Length}, {"id", i.ID}, {"version", i.Version},
		{"completed", i.Completed}, {"blockSize", i.BlockSize}, {"mode", i.Mode}, {"owner", i.Owner},
		{"group", i.Group},
		{"modTime", i.ModTime.Local().Format(time.RFC3339Nano)}, {"persist", i.Persist},
		{"cachedBytes", i.CachedBytes},
		{"pinned", i.Pinned}, {"replicationMin", i.ReplicationMin}, {"replicationMax", i.ReplicationMax},
		{"replicationDurable", i.ReplicationDurable},
		{"mountId", i.MountID}, {"mountPoint", i.MountPoint}, {"ufsPath", i.UfsPath},
		{"fingerprint", i.Fingerprint},
		{"xattrs", len(i.Xattr)},
	} {
		row(pair[0], pair[1])
	}

	if i.CachedUncertain {
		row("cachedUncertain", "a worker did not answer, so more may be cached")
	}
	if i.AccessTime != nil {
		row("accessTime", "not read since "+i.AccessTime.Local().Format("2006-01-02")+" (tracked to within a day)")
	}
}

// testCommand exits with 0 if all given conditions hold and with 1 otherwise. Other errors, such as
// an unavailable cluster, have their usual exit codes.
func testCommand(dialer *connection.Dialer) *cobra.Command {
	tests := map[string]*bool{}
	cmd := &cobra.Command{
		Use: "test [-e|-d|-f|-s|-z] PATH", Short: "Check a path's existence, type or size; exit with 0 or 1",
		Args: cobra.ExactArgs(1),
		Example: "  forebay fs test -f /dataset/_SUCCESS && train\n  forebay fs test -d /dataset || forebay fs " +
			"mkdir /dataset",
	}

	for name, what := range map[string]string{
		"e": "true if the path exists (default)", "d": "true if the path is a directory",
		"f": "true if the path is a file", "s": "true if the path is a non-empty file or directory",
		"z": "true if the path is an empty file",
	} {
		tests[name] = cmd.Flags().BoolP(map[string]string{
			"e": "exists", "d": "dir", "f": "file", "s": "non-empty", "z": "zero",
		}[name], name, false, what)
	}

	cmd.RunE = dialer.RunOn(connection.AllPaths, func(ctx context.Context, c *client.Client, args []string) error {
		path, err := dfs.ParsePath(args[0])
		if err != nil {
			return err
		}

		s, err := c.Resolve(ctx, string(path))
		switch {
		case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.NotDirectory):
			return exitcode.ErrFalse
		case err != nil:
			return err
		}

		some := !s.IsDir() && s.Length > 0
		if s.IsDir() && *tests["s"] {
			// The first entry proves that the directory is not empty.
			for _, err := range c.List(ctx, string(path)) {
				if err != nil {
					return err
				}
				some = true
				break
			}
		}

		holds := map[string]bool{
			"e": true, "d": s.IsDir(), "f": !s.IsDir(), "s": some, "z": !s.IsDir() && s.Length == 0,
		}
		for name, asked := range tests {
			if *asked && !holds[name] {
				return exitcode.ErrFalse
			}
		}
		return nil
	})
	return cmd
}

func locationCommand(con *console.Console, dialer *connection.Dialer) *cobra.Command {
	type location struct {
		Block     uint32         `json:"block"`
		Workers   []dfs.WorkerID `json:"workers"`
		Uncertain bool           `json:"uncertain,omitempty"`
	}

	return &cobra.Command{
		Use: "location PATH", Short: "Show which workers cache each block of a file", Args: cobra.ExactArgs(1),
		Example: "  forebay fs location /dataset/train.tar",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			blocks, err := c.Locate(ctx, string(path))
			if err != nil {
				return err
			}

			if con.AsJSON() {
				all := make([]location, len(blocks))
				for i, b := range blocks {
					all[i] = location{b.Index, b.Workers, b.Uncertain}
				}
				return con.PrintJSON(all)
			}

			return con.Table("BLOCK\tWORKERS", func(row func(...any)) {
				for _, b := range blocks {
					row(b.Index, fmt.Sprint(b.Workers)+uncertainMark(b.Uncertain))
				}
			})
		}),
	}
}
