package fscmd

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/snapshot"
)

// sourceAndTarget parses two path arguments. If the target is a directory, it appends the source's
// name.
func sourceAndTarget(ctx context.Context, c *client.Client, args []string) (source, target dfs.Path, err error) {
	source, err = dfs.ParsePath(args[0])
	if err != nil {
		return "", "", err
	}

	target, err = dfs.ParsePath(args[1])
	if err != nil {
		return "", "", err
	}

	into, err := isDirectory(ctx, c, target)
	if into && !source.IsRoot() {
		target = target.Join(source.Name())
	}
	return source, target, err
}

func cpCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var flags CopyFlags
	cmd := &cobra.Command{
		Use: "cp SOURCE TARGET", Short: "Copy files within the namespace", Args: cobra.ExactArgs(2),
		Long: `Copy files within the namespace, including between under-store mounts. The under store or a
worker copies the data, and the copy is cached when it is first read. The data passes through this
process only if the source is not persisted, or the write type is MUST_CACHE or ASYNC_THROUGH.`,
		Example: "  forebay fs cp /dataset/a.tar /archive/a.tar\n  forebay fs cp -r -j 8 /dataset /archive",
	}

	flags.register(cmd, true)
	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
		opts, err := flags.Options()
		if err != nil {
			return err
		}

		_, target, err := sourceAndTarget(ctx, c, args)
		if err != nil {
			return err
		}

		status, err := statSource(ctx, c, args[0])
		if err != nil {
			return err
		}

		source := status.Path
		if status.IsDir() && flags.recursive && !source.Contains(target) {
			target, err = realTarget(ctx, c, target)
			c = hostclient.NoFollow(c)
		}

		switch {
		case err != nil:
			return err
		case status.IsDir() && !flags.recursive:
			return dfs.Errorf(dfs.IsDirectory, "cp", string(source), "use -r to copy a directory")
		case status.IsDir() && source.Contains(target):
			return dfs.Errorf(dfs.InvalidArgument, "cp", string(source), "a directory cannot be copied into itself")
		case source == target && flags.Force: // Without -f, the copy fails later with AlreadyExists.
			return dfs.Errorf(dfs.InvalidArgument, "cp", string(source), "a file cannot be copied onto itself")
		}

		t := NewTransfer(ctx, con, h, "cp", flags.parallel)
		t.fail(copyTree(t, c, source, target, flags.Force, opts))
		return t.Wait()
	})
	return cmd
}

// copyTree copies a file or a directory tree, merging into existing directories. Symbolic links are
// copied as links. The exception is a link that a policy left behind when it archived a file: the
// file's content is copied instead.
func copyTree(t *transfer, c *client.Client, source, target dfs.Path, force bool, opts []client.CreateOption) error {
	noFollow := hostclient.NoFollow(c)
	return noFollow.WalkDir(t.ctx, string(source), func(visited string, s *dfs.FileStatus, err error) error {
		path := dfs.Path(visited)
		if err != nil {
			t.fail(err)
			return nil
		}

		at := target
		if path != source {
			at, err = dfs.ParsePath(string(target) + "/" + source.Relative(path))
			if err != nil {
				t.fail(err)
				return nil
			}
		}

		if s.IsDir() {
			mode := client.WithMode(snapshot.ModeOfCopy(s))
			return t.Directory(c.Mkdir(t.ctx, string(at), client.WithParents(), mode))
		}

		t.progress.Expect(s.Length)
		return t.Start(func() error {
			s, err := jobclient.For(c).Content(t.ctx, s)
			if err != nil {
				return err
			}
			if s.Symlink() != "" {
				return copyLink(t.ctx, c, s, at, force)
			}
			if err := s.CheckCopyable(); err != nil {
				return err
			}
			return copyOne(t, c, s, at, opts)
		})
	}, reportUnmappable(t.fail))
}

// copyLink creates a symbolic link. With force, it replaces an existing file by creating the link
// under a temporary name and renaming it.
func copyLink(ctx context.Context, c *client.Client, source *dfs.FileStatus, at dfs.Path, force bool) error {
	link := source.Symlink()
	err := c.Symlink(ctx, link, string(at))
	if !force || !dfs.IsKind(err, dfs.AlreadyExists) {
		return err
	}
	if err := jobclient.For(c).CheckReplace(ctx, source, at); err != nil {
		return err
	}

	// The temporary name depends only on the destination path. If an interrupted copy left a
	// temporary link behind, the next copy therefore finds and removes it.
	name := fnv.New64a()
	_, _ = name.Write([]byte(at)) // Hashes never fail.
	part := at.Parent().Join(fmt.Sprintf(".forebay-%x.part", name.Sum64()))
	if err := c.Remove(ctx, string(part), client.RemoveOptions{FileOnly: true}); err != nil &&
		!dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if err := c.Symlink(ctx, link, string(part)); err != nil {
		return err
	}

	err = c.Rename(ctx, string(part), string(at))
	if err != nil {
		// Clean up, but return the error from Rename even if Remove also fails.
		_ = c.Remove(context.WithoutCancel(ctx), string(part), client.RemoveOptions{FileOnly: true})
	}
	return err
}

// copyOne copies the file that s describes.
func copyOne(t *transfer, c *client.Client, s *dfs.FileStatus, target dfs.Path, opts []client.CreateOption) error {
	opts = append([]client.CreateOption{client.WithMode(snapshot.ModeOfCopy(s) &^ dfs.ModeSetID)}, opts...)
	if err := c.Copy(t.ctx, string(s.Path), string(target), opts...); err != nil {
		return err
	}

	t.progress.Advance(int(s.Length))
	return nil
}

// mvCommand returns the mv command. Without -f, the master checks that the target does not exist,
// atomically with the rename. With -f, the command behaves like rename(2).
func mvCommand(dialer *connection.Dialer) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use: "mv SOURCE TARGET", Short: "Rename a file or directory", Args: cobra.ExactArgs(2),
		Long: "Rename a file or directory. SOURCE and TARGET must be in the same under store. To move files " +
			"to\nanother under store, use 'forebay job submit move'.\n\nIf both are symbolic links, -f " +
			"replaces TARGET atomically, even if it leads to a directory.",
		Example: "  forebay fs mv /dataset/.tmp /dataset/ready",
	}

	cmd.Flags().BoolVarP(&force, "force", "f", false, "replace the target if it exists")
	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
		return move(ctx, c, args, force)
	})
	return cmd
}

// move renames args[0] to args[1], or into it if that is a directory. It first assumes that args[1]
// is a free name, because looking that up costs requests to the under store.
func move(ctx context.Context, c *client.Client, args []string, replace bool) error {
	firstErr := c.Rename(ctx, args[0], args[1], client.WithNoReplace())
	kind := dfs.KindOf(firstErr)
	if firstErr == nil && path.Clean(args[0]) != path.Clean(args[1]) {
		return nil
	}
	if firstErr != nil &&
		(kind.Retryable() || kind == dfs.DeadlineExceeded || kind == dfs.UnderStore || kind == dfs.Unknown) {
		return firstErr // The rename may have had an effect.
	}

	if isSymlink(ctx, c, args[0]) && isSymlink(ctx, c, args[1]) && !strings.HasSuffix(args[1], "/") {
		if !replace {
			return firstErr
		}
		return moveOver(ctx, c, dfs.Path(args[0]), dfs.Path(args[1]))
	}

	source, target, err := sourceAndTarget(ctx, c, args)
	switch {
	case err != nil:
		return cmp.Or(firstErr, err)
	case replace:
		return moveOver(ctx, c, source, target)
	case string(target) == path.Clean(args[1]):
		return firstErr
	}
	return c.Rename(ctx, string(source), string(target), client.WithNoReplace())
}

// moveOver renames source over target, unless it is a symbolic link to target.
func moveOver(ctx context.Context, c *client.Client, source, target dfs.Path) error {
	s, err := c.Stat(ctx, string(source))
	if err == nil && s.Symlink() != "" {
		err = jobclient.For(c).CheckReplace(ctx, s, target)
	}
	if err != nil {
		return err
	}
	return c.Rename(ctx, string(source), string(target))
}

// isSymlink reports whether name is known to be a symbolic link.
func isSymlink(ctx context.Context, c *client.Client, name string) bool {
	s, err := c.Stat(ctx, name, client.WithoutSync())
	return err == nil && s.Type == dfs.TypeSymlink
}

func lnCommand(dialer *connection.Dialer) *cobra.Command {
	var symbolic bool
	cmd := &cobra.Command{
		Use: "ln SOURCE TARGET", Short: "Create a hard or symbolic link", Args: cobra.ExactArgs(2),
		Long: `Make TARGET a hard link to the file SOURCE. Both paths must be in the same under store. The under
store keeps one copy of the file, under its original name.

With -s, make TARGET a symbolic link to SOURCE.`,
		Example: "  forebay fs ln /models/v7/weights.bin /models/current.bin\n  forebay fs ln -s v7 /models/current",
	}

	cmd.Flags().BoolVarP(&symbolic, "symbolic", "s", false, "create a symbolic link")
	cmd.RunE = dialer.Run(func(ctx context.Context, c *client.Client, args []string) error {
		if symbolic {
			target, err := dfs.ParsePath(args[1])
			if err != nil {
				return err
			}
			return c.Symlink(ctx, args[0], string(target))
		}

		source, target, err := sourceAndTarget(ctx, c, args)
		if err == nil {
			_, err = c.Link(ctx, string(source), string(target))
		}
		return err
	})
	return cmd
}

func rmCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var o client.RemoveOptions
	cmd := &cobra.Command{
		Use: "rm PATH...", Short: "Remove files and directories", Args: cobra.MinimumNArgs(1),
		Long: `Remove files and directories from the namespace and from the under store. A symbolic link at PATH or
below it is removed, never followed.

Two safety checks prevent data loss, and --force skips both:
  - With -r, nothing is removed if the under store has files in the tree that Forebay has not
    seen, because another program added them.
  - With --cache-only, nothing is removed if a file has not been written to the under store yet.

--cache-only keeps an entry whose owner, mode, ACL, quota, share or pin the under store does not have,
and drops only its cached data. With --discard-settings, the superuser removes such entries too.

A tree of any size leaves the namespace at once. Removing it from an under store takes a request per
file, so a huge tree there is removed by a job. That job spares files that were added after their
directory was listed, and then fails.`,
		Example: "  forebay fs rm /dataset/old.tar\n  forebay fs rm -r /scratch/run-17\n  forebay fs rm " +
			"--cache-only -r /bucket/prefix   # the under store keeps it",
	}

	f := cmd.Flags()
	f.BoolVarP(&o.Recursive, "recursive", "r", false, "remove directories and their contents")
	f.BoolVarP(&o.Force, "force", "f", false,
		"ignore missing paths, and skip the safety checks")
	f.BoolVar(&o.CacheOnly, "cache-only", false, "remove from the namespace and cache, but not from the under store")
	f.BoolVar(&o.DiscardSettings, "discard-settings", false,
		"with --cache-only, also drop permissions and limits that only Forebay knows")

	trees := newTreeJob(con, h, cmd)
	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		err := trees.remove(ctx, c, path, o)
		if o.Force && dfs.IsKind(err, dfs.NotFound) {
			return nil
		}
		return err
	})
	return cmd
}

// mkdirCommand applies --mode only to the last component. New parents get mode 755.
func mkdirCommand(dialer *connection.Dialer) *cobra.Command {
	var parents bool
	var mode string
	cmd := &cobra.Command{
		Use: "mkdir PATH...", Short: "Create directories", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs mkdir -p /dataset/2026/01",
	}
	cmd.Flags().BoolVarP(&parents, "parents", "p", false, "create missing parents, and succeed if the directory exists")
	cmd.Flags().StringVar(&mode, "mode", "755", "permission `bits` in octal")

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		bits, err := ParseMode(mode)
		if err != nil {
			return err
		}
		opts := []client.MkdirOption{client.WithMode(bits)}
		if parents {
			opts = append(opts, client.WithParents())
		}
		return c.Mkdir(ctx, string(path), opts...)
	})
	return cmd
}

func touchCommand(dialer *connection.Dialer, h host.Host) *cobra.Command {
	return &cobra.Command{
		Use: "touch PATH...", Short: "Create empty files, or update their modification time",
		Args:    cobra.MinimumNArgs(1),
		Example: "  forebay fs touch /dataset/_SUCCESS",
		RunE: dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
			exists, err := c.Exists(ctx, string(path))
			if err != nil {
				return err
			}
			if exists {
				return c.SetAttr(ctx, string(path), client.Attributes{ModTime: new(h.Now())})
			}

			w, err := c.Create(ctx, string(path))
			if dfs.IsKind(err, dfs.AlreadyExists) { // Another client created it first.
				return c.SetAttr(ctx, string(path), client.Attributes{ModTime: new(h.Now())})
			}
			if err != nil {
				return err
			}
			return w.Close()
		}),
	}
}
