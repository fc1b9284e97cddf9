package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// fsCommand holds the users' commands: looking, reading, copying and changing names, attributes, the cache, mounts.
func fsCommand(a *app) *cobra.Command {
	fs := &cobra.Command{
		Use:   "fs",
		Short: "Work with files and directories",
		Long: "Work with files and directories. Paths are absolute paths of the namespace: /a/b. Names with control\n" +
			"characters are printed escaped; JSON has them exactly.",
	}
	group(fs, lsCommand(a), statCommand(a), duCommand(a), countCommand(a), testCommand(a), locationCommand(a))
	fs.AddCommand(catCommand(a), headCommand(a), tailCommand(a), checksumCommand(a))
	fs.AddCommand(putCommand(a), getCommand(a), cpCommand(a), mvCommand(a), lnCommand(a), rmCommand(a), mkdirCommand(a), touchCommand(a))
	fs.AddCommand(chmodCommand(a), chownCommand(a), chgrpCommand(a), pinCommand(a, true), pinCommand(a, false), ttlCommand(a))
	fs.AddCommand(getXattrCommand(a), setXattrCommand(a), locksCommand(a))
	fs.AddCommand(freeCommand(a), loadCommand(a), persistCommand(a), replicationCommand(a))
	fs.AddCommand(mountCommand(a), migrateCommand(a), unmountCommand(a), mountsCommand(a))
	return fs
}

// lsCommand lists as entries come: a directory of any size takes constant memory here, and what was printed before an
// error stays printed. Locations are asked for since the share cached is what people look for in a cache.
// All paths share one JSON array, also when one of them fails: its end comes last, whatever happens.
func lsCommand(a *app) *cobra.Command {
	var recursive, human, directory bool
	var sync time.Duration
	cmd := &cobra.Command{
		Use: "ls PATH...", Short: "List directories", Args: cobra.MinimumNArgs(1),
		Long: "List directories: mode, owner, group, length, where it is (persistence and share cached), modification\n" +
			"time and path of each entry.\n\n" +
			"An under store can hold entries that no path can name, such as the key a//b. Each is reported as an error.",
		Example: "  forebay fs ls /dataset\n  forebay fs ls -R --json / | jq -r '.[].path'\n  forebay fs ls --sync 0s /bucket   # compare with the under store first",
	}
	f := cmd.Flags()
	f.BoolVarP(&recursive, "recursive", "R", false, "list everything below")
	f.BoolVarP(&human, "human", "H", false, "lengths with units")
	f.BoolVarP(&directory, "directory", "d", false, "the directory itself instead of its entries")
	f.Var((*syncFlag)(&sync), "sync", syncUsage+" (default: the mount's)")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		opts := []client.Option{client.WithLocations()}
		if cmd.Flags().Changed("sync") {
			opts = append(opts, client.WithSyncInterval(sync))
		}
		out := &listing{a: a}
		defer out.end()
		show := func(s *dfs.FileStatus) error {
			return out.add(describe(s), func(w io.Writer) { printLong(w, s, human) })
		}
		return a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			var unmappable failures
			report := reportUnmappable(func(err error) { unmappable.add(a, err) })
			return cmp.Or(list(ctx, c, path, recursive, directory, append(slices.Clip(opts), report), show), unmappable.result())
		})(cmd, args)
	}
	return cmd
}

// reportUnmappable returns the option that passes to fail an error for each under-store entry that a
// listing omits, so that a command that skips such entries names them and does not exit with 0.
func reportUnmappable(fail func(error)) client.Option {
	return client.WithUnmappable(func(u dfs.Unmappable) {
		for _, err := range u.Errors() {
			fail(err)
		}
	})
}

// list shows path's entries, everything below it, or itself. Unlike du it stops at the first directory that cannot be
// listed: a listing with holes looks whole.
func list(ctx context.Context, c *client.Client, path dfs.Path, recursive, self bool, opts []client.Option, show func(*dfs.FileStatus) error) error {
	if self {
		s, err := c.Stat(ctx, path, opts...)
		if err != nil {
			return err
		}
		return show(s)
	}
	if recursive {
		return c.WalkDir(ctx, path, func(at dfs.Path, s *dfs.FileStatus, err error) error {
			// The walk begins with path itself. A directory is not its own entry; a file that was named is all there
			// is to list.
			if err != nil || (at == path && s.IsDir()) {
				return err
			}
			return show(s)
		}, opts...)
	}
	for s, err := range c.List(ctx, path, opts...) {
		if err != nil {
			return err
		}
		if err := show(s); err != nil {
			return err
		}
	}
	return nil
}

// printLong prints one line, always: names and owners are escaped, so that lines can be counted and cut.
func printLong(w io.Writer, s *dfs.FileStatus, human bool) {
	where := "dir"
	if !s.IsDir() {
		where = fmt.Sprintf("%s %d%%", s.Persist, cachedShare(s))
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

// cachedShare is a percentage; an empty file has nothing that could be missing.
// It is rounded down, so that 100 means all.
func cachedShare(s *dfs.FileStatus) int64 {
	if s.Length == 0 {
		return 100
	}
	return 100 * s.CachedBytes / s.Length
}

// statCommand prints one object for each path in JSON, since each has everything about one thing; jq reads them as they come.
func statCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "stat PATH...", Short: "Tell everything about paths", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs stat /dataset/train.tar\n  forebay fs stat --json /dataset | jq .mountPoint",
		RunE: a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			s, err := c.Stat(ctx, path, client.WithLocations(), client.WithAccess())
			if err != nil {
				return err
			}
			if a.asJSON() {
				return a.printJSON(describe(s))
			}
			return a.table("KEY\tVALUE", func(row func(...any)) { statRows(describe(s), row) })
		}),
	}
}

// statRows prints what JSON has, under the same names, for people to look up one in the other.
func statRows(i fileInfo, row func(...any)) {
	for _, pair := range [][2]any{
		{"path", i.Path}, {"type", i.Type}, {"length", i.Length}, {"id", i.ID}, {"version", i.Version},
		{"completed", i.Completed}, {"blockSize", i.BlockSize}, {"mode", i.Mode}, {"owner", i.Owner}, {"group", i.Group},
		{"modTime", i.ModTime.Local().Format(time.RFC3339Nano)}, {"persist", i.Persist}, {"cachedBytes", i.CachedBytes}, {"hotReplicas", i.HotCopies},
		{"pinned", i.Pinned}, {"replicationMin", i.ReplicationMin}, {"replicationMax", i.ReplicationMax},
		{"replicationDurable", i.ReplicationDurable}, {"ttl", i.TTL}, {"ttlAction", i.TTLAction},
		{"links", i.Links}, {"mountId", i.MountID}, {"mountPoint", i.MountPoint}, {"ufsPath", i.UfsPath}, {"fingerprint", i.Fingerprint},
		{"xattrs", len(i.Xattr)},
	} {
		row(pair[0], pair[1])
	}
	if i.AccessTime != nil {
		row("accessTime", "not read since "+i.AccessTime.Local().Format("2006-01-02")+", as far as policies go")
	}
}

// duCommand asks for locations, which count has no use for: they make the master look up every block.
func duCommand(a *app) *cobra.Command {
	var human bool
	cmd := &cobra.Command{
		Use: "du PATH...", Short: "Sum up lengths and cached bytes", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs du -H /dataset /models",
	}
	cmd.Flags().BoolVarP(&human, "human", "H", false, "sizes with units")
	cmd.RunE = usageCommand(a, []client.Option{client.WithLocations()}, func(u admin.Usage, w io.Writer) {
		fmt.Fprintf(w, "%14s %14s cached  %s\n", bytesText(u.Bytes, human), bytesText(u.CachedBytes, human), escape(u.Path))
	})
	return cmd
}

// countCommand is du without locations, which cost the master a look at every block.
func countCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use: "count PATH...", Short: "Count directories, files and bytes", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs count /dataset",
		RunE: usageCommand(a, nil, func(u admin.Usage, w io.Writer) {
			fmt.Fprintf(w, "%10d dirs %10d files %16d bytes  %s\n", u.Directories, u.Files, u.Bytes, escape(u.Path))
		}),
	}
}

// usageCommand measures each path by itself: a tree that is named twice, or lies in another, counts each time.
func usageCommand(a *app, opts []client.Option, line func(admin.Usage, io.Writer)) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		out := &listing{a: a}
		defer out.end()
		return a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			var unmappable failures
			report := reportUnmappable(func(err error) { unmappable.add(a, err) })
			u, err := admin.DiskUsage(ctx, c, path, append(slices.Clip(opts), report)...)
			if err != nil {
				return err
			}
			return cmp.Or(out.add(u, func(w io.Writer) { line(u, w) }), unmappable.result())
		})(cmd, args)
	}
}

// testCommand speaks by its exit code alone: 0 or 1, so that it fits a shell's if. A path that cannot exist (below a file)
// is false; an error, such as no master, is neither and has its own code. Several flags must all hold.
func testCommand(a *app) *cobra.Command {
	tests := map[string]*bool{}
	cmd := &cobra.Command{
		Use: "test [-e|-d|-f|-s|-z] PATH", Short: "Test a path: exit code 0 or 1", Args: cobra.ExactArgs(1),
		Example: "  forebay fs test -f /dataset/_SUCCESS && train\n  forebay fs test -d /dataset || forebay fs mkdir /dataset",
	}
	for name, what := range map[string]string{
		"e": "it exists (the default)", "d": "it is a directory", "f": "it is a file", "s": "it is a file and not empty, or a directory with entries",
		"z": "it is an empty file",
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
		s, err := c.Stat(ctx, path)
		switch {
		case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.NotDirectory):
			return errFalse
		case err != nil:
			return err
		}
		some := !s.IsDir() && s.Length > 0
		if s.IsDir() && *tests["s"] {
			// One entry answers: a large directory is not listed to its end.
			for _, err := range c.List(ctx, path) {
				if err != nil {
					return err
				}
				some = true
				break
			}
		}
		holds := map[string]bool{"e": true, "d": s.IsDir(), "f": !s.IsDir(), "s": some, "z": !s.IsDir() && s.Length == 0}
		for name, asked := range tests {
			if *asked && !holds[name] {
				return errFalse
			}
		}
		return nil
	})
	return cmd
}

// locationCommand tells what the master last heard from workers; a block that nobody caches has none. Empty files and
// directories have no blocks.
func locationCommand(a *app) *cobra.Command {
	type location struct {
		Block   uint32         `json:"block"`
		Workers []dfs.WorkerID `json:"workers"`
	}
	return &cobra.Command{
		Use: "location PATH", Short: "Tell which workers cache a file's blocks", Args: cobra.ExactArgs(1),
		Example: "  forebay fs location /dataset/train.tar",
		RunE: a.onPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			blocks, err := c.Locate(ctx, path)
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
