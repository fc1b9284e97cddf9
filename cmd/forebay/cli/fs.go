package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// fsCommand groups the commands that work on the namespace.
func fsCommand(a *app) *cobra.Command {
	fs := &cobra.Command{
		Use:   "fs",
		Short: "Work with files and directories",
		Long: `Work with the files and directories in Forebay's namespace, the directory tree that the cluster
serves. Paths are absolute, such as /a/b. Control characters in names are escaped in text output
and preserved in JSON.`,
	}
	group(fs, lsCommand(a), statCommand(a), duCommand(a), countCommand(a), quotaCommand(a), testCommand(a),
		locationCommand(a))
	fs.AddCommand(catCommand(a), headCommand(a), tailCommand(a), checksumCommand(a))
	fs.AddCommand(putCommand(a), getCommand(a), cpCommand(a), mvCommand(a), lnCommand(a), rmCommand(a),
		mkdirCommand(a), touchCommand(a))
	fs.AddCommand(chmodCommand(a), chownCommand(a), chgrpCommand(a), pinCommand(a, true),
		pinCommand(a, false), ttlCommand(a))
	fs.AddCommand(getXattrCommand(a), setXattrCommand(a), locksCommand(a))
	fs.AddCommand(freeCommand(a), loadCommand(a), prefetchCommand(a), persistCommand(a), replicationCommand(a))
	fs.AddCommand(mountCommand(a), migrateCommand(a), unmountCommand(a), mountsCommand(a))
	return fs
}

// lsCommand returns the ls command. It prints entries as they arrive, so it needs constant memory
// for a directory of any size. With --json, the entries of all paths go into one array.
func lsCommand(a *app) *cobra.Command {
	var recursive, human, directory bool
	var sync time.Duration
	cmd := &cobra.Command{
		Use: "ls PATH...", Short: "List directories", Args: cobra.MinimumNArgs(1),
		Long: `List directories. Each line shows the mode, owner, group and length, whether the file has been
persisted to the under store (the backing S3 bucket or directory), how much of it is cached, the
modification time and the path.

An under store can hold entries that have no valid path, such as the S3 key a//b. Each one is
reported as an error.`,
		Example: "  forebay fs ls /dataset\n  forebay fs ls -R --json / | jq -r '.[].path'\n  forebay fs ls --sync " +
			"0s /bucket   # compare with the under store first",
	}
	f := cmd.Flags()
	f.BoolVarP(&recursive, "recursive", "R", false, "list subdirectories recursively")
	f.BoolVarP(&human, "human", "H", false, "print lengths with units")
	f.BoolVarP(&directory, "directory", "d", false, "list the directory itself, not its entries")
	f.Var((*syncFlag)(&sync), "sync", syncUsage+" (default: the under-store mount's interval)")
	f.Lookup("sync").DefValue = ""
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		opts := []client.StatOption{client.WithLocations()}
		if cmd.Flags().Changed("sync") {
			opts = append(opts, client.WithSyncInterval(sync))
		}
		out := &listing{a: a}
		defer out.end()
		show := func(s *dfs.FileStatus) error {
			return out.add(admin.DescribeFile(s), func(w io.Writer) { printLong(w, s, human) })
		}
		return a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			if directory {
				s, err := c.Stat(ctx, string(path), opts...)
				if err != nil {
					return err
				}
				return show(s)
			}

			var unmappable failures
			listOpts := []client.ListOption{reportUnmappable(func(err error) { unmappable.add(a, err) })}
			for _, o := range opts {
				listOpts = append(listOpts, o)
			}
			return cmp.Or(list(ctx, c, path, recursive, listOpts, show), unmappable.result())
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
// does so for all descendants. It stops at the first error.
func list(
	ctx context.Context, c *client.Client, path dfs.Path, recursive bool, opts []client.ListOption,
	show func(*dfs.FileStatus) error,
) error {
	if recursive {
		return c.WalkDir(ctx, string(path), func(visited string, s *dfs.FileStatus, err error) error {
			at := dfs.Path(visited)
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
		where = fmt.Sprintf("%s %d%%", s.Persist, cachedPercent(s))
		if !s.Completed {
			where = "INCOMPLETE"
		}
	}
	name := escape(string(s.Path))
	if link := s.Symlink(); link != "" {
		name += " -> " + escape(link)
	}
	fmt.Fprintf(w, "%s %-10s %-10s %12s %-22s %s  %s\n", modeText(s), escape(s.Owner), escape(s.Group),
		bytesText(s.Length, human), where, s.ModTime.Local().Format("2006-01-02 15:04:05"), name)
}

// cachedPercent returns the cached percentage of a file, rounded down. An empty file counts as
// fully cached.
func cachedPercent(s *dfs.FileStatus) int64 {
	if s.Length == 0 {
		return 100
	}
	return 100 * s.CachedBytes / s.Length
}

// statCommand returns the stat command. With --json it prints a separate object for each path, not
// one array.
func statCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "stat PATH...", Short: "Show all metadata of files and directories", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs stat /dataset/train.tar\n  forebay fs stat --json /dataset | jq .mountPoint",
		RunE: a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			s, err := c.Stat(ctx, string(path), client.WithLocations(), client.WithAccess())
			if err != nil {
				return err
			}
			if a.asJSON() {
				return a.printJSON(admin.DescribeFile(s))
			}
			return a.table("KEY\tVALUE", func(row func(...any)) { statRows(admin.DescribeFile(s), row) })
		}),
	}
}

// statRows emits the fields of i under their JSON names.
func statRows(i admin.FileInfo, row func(...any)) {
	for _, pair := range [][2]any{
		{"path", i.Path}, {"type", i.Type}, {"length", i.Length}, {"id", i.ID}, {"version", i.Version},
		{"completed", i.Completed}, {"blockSize", i.BlockSize}, {"mode", i.Mode}, {"owner", i.Owner},
		{"group", i.Group},
		{"modTime", i.ModTime.Local().Format(time.RFC3339Nano)}, {"persist", i.Persist},
		{"cachedBytes", i.CachedBytes}, {"hotReplicas", i.HotReplicas},
		{"pinned", i.Pinned}, {"replicationMin", i.ReplicationMin}, {"replicationMax", i.ReplicationMax},
		{"replicationDurable", i.ReplicationDurable}, {"ttl", i.TTL}, {"ttlAction", i.TTLAction},
		{"links", i.Links}, {"mountId", i.MountID}, {"mountPoint", i.MountPoint}, {"ufsPath", i.UfsPath},
		{"fingerprint", i.Fingerprint},
		{"xattrs", len(i.Xattr)},
	} {
		row(pair[0], pair[1])
	}
	if i.AccessTime != nil {
		row("accessTime", "not read since "+i.AccessTime.Local().Format("2006-01-02")+" (tracked to within a day)")
	}
}

// testCommand exits with 0 if all given conditions hold and with 1 otherwise. Other errors, such as
// an unavailable cluster, have their usual exit codes.
func testCommand(a *app) *cobra.Command {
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
	cmd.RunE = a.run(func(ctx context.Context, c *client.Client, args []string) error {
		path, err := dfs.ParsePath(args[0])
		if err != nil {
			return err
		}
		s, err := c.Stat(ctx, string(path))
		switch {
		case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.NotDirectory):
			return errFalse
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
				return errFalse
			}
		}
		return nil
	})
	return cmd
}

func locationCommand(a *app) *cobra.Command {
	type location struct {
		Block   uint32         `json:"block"`
		Workers []dfs.WorkerID `json:"workers"`
	}
	return &cobra.Command{
		Use: "location PATH", Short: "Show which workers cache each block of a file", Args: cobra.ExactArgs(1),
		Example: "  forebay fs location /dataset/train.tar",
		RunE: a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			blocks, err := c.Locate(ctx, string(path))
			if err != nil {
				return err
			}
			if a.asJSON() {
				all := make([]location, len(blocks))
				for i, b := range blocks {
					all[i] = location{b.Index, b.Workers}
				}
				return a.printJSON(all)
			}
			return a.table("BLOCK\tWORKERS", func(row func(...any)) {
				for _, b := range blocks {
					row(b.Index, b.Workers)
				}
			})
		}),
	}
}
