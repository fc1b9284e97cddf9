package cli

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/fuse"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
)

// posixCommand mounts the namespace until it is told to stop, or somebody unmounts it. There may be
// three processes, which run the same command with one flag more each: --background starts one that
// nobody waits for, --restart (which is the default) keeps one alive, and the last one serves.
func posixCommand(a *app) *cobra.Command {
	var o fuse.Options
	root, profile, size, restart, background, passthrough := "/", string(fuse.General), "", true, false, "auto"
	cmd := &cobra.Command{
		Use: "mount POINT", Short: "Mount the namespace as a file system of this machine", Args: cobra.ExactArgs(1),
		Long: "Mounts a directory of the namespace at POINT, an empty directory of this machine, for every program " +
			"to use. It stays until\n" +
			"SIGINT, SIGTERM or `fusermount3 -u POINT`, and then for as long as programs have files of it open. " +
			"Under Linux it takes root, or fusermount3 (package fuse3).\n\n" +
			"What a program wrote is in the cluster when its close() or fsync() returns; other mounts see it when " +
			"they open the file after\n" +
			"that. Until then it lies in the staging folder.\n\n" +
			"Locks (flock, fcntl) exclude programs on all mounts. Each takes a request to the mount's process, some " +
			"20 µs. For a database that only programs\n" +
			"of this mount use, --local-locks saves that: the kernel keeps the locks then, and other mounts do not " +
			"know of them.\n\n" +
			"A process of its own serves the mount. When it dies, another one takes its place, and programs go on " +
			"with their open files; only their\n" +
			"locks are lost. Before Linux 6.9 they have to open their files anew then, and what they had not closed " +
			"is lost.\n\n" +
			"Profiles:\n" +
			"  general   reading and writing, as on a local disk\n" +
			"  dataset   reading files that do not change, as training does: files are opened and read again " +
			"without asking the cluster. What others\n" +
			"            write is seen within --metadata-ttl, by who opens the file then; files that are still " +
			"being written for the first time are not shown.\n" +
			"            Epochs that take longer than that have each file looked up again: where nothing changes, " +
			"make it hours",
		Example: "  forebay mount /mnt/forebay\n" +
			"  forebay mount /mnt/imagenet --root /datasets/imagenet --profile dataset --metadata-ttl 6h\n" +
			"  forebay mount /mnt/forebay --allow-other --staging-dir /ssd/staging --staging-size 200GiB\n" +
			"  ln -s $(command -v forebay) /sbin/mount.fuse.forebay   # for mount(8), and lines of " +
			"/etc/fstab such as\n" +
			"  m1:19998,m2:19998/datasets  /mnt/data  fuse.forebay  _netdev,allow_other,profile=dataset  0 0",
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var err error
			if o.Root, err = dfs.ParsePath(root); err != nil {
				return err
			}
			o.Profile = fuse.Profile(profile)
			if size != "" {
				limit, err := config.ParseSize(size)
				if err != nil {
					return dfs.Wrap(err, "parse flags", "--staging-size")
				}
				o.StagingBytes = int64(limit)
			}
			if o.NoPassthrough = passthrough == "off"; !o.NoPassthrough && passthrough != "auto" {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--passthrough", "want auto or off, not %q",
					passthrough)
			}
			if background {
				return a.mountBehind(cmd.Context(), args[0], o.StagingDir)
			}
			if restart {
				return a.keepMounted(cmd.Context(), args[0])
			}
			return a.mount(cmd.Context(), args[0], o)
		},
	}
	f := cmd.Flags()
	f.StringVar(&root, "root", root, "`directory` of the namespace to mount")
	f.StringVar(&profile, "profile", profile, "what the mount is for: general or dataset")
	f.DurationVar(&o.MetadataTTL, "metadata-ttl", 0,
		"with the profile dataset: `time` for which names and attributes are believed, 1s to 6h (default 1m)")
	f.BoolVar(&o.ReadOnly, "read-only", false, "refuse changes")
	f.BoolVar(&o.ACL, "acl", false,
		"let programs read and set access control lists (getfacl, setfacl), and have the kernel go by them")
	f.BoolVar(&o.NoExec, "noexec", false, "let no program be started from the mount")
	f.BoolVar(&o.AllowOther, "allow-other", false, "let other users in, each with the rights of its name")
	f.BoolVar(&o.LocalLocks, "local-locks", false, "have locks exclude programs of this mount alone, which is faster")
	f.StringVar(&o.StagingDir, "staging-dir", "",
		"`folder` for files that are being written (default one among the temporary files)")
	f.StringVar(&size, "staging-size", "", "`bytes` that such files may take together (default 64GiB)")
	f.StringVar(&passthrough, "passthrough", passthrough,
		"auto: the kernel reads files by itself that a worker on this machine holds; off: never")
	f.BoolVar(&background, "background", false,
		"return once it is mounted; `mount.log` in the staging folder has what it says")
	f.BoolVar(&restart, "restart", restart, "start the mount again when its process dies")
	_ = cmd.RegisterFlagCompletionFunc("passthrough",
		cobra.FixedCompletions([]string{"auto", "off"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("profile",
		cobra.FixedCompletions([]string{string(fuse.General), string(fuse.Dataset)},
			cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// mount serves until ctx ends or the mount does. The root is looked at first: a mount of what is
// not there would answer every program with an error that tells nothing. The line that says that it
// is mounted comes when programs can use it, and not before: scripts wait for it. The client is
// closed by Main, behind the end of the mount, which sends by it what programs write.
func (a *app) mount(ctx context.Context, point string, o fuse.Options) error {
	a.servesFUSE, a.dataset = true, o.Profile == fuse.Dataset
	c, err := a.connect()
	if err != nil {
		return err
	}
	if o.Log, err = a.logger(a.config.Config); err != nil {
		return err
	}
	if o.Kept, err = fuse.Inherit(a.environ); err != nil {
		return err
	}
	if !o.Kept.Resumes() { // else programs are waiting, and some need no cluster
		if s, err := c.Stat(ctx, string(o.Root)); err != nil {
			return err
		} else if !s.IsDir() {
			return dfs.Errorf(dfs.NotDirectory, "mount", string(o.Root), "only directories can be mounted")
		}
	}
	m, err := fuse.Mount(c, point, o)
	if err != nil {
		return err
	}
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.NumCPU() + waiting)
	}
	fmt.Fprintf(a.out, "%s is mounted at %s\n", o.Root, point)
	if why := m.Passthrough(); why == nil {
		fmt.Fprintln(a.out, "The kernel reads large files by itself that a worker on this machine holds.")
	} else if o.Profile != fuse.Dataset {
		fmt.Fprintf(a.out, "Large files are read by way of this process, and not by the kernel itself: %v.\n", why)
	}
	if err := a.out.Flush(); err != nil {
		return err
	}
	// ended is apart from ctx: after an interrupt the wait for the mount's own end goes on.
	ended, end := a.h.WithCancel(context.WithoutCancel(ctx))
	a.h.Go("wait for the mount's end", func() { m.Wait(); end() })
	select {
	case <-ended.Done():
		return nil
	case <-ctx.Done():
		return a.unmount(ended, m)
	}
}

// waiting is how many of a mount's threads wait in the kernel for requests, and move bytes there.
// To the Go runtime they are at work: without more of them than there are cores all other tasks
// stand still for as long as it takes the runtime to notice.
const waiting = 6

// unmount ends a mount that was told to stop. While programs use it they are served: a process that
// left them would take what they have not closed with it, and leave a mount point that answers
// nobody. Who cannot wait gives a second signal, which the kernel obeys.
func (a *app) unmount(ended context.Context, m *fuse.Mounted) error {
	err := m.Unmount()
	if err == nil {
		return nil
	}
	fmt.Fprintf(a.Err, "forebay: it is in use, and goes on until that ends: %v\n", err)
	for wait := minUnmountWait; err != nil && a.h.Sleep(ended, wait) == nil; wait = min(2*wait, maxUnmountWait) {
		err = m.Unmount()
	}
	return nil
}

// What is between two attempts, each of which may start processes: a shell that somebody forgot in
// the mount can take days.
const (
	minUnmountWait = 200 * time.Millisecond
	maxUnmountWait = 5 * time.Second
)
