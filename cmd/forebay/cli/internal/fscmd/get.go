package fscmd

import (
	"context"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/localfile"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/snapshot"
)

func getCommand(con *console.Console, dialer *connection.Dialer, h host.Host) *cobra.Command {
	var flags CopyFlags
	cmd := &cobra.Command{
		Use: "get PATH... LOCAL", Aliases: []string{"copyToLocal"}, Short: "Copy files to the local disk",
		Args: cobra.MinimumNArgs(2),
		Long: `Copy files to the local disk. If LOCAL is a directory, the files are copied into it. Each file
appears under its name only when it is complete. If LOCAL is -, write to standard output.`,
		Example: "  forebay fs get /dataset/train.tar .\n  forebay fs get -r -j 8 /dataset ./copy",
	}

	flags.register(cmd)
	operands := connection.Operands{First: connection.Path, Middle: connection.Path}
	cmd.RunE = dialer.RunOn(operands, func(ctx context.Context, c *client.Client, args []string) error {
		sources, target := args[:len(args)-1], args[len(args)-1]
		info, err := os.Stat(target)
		into := err == nil && info.IsDir()
		if !into && len(sources) > 1 && target != "-" {
			return dfs.Errorf(dfs.NotDirectory, "get", target,
				"the target of several files must be an existing directory")
		}

		g := &getter{t: NewTransfer(ctx, con, h, "get", flags.parallel), c: c, flags: flags}
		for _, text := range sources {
			source, err := dfs.ParsePath(text)
			if err == nil && target == "-" {
				err = copyOut(ctx, con, c, source, 0, -1)
			} else if err == nil {
				at := target
				if into {
					at = filepath.Join(target, source.Name())
				}
				err = g.get(text, at, into)
			}
			g.t.fail(err)
		}
		return g.t.Wait()
	})
	return cmd
}

// getter copies files and directories to the local disk, with their modes less the umask. It writes
// to temporary files, so an interrupted copy neither leaves a partial file nor destroys an old one.
type getter struct {
	t     *transfer
	c     *client.Client
	flags CopyFlags
}

// get copies a file or a tree to the local path target. The argument inside reports whether target
// lies below the destination directory given on the command line.
//
// get never follows a symbolic link below that directory. Copying an earlier source could have
// created such a link, which would redirect later files to a place outside the directory.
func (g *getter) get(argument, target string, inside bool) error {
	status, err := statSource(g.t.ctx, g.c, argument)
	switch {
	case err != nil:
		return err
	case !status.IsDir():
		return g.file(status, target)
	case !g.flags.recursive:
		return dfs.Errorf(dfs.IsDirectory, "get", argument, "use -r to copy a directory")
	}

	source := status.Path
	c := hostclient.NoFollow(g.c)
	return c.WalkDir(g.t.ctx, string(source), func(visited string, s *dfs.FileStatus, err error) error {
		path := dfs.Path(visited)
		if err != nil {
			g.t.fail(err)
			return nil
		}

		at := filepath.Join(target, filepath.FromSlash(source.Relative(path)))
		if !s.IsDir() {
			return g.file(s, at)
		}

		err = os.MkdirAll(at, os.FileMode(0o700|s.PlainMode()&0o055))
		if info, e := os.Lstat(at); (inside || path != source) && e == nil && info.Mode()&os.ModeSymlink != 0 {
			// This check cannot race with other copies, because no copy can replace a directory
			// with a link.
			err = dfs.Errorf(dfs.NotDirectory, "get", at,
				"it is a symbolic link, not a directory: remove it, or choose another target")
		}
		return g.t.Directory(localfile.Error("get", at, err))
	}, reportUnmappable(g.t.fail))
}

// file starts the copy of one file.
func (g *getter) file(s *dfs.FileStatus, target string) error {
	g.t.progress.Expect(s.Length)
	return g.t.Start(func() error { return g.copy(s, target) })
}

// copy writes a temporary file next to target and renames it when it is complete. The initial Lstat
// only avoids a useless download. The check that prevents overwriting is in getter.commit, and is
// atomic.
func (g *getter) copy(s *dfs.FileStatus, target string) error {
	if _, err := os.Lstat(target); err == nil && !g.flags.Force {
		return dfs.Errorf(dfs.AlreadyExists, "get", target, "local file: use -f to overwrite it")
	}

	if s.Symlink() != "" {
		return localfile.Error("get", target, g.link(s.Symlink(), target))
	}
	if err := s.CheckCopyable(); err != nil {
		return err
	}

	f, err := g.c.OpenStatus(g.t.ctx, s)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }()

	part, err := os.CreateTemp(filepath.Dir(target), ".forebay-*.part")
	if err != nil {
		return localfile.Error("get", target, err)
	}
	defer func() { _ = os.Remove(part.Name()) }() // This fails harmlessly after a rename.

	_, err = f.WriteTo(g.t.progress.Writer(part))
	if err == nil {
		err = part.Chmod(os.FileMode(snapshot.ModeOfCopy(s) & 0o777 &^ host.Umask()))
	}

	if closed := part.Close(); err == nil {
		err = closed
	}
	if err == nil {
		err = g.commit(part.Name(), target)
	}
	return localfile.Error("get", target, err)
}

// link creates a local symbolic link named target, whose content is the argument to. It first
// creates the link in a temporary directory, because there is no equivalent of os.CreateTemp for
// links.
func (g *getter) link(to, target string) error {
	dir, err := os.MkdirTemp(filepath.Dir(target), ".forebay-*.part")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }()
	part := filepath.Join(dir, "link")
	if err := os.Symlink(to, part); err != nil {
		return err
	}
	return g.commit(part, target)
}

// commit gives a complete file its final name. It replaces an existing file only with --force.
func (g *getter) commit(part, target string) error {
	if g.flags.Force {
		return os.Rename(part, target)
	}
	return localfile.LinkNoReplace(part, target)
}
