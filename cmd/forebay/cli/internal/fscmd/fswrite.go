package fscmd

import (
	"cmp"
	"context"
	"path"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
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

// twoPathVerb is a verb with a source and a target.
type twoPathVerb struct {
	*jobcmd.Verb
	force       bool
	exactTarget bool
}

// newTwoPathVerb adds the flags of cp and mv to cmd.
func newTwoPathVerb(con *console.Console, h host.Host, cmd *cobra.Command, kind string) *twoPathVerb {
	v := &twoPathVerb{Verb: jobcmd.NewVerb(con, h, cmd, kind)}
	f := cmd.Flags()
	f.BoolVarP(&v.force, "force", "f", false, "replace existing files")
	f.BoolVarP(&v.exactTarget, "no-target-directory", "T", false,
		"SOURCE becomes TARGET, and is not placed inside it even if TARGET is a directory")
	f.BoolVar(&v.Spec.DryRun, "dry-run", false, "change nothing; count the actions and print the first few")
	f.BoolVar(&v.Spec.Verify, "verify", false,
		"compare checksums of both sides, including files that were already copied")
	f.BoolVar(&v.Spec.SkipUnmappable, "skip-unmappable", false, cmdline.SkipUnmappableUsage)
	return v
}

// paths is sourceAndTarget with regard to --no-target-directory.
func (v *twoPathVerb) paths(ctx context.Context, c *client.Client, args []string) (source, target dfs.Path, err error) {
	if !v.exactTarget {
		return sourceAndTarget(ctx, c, args)
	}

	source, err = dfs.ParsePath(args[0])
	if err == nil {
		target, err = dfs.ParsePath(args[1])
	}
	return source, target, err
}

func cpCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var writing CopyFlags
	cmd := &cobra.Command{
		Use: "cp SOURCE TARGET", Short: "Copy files within the namespace", Args: cobra.ExactArgs(2),
		Long: `Copy a file or a tree within the namespace, including between under-store mounts. If TARGET is a
directory, the copy is placed inside it, unless you give -T. Symbolic links are copied as links.

The copy of a tree keeps modes, times and extended attributes, and also owners if you are the
superuser. It skips files that an earlier run has copied. Files that exist only in the target are
kept. With --delete they are removed, but only after all other files were copied and the source's
under store confirms that they do not exist there.`,
		Example: `  forebay fs cp /dataset/a.tar /archive/a.tar
  forebay fs cp -r /dataset /archive

  # Make /nfs/data identical to /bucket/data
  forebay fs cp -rT --delete --dry-run /bucket/data /nfs/data
  forebay fs cp -rT --delete --verify /bucket/data /nfs/data`,
	}

	v := newTwoPathVerb(con, h, cmd, job.Copy)
	writing.registerWriting(cmd)
	cmd.Flags().BoolVar(&v.Spec.Delete, "delete", false,
		"after copying, remove files that exist only in the target; implies --force")

	operands := connection.Operands{First: connection.Path, Last: connection.Target}
	cmd.RunE = dialer.RunOn(operands, func(ctx context.Context, c *client.Client, args []string) error {
		writing.Force = v.force || v.Spec.Delete
		opts, err := writing.Options()
		if err != nil {
			return err
		}

		source, target, err := v.paths(ctx, c, args)
		if err != nil {
			return err
		}

		s, err := statSource(ctx, c, args[0])
		switch {
		case dfs.IsKind(err, dfs.NotFound) && v.Spec.After != 0:
		case err != nil:
			return err
		case s.IsDir() && !v.Recursive:
			return dfs.Errorf(dfs.IsDirectory, "cp", string(s.Path), "use -r to copy a directory")
		case s.IsDir() && s.Path.Contains(target):
			return dfs.Errorf(dfs.InvalidArgument, "cp", string(s.Path), "a directory cannot be copied into itself")
		case s.Path == target && writing.Force: // Without -f, the copy fails later with AlreadyExists.
			return dfs.Errorf(dfs.InvalidArgument, "cp", string(s.Path), "a file cannot be copied onto itself")
		case s.IsDir() || s.Symlink() != "" || v.NeedsJob():
			source = s.Path
		default:
			return reportDone(con, string(source), copyFile(ctx, c, s, target, opts))
		}

		v.Spec.Target = string(target)
		if err := writing.applyTo(v.Spec); err != nil {
			return err
		}
		return v.Run(ctx, c, string(source))
	})
	return cmd
}

// reportDone returns err, the result of a change to path that needed no job. With --json, it prints
// a success.
func reportDone(con *console.Console, path string, err error) error {
	if err != nil || !con.AsJSON() {
		return err
	}
	return con.PrintJSON(Affected{Path: path, Files: 1})
}

// copyFile copies the file that s describes.
func copyFile(
	ctx context.Context, c *client.Client, s *dfs.FileStatus, target dfs.Path, opts []client.CreateOption,
) error {
	if err := s.CheckCopyable(); err != nil {
		return err
	}
	opts = append([]client.CreateOption{client.WithMaskedMode(snapshot.ModeOfCopy(s) &^ dfs.ModeSetID)}, opts...)
	return c.Copy(ctx, string(s.Path), string(target), opts...)
}

// mvCommand returns the mv command. Without -f, the master checks that the target does not exist,
// atomically with the rename. With -f, the command behaves like rename(2).
func mvCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	cmd := &cobra.Command{
		Use: "mv SOURCE TARGET", Short: "Rename or move a file or directory", Args: cobra.ExactArgs(2),
		Long: `Rename a file or directory, or move it to another under store. If TARGET is a directory, SOURCE is
placed inside it, unless you give -T. If both are symbolic links, -f replaces TARGET atomically, even
if it leads to a directory.

Within one under-store mount, this is a single rename. Between mounts, and with --background, --after
or --dry-run, a job moves the files one by one. It removes each source once its copy is in the under
store. With -f it merges into an existing directory, so -fT continues a move that was interrupted.`,
		Example: "  forebay fs mv /dataset/.tmp /dataset/ready\n  forebay fs mv --verify /nfs/2025 /cold/2025",
	}

	v := newTwoPathVerb(con, h, cmd, job.Move)
	operands := connection.Operands{First: connection.Target, Last: connection.Target}
	cmd.RunE = dialer.RunOn(operands, func(ctx context.Context, c *client.Client, args []string) error {
		if !v.Deferred() {
			if err := v.rename(ctx, c, args); !dfs.IsKind(err, dfs.CrossMount) {
				return reportDone(con, args[0], err)
			}
		}

		source, target, err := v.paths(ctx, c, args)
		if err != nil {
			return err
		}

		if !v.force {
			if _, err := c.Stat(ctx, string(target), client.WithSyncInterval(0)); err == nil {
				return dfs.Errorf(dfs.AlreadyExists, "mv", string(target), "use -f to replace it, or to merge into it")
			} else if !dfs.IsKind(err, dfs.NotFound) {
				return err
			}
		}

		v.Spec.Target = string(target)
		return v.Run(ctx, c, string(source))
	})
	return cmd
}

// rename does the work of mv within one under-store mount, and otherwise returns CrossMount.
func (v *twoPathVerb) rename(ctx context.Context, c *client.Client, args []string) error {
	if !v.exactTarget {
		return move(ctx, c, args, v.force)
	}

	source, target, err := v.paths(ctx, c, args)
	switch {
	case err != nil:
		return err
	case v.force:
		return moveOver(ctx, c, source, target)
	}
	return c.Rename(ctx, string(source), string(target), client.WithNoReplace())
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
	if kind == dfs.Conflict {
		return firstErr // Another program may have created the target during the rename.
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
		Use: "ln -s SOURCE TARGET", Short: "Create a symbolic link", Args: cobra.ExactArgs(2),
		Long: `Make TARGET a symbolic link to SOURCE. Hard links are refused, because an under store keeps a file
under only one name.`,
		Example: "  forebay fs ln -s v7 /models/current",
	}

	cmd.Flags().BoolVarP(&symbolic, "symbolic", "s", false, "create a symbolic link; required")
	operands := connection.Operands{Last: connection.Target}
	cmd.RunE = dialer.RunOn(operands, func(ctx context.Context, c *client.Client, args []string) error {
		if !symbolic {
			return dfs.Errorf(dfs.InvalidArgument, "link", args[1],
				"hard links are not supported: pass -s for a symbolic link, or use 'forebay fs cp'")
		}

		target, err := dfs.ParsePath(args[1])
		if err != nil {
			return err
		}
		return c.Symlink(ctx, args[0], string(target))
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
  - With -r, files that another program has added since their directory was listed are kept, and
    the command fails.
  - With --cache-only, nothing is removed if a file has not been written to the under store yet.

--cache-only keeps an entry whose owner, mode, ACL, quota, share or pin the under store does not have,
and drops only its cached data. With --discard-settings, the superuser removes such entries too. It
needs no job, because a tree of any size leaves the namespace at once.`,
		Example: "  forebay fs rm /dataset/old.tar\n  forebay fs rm -r /scratch/run-17 --max-requests 1000\n" +
			"  forebay fs rm --cache-only -r /bucket/prefix   # the under store keeps it",
	}

	v := jobcmd.NewVerb(con, h, cmd, job.Remove)
	f := cmd.Flags()
	f.BoolVarP(&o.Force, "force", "f", false,
		"ignore missing paths, and skip the safety checks")
	f.BoolVar(&o.CacheOnly, "cache-only", false, "remove from the namespace and cache, but not from the under store")
	f.BoolVar(&o.DiscardSettings, "discard-settings", false,
		"with --cache-only, also drop permissions and limits that only Forebay knows")

	cmd.RunE = dialer.OnTargets(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		o.Recursive = v.Recursive
		v.Spec.Force = o.Force
		return remove(ctx, con, c, v, path, o)
	})
	return cmd
}

// remove removes path with one request, or with a job if it is a tree in an under store.
func remove(
	ctx context.Context, con *console.Console, c *client.Client, v *jobcmd.Verb, path dfs.Path, o client.RemoveOptions,
) error {
	unlessMissing := func(err error) error {
		missing := o.Force && dfs.IsKind(err, dfs.NotFound)
		if missing && con.AsJSON() {
			return con.PrintJSON(Affected{Path: string(path)})
		} else if missing {
			return nil
		}
		return err
	}
	direct := func() error { return unlessMissing(reportDone(con, string(path), c.Remove(ctx, string(path), o))) }

	switch {
	case o.CacheOnly && v.Deferred():
		return dfs.Errorf(dfs.InvalidArgument, "remove", string(path),
			"--cache-only needs no job: omit --background and --after")
	case v.Deferred() && !o.Recursive:
		return dfs.Errorf(dfs.InvalidArgument, "remove", string(path), "--background and --after need --recursive")
	case o.CacheOnly || !o.Recursive:
		return direct()
	}

	if !v.Deferred() {
		s, err := c.Stat(ctx, string(path), client.WithoutSync())
		if dfs.IsKind(err, dfs.NotFound) {
			s, err = c.Stat(ctx, string(path), client.WithSyncInterval(0))
		}
		if err != nil || !s.IsDir() || s.MountID == 0 {
			return direct()
		}
	}

	j, err := v.Submit(ctx, c, string(path))
	if dfs.IsKind(err, dfs.PermissionDenied) && !v.NeedsJob() { // A credential with a scope cannot submit jobs.
		return direct()
	} else if err != nil {
		return unlessMissing(err)
	}
	return v.Follow(ctx, c, j)
}

// mkdirCommand applies --mode only to the last component. New parents get mode 755, less the umask.
func mkdirCommand(dialer *connection.Dialer) *cobra.Command {
	var parents bool
	var mode string
	cmd := &cobra.Command{
		Use: "mkdir PATH...", Short: "Create directories", Args: cobra.MinimumNArgs(1),
		Example: "  forebay fs mkdir -p /dataset/2026/01",
	}
	cmd.Flags().BoolVarP(&parents, "parents", "p", false, "create missing parents, and succeed if the directory exists")
	cmd.Flags().StringVar(&mode, "mode", "", "permission `bits` in octal (default 755, less the umask)")

	cmd.RunE = dialer.OnPaths(func(ctx context.Context, c *client.Client, path dfs.Path) error {
		var opts []client.MkdirOption
		if cmd.Flags().Changed("mode") {
			bits, err := ParseMode(mode)
			if err != nil {
				return err
			}
			opts = append(opts, client.WithMode(bits))
		}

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
