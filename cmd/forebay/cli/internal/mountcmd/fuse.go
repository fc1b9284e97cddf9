//go:build linux

package mountcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/systemd"
	"github.com/forebay/forebay/fuse"
	"github.com/forebay/forebay/fuse/control"
	"github.com/forebay/forebay/fuse/supervisor"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/node"
)

const fuseMountHelp = `Make a bucket, another store or a cluster's files available to ordinary programs, by
mounting them at POINT, an empty local directory. Mounting requires root or fusermount3
(package fuse3). The command runs until SIGINT, SIGTERM or "forebay umount POINT", even if
its terminal is closed. After a signal, it keeps serving until applications have closed their
files. "forebay status" shows your mounts, and commands such as "forebay fs load" accept paths
below POINT.

STORE begins with s3://, gs://, az://, swift:// or hdfs://, or is a directory. It needs no
cluster: the command runs a master and a worker that only you can use. They keep a cache in
your cache directory, which is still warm the next time. Credentials, region and endpoint
are found as the store's own tools find them, such as the AWS CLI. Without credentials, a
public bucket is mounted read-only. docs/guide/stores lists the options for -O.

STORE may also be hf://[datasets/]ORG/NAME[@REVISION], a repository on the Hugging Face hub.
It is mounted read-only, at the revision's current commit. HF_TOKEN and HF_ENDPOINT apply.

Without STORE, the command mounts the namespace of a running cluster.

Writes go to a local staging directory. They are uploaded when close() or fsync()
returns, and usually within 25 seconds even if the file stays open.

With --write-back, close() and fsync() wait only for the cache, and the store gets the file a
few seconds later. That suits logs that are closed often. If the cache's disk is lost before
then, so are those writes. "forebay umount" waits for the uploads.

The mounts of one cluster see each other's writes when they next open the file, and share
their file locks (flock, fcntl). Mounts of a STORE share nothing but the store, even on one
machine. They too see each other's writes at the next open, except in bulk work such as an
epoch, but their locks do not exclude each other.

A lock costs about 20 µs. If only this mount uses a database, --local-locks leaves locking to
the kernel, which is faster.

If the process that serves the mount (the FUSE daemon) dies, a parent process restarts it.
Open files stay valid, but locks are lost. Before Linux 6.9, applications must reopen their
files and lose unflushed writes.

While the masters or an under store are away, the requests that need them wait until they
return or the application is terminated. With --soft, they time out instead.

--profile selects how the mount behaves:
  general   read and write, as on a local disk
  dataset   read-only. The kernel opens files without asking the FUSE daemon, which saves
            a third of the cost of a small file. It can learn of a change up to two seconds
            late, and large files get no passthrough. It is the default for a dataset
            snapshot and for hf://, whose files cannot change.`

const fuseMountExample = `  forebay mount s3://bucket/prefix ~/data
  forebay mount s3://bucket ~/data --background --read-only --sync never -O profile=research
  forebay mount /nfs/datasets ~/data --cache-dir /ssd/cache --cache-size 500GiB
  forebay mount s3://bucket/imagenet/.snapshot/v1 ~/data

  # The namespace of a cluster
  forebay mount /mnt/forebay
  forebay mount /mnt/imagenet --root /datasets/imagenet --profile dataset
  forebay mount /mnt/forebay --allow-other --staging-dir /ssd/staging --staging-size 200GiB

  # To use mount(8), install the helper and add a line like the second to /etc/fstab:
  ln -s $(command -v forebay) /sbin/mount.fuse.forebay
  m1:19998,m2:19998/datasets /mnt/data fuse.forebay _netdev,allow_other,profile=dataset 0 0`

// Command returns the mount command. The command can run as a chain of up to three
// processes. With --background, the first re-executes itself detached, adding --background=false.
// With --restart, that process becomes the supervisor and re-executes itself, adding
// --restart=false. The last process is the FUSE daemon, which also runs the servers for a STORE.
func Command(
	con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host, commandLine []string,
) *cobra.Command {
	var o fuse.Options
	var stagingSize, metadataSize, memoryLimit, passthroughMinSize string
	var endpoint config.HTTP
	var store storeFlags
	root := "/"
	profile := ""
	passthrough := "off"
	restart := true
	background := false
	soft := false
	protect := false
	writeBack := false
	var wait time.Duration
	cmd := &cobra.Command{
		Use: "mount [STORE] POINT", Short: "Mount a store or the namespace as a local file system (FUSE)",
		Args: cobra.RangeArgs(1, 2), Long: fuseMountHelp, Example: fuseMountExample,
		ValidArgsFunction: func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			o.Root, err = dfs.ParsePath(root)
			if err != nil {
				return err
			}

			o.StagingBytes, err = cmdline.OptionalSize("--staging-size", stagingSize)
			if err != nil {
				return err
			}

			o.MetadataBytes, err = cmdline.OptionalSize("--metadata-size", metadataSize)
			if err != nil {
				return err
			}

			o.PassthroughMinBytes,
				err = cmdline.OptionalSize("--passthrough-min-size", passthroughMinSize)
			if err != nil {
				return err
			}

			if passthrough != "auto" && passthrough != "off" {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--passthrough", "want auto or off, not %q",
					passthrough)
			}

			o.Profile = fuse.Profile(profile)
			if !slices.Contains([]fuse.Profile{"", fuse.General, fuse.Dataset}, o.Profile) {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--profile",
					"want general or dataset; for a profile of the AWS CLI, give -O profile=%s", profile)
			}

			o.Hard = !soft
			o.NoPassthrough = passthrough == "off"
			if err := store.parse(cmd, args); err != nil {
				return err
			}

			keys := map[string]config.Flag{}
			if writeBack {
				keys["client.writetype"] = config.Flag{Name: "--write-back", Value: dfs.WriteAsyncThrough.String()}
			}
			if memoryLimit != "" {
				keys["memory.limit"] = config.Flag{Name: "--memory-limit", Value: memoryLimit}
			}
			if len(keys) > 0 {
				if _, err := conf.Load(keys); err != nil {
					return err
				}
			}

			// Jobs that outlive the terminal would write into the directory beneath the mount.
			signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE)

			point := args[len(args)-1]
			if protect {
				if err := supervisor.ProtectMountPoint(point); err != nil {
					fmt.Fprintf(con.Err, "forebay: %v\n", err)
				}
				commandLine = WithFlag(commandLine, "--protect=false")
			}

			if !background && !restart {
				o.Supervisor, err = supervisor.Inherit(conf.Environ)
				if err != nil {
					return err
				}

				d := &daemon{
					con: con, conf: conf, dialer: dialer, h: h,
					point: point, endpoint: endpoint, options: o, wait: wait,
				}
				return d.run(cmd.Context(), store)
			}

			// Check only here: a daemon that is restarted later must wait for the masters.
			if loaded, err := conf.Load(nil); err != nil {
				return err
			} else if conf.Flags.Timeout == 0 && store.uri == "" {
				masters := loaded.Config.Client.Masters
				if err := connection.ReachMasters(cmd.Context(), masters); err != nil && wait <= 0 {
					return err
				} else if err != nil {
					fmt.Fprintf(con.Err, "forebay: waiting for a master at %s\n", strings.Join(masters, ","))
				}
			}

			child := supervisor.Daemon{
				MountPoint: point, Env: conf.Environ, Stdout: con.Out, Stderr: con.Err,
				KeepProcessGroup: systemd.InMountUnit(),
			}
			child.Path, err = os.Executable()
			if err != nil {
				return err
			}

			if background {
				child.Args = WithFlag(commandLine, "--background=false")
				if store.uri != "" {
					return mountStoreInBackground(cmd.Context(), con, child, store)
				}
				return startInBackground(cmd.Context(), con, child, o.StagingDir)
			}

			ignoreRepeatedSIGTERM()
			child.Args = WithFlag(commandLine, "--restart=false")
			return supervisor.Run(cmd.Context(), h, child)
		},
	}

	store.register(cmd)
	f := cmd.Flags()
	f.StringVar(&root, "root", root, "`directory` of the namespace to mount")
	f.StringVar(&o.Source, "fsname", "", "`name` of the source in the mount table (default STORE, or forebay:ROOT)")
	f.StringVar(&profile, "profile", profile,
		"general (read-write) or dataset (read-only, faster for small files) (default general; see above)")
	f.StringVar(&metadataSize, "metadata-size", "",
		"maximum `size` of the memory for known files, about 400 bytes each (default 1GiB, or a quarter of the memory)")
	f.StringVar(&memoryLimit, "memory-limit", "",
		"`size` of the memory for the whole daemon, at least 256MiB (default that of its cgroup or the machine)")
	f.BoolVar(&o.ReadOnly, "read-only", false, "reject all changes")
	f.BoolVar(&writeBack, "write-back", false,
		"let close and fsync return once the cache has the file, and upload it afterwards (ASYNC_THROUGH)")
	f.BoolVar(&soft, "soft", false, "during an outage, fail requests after client.timeout instead of waiting")
	f.BoolVar(&o.ACL, "acl", false, "support and enforce POSIX access control lists (getfacl, setfacl)")
	f.BoolVar(&o.NoExec, "noexec", false, "forbid executing files from the mount")
	f.BoolVar(&o.AllowOther, "allow-other", false, "let other users access the mount with their own permissions")
	f.BoolVar(&o.LocalLocks, "local-locks", false,
		"keep file locks local to this mount, which is faster; disables passthrough unless the mount is read-only")
	f.StringVar(&o.StagingDir, "staging-dir", "",
		"`directory` for files being written (default under /var/tmp, or with STORE under --cache-dir)")
	f.StringVar(&stagingSize, "staging-size", "", "maximum `size` of the staging directory (default 64GiB)")
	f.StringVar(&passthrough, "passthrough", passthrough,
		"with auto, let the kernel read a local worker's cache files directly, without checksums")
	f.StringVar(&passthroughMinSize, "passthrough-min-size", "",
		"minimum `size` of files that the kernel reads directly, at least 1; "+
			"never below worker.pack.threshold (default 4MiB)")
	f.StringVar(&endpoint.Address, "http", "", "serve /metrics, /healthz and /readyz at this `address`")
	f.BoolVar(&endpoint.Profiles, "http-profiles", false, "with --http, also serve Go profiles at /debug/pprof")
	f.BoolVar(&background, "background", false,
		"return once mounted, and log to mount.log in the staging directory, or with STORE in --cache-dir")
	f.DurationVar(&wait, "wait", 0, "if the cluster or the store is down, keep trying to mount for this `duration`")
	f.BoolVar(&protect, "protect", false,
		"make POINT immutable (chattr +i), so that writes fail while nothing is mounted there; needs root")
	f.BoolVar(&restart, "restart", restart, "restart the FUSE daemon if it dies")

	for flag, values := range map[string][]string{
		"passthrough": {"auto", "off"}, "profile": {string(fuse.General), string(fuse.Dataset)},
	} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp))
	}
	return cmd
}

// ignoreRepeatedSIGTERM keeps a second SIGTERM from killing the process, which would lose unflushed
// writes and leave a dead mount. Service managers repeat that signal.
func ignoreRepeatedSIGTERM() { signal.Notify(make(chan os.Signal, 1), syscall.SIGTERM) }

// hiddenFilesWarning returns a line for the user if a mount at point would hide files, or else "".
func hiddenFilesWarning(point string) string {
	// A mount that is there already may have no daemon. It is replaced or refused.
	path := realPath(point)
	if table, err := control.ReadTable(); err == nil {
		if m := table.Containing(path); m != nil && m.Point == path {
			return ""
		}
	}

	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if err != nil {
		return "" // Mounting reports it.
	}
	defer dir.Close()

	if names, _ := dir.Readdirnames(1); len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("forebay: warning: %s is not empty: the mount hides its files until it is unmounted\n",
		console.Escape(point))
}

// startInBackground returns once child has mounted. It repeats the warning that child has logged.
func startInBackground(ctx context.Context, con *console.Console, child supervisor.Daemon, logDir string) error {
	warning := hiddenFilesWarning(child.MountPoint)
	if err := supervisor.Background(ctx, child, logDir); err != nil {
		return err
	}

	fmt.Fprint(con.Err, warning)
	return nil
}

// ChildExitCode returns the exit code of a child process, if err reports its exit.
func ChildExitCode(err error) (int, bool) {
	child, ok := errors.AsType[supervisor.ExitError](err)
	return int(child), ok
}

// WithFlag returns a copy of args with flag added last, but before any "--". The added flag
// overrides an earlier flag of the same name.
func WithFlag(args []string, flag string) []string {
	end := slices.Index(args, "--")
	if end < 0 {
		end = len(args)
	}
	return slices.Insert(slices.Clone(args), end, flag)
}

// blockedThreads is added to GOMAXPROCS. A thread that is blocked reading /dev/fuse keeps its
// scheduler slot until the Go runtime notices the block. Without extra slots, other goroutines
// would stall meanwhile.
const blockedThreads = 6

// unmountBackoff spaces the attempts to unmount a busy mount, which can stay busy for days.
var unmountBackoff = flow.Backoff{Base: 200 * time.Millisecond, Max: 5 * time.Second}

// daemon is the process that serves a FUSE mount.
type daemon struct {
	con    *console.Console
	conf   *settings.Loader
	dialer *connection.Dialer
	h      host.Host

	point    string
	endpoint config.HTTP // for metrics
	options  fuse.Options
	wait     time.Duration // how long the cluster or the store may take to come up

	cacheDir string          // "" unless the daemon runs the servers of a store
	offline  bool            // the standalone mount has started without its store
	mounted  *fuse.Mounted   // nil until the file system is mounted
	client   *client.Client  // likewise
	control  *control.Server // likewise
}

// run serves the mount until it ends, and tells `forebay umount` the outcome.
func (d *daemon) run(ctx context.Context, store storeFlags) error {
	loaded, err := d.conf.Load(nil)
	if err != nil {
		d.control.Close(err)
		return err
	}

	node.LimitProcess(loaded.Config)
	if store.uri != "" {
		err := d.serveStore(ctx, store)
		d.control.Close(err)
		return err
	}

	if err := d.serve(ctx, string(d.options.Root), nil); err != nil {
		d.control.Close(err)
		return err
	}

	d.options.Supervisor.DisableRestart()
	d.control.Close(d.clusterOutcome())
	return nil
}

var startBackoff = flow.Backoff{Base: 200 * time.Millisecond, Max: 2 * time.Second, Jitter: .5}

// retryWhileDown calls try, and repeats it for d.wait while it fails because a server is down.
// It tells try which attempt is the last, and reports any other failure to the supervisor.
func (d *daemon) retryWhileDown(ctx context.Context, try func(last bool) error) error {
	deadline := d.h.Now().Add(d.wait)
	for attempt := 1; ; attempt++ {
		last := !d.h.Now().Before(deadline)
		err := try(last)
		down := dfs.IsKind(err, dfs.Unavailable) || dfs.IsKind(err, dfs.DeadlineExceeded)
		if err != nil && !down {
			d.options.Supervisor.ReportStartFailure()
		}
		if !down || last {
			return err
		}

		if attempt == 1 {
			fmt.Fprintf(d.con.Err, "forebay: still trying to mount %s: %v\n", d.point, err)
		}
		if startBackoff.Wait(ctx, d.h, attempt) != nil {
			return err
		}
	}
}

// checkRoot returns an error unless o.Root is a directory. In a dataset snapshot, it sets
// o.ReadOnly.
func checkRoot(ctx context.Context, c *client.Client, o *fuse.Options) error {
	s, err := hostclient.NoFollow(c).Stat(ctx, string(o.Root))
	if err != nil {
		return err
	}
	if !s.IsDir() {
		return dfs.Errorf(dfs.NotDirectory, "mount", string(o.Root), "only directories can be mounted")
	}

	o.ReadOnly = o.ReadOnly || s.Snapshot != nil
	return nil
}

// serve mounts the configured cluster, and returns nil once the file system is unmounted. When ctx
// ends, it unmounts as soon as the mount is no longer in use, because exiting earlier would lose
// unflushed writes. source names what is mounted, for the user.
//
// watch, if not nil, runs until its context ends. If it fails, serve returns that error and leaves
// the mount in place, so that programs get errors instead of writing to the directory beneath it.
func (d *daemon) serve(ctx context.Context, source string, watch func(context.Context) error) error {
	con := d.con
	conf := d.conf
	dialer := d.dialer
	h := d.h
	point := d.point
	endpoint := d.endpoint
	o := d.options
	if endpoint.Profiles && endpoint.Address == "" {
		return dfs.Errorf(dfs.InvalidArgument, "mount", point, "--http-profiles needs an address: add --http")
	}

	o.Profile = cmp.Or(o.Profile, fuse.DefaultProfile(o.Root))
	dialer.ForFUSE(fuse.ClientMetadataBytes(o.MetadataBytes))
	if d.cacheDir == "" { // The master of a store has a new address in each daemon.
		dialer.RememberMasters(o.Supervisor.Masters())
	}

	c, err := dialer.Connect()
	if err != nil {
		return err
	}

	o.Log, err = con.Logger(conf.Loaded.Config)
	if err != nil {
		return err
	}

	monitor, err := node.NewMonitor(conf.Loaded.Config, "mount", o.Log)
	if err != nil {
		return err
	}
	defer monitor.Close()

	o.Log = monitor.Log
	if endpoint.Address != "" {
		if dialer.Transport.CheckListen("--http", endpoint.Address) != nil {
			return dfs.Errorf(dfs.InvalidArgument, "serve metrics at", endpoint.Address,
				"that is not a loopback address: give --certs for HTTPS, or set security.insecure")
		}

		o.Requests = fuse.RegisterMetrics(monitor.Metrics)
		monitor.AddClient(c)

		err := monitor.Serve(endpoint, dialer.Transport, nil, node.ClientReady(c))
		if err != nil && !o.Supervisor.Resuming() {
			return dfs.Wrap(err, "serve --http", endpoint.Address)
		} else if err != nil { // Applications are waiting for this daemon.
			o.Log.Warn("cannot serve metrics", "error", err)
		}
	}

	if !o.Supervisor.Resuming() {
		// Skip this check when resuming after a crash. Applications are blocked until the daemon
		// serves again, and their requests may not need the cluster.
		if err := d.retryWhileDown(ctx, func(bool) error { return checkRoot(ctx, c, &o) }); err != nil {
			return err
		}
	}

	if !o.Supervisor.Resuming() {
		fmt.Fprint(con.Err, hiddenFilesWarning(point))
	}

	m, err := fuse.Mount(c, point, o)
	if err != nil {
		return err
	}

	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.GOMAXPROCS(0) + blockedThreads)
	}

	ignoreRepeatedSIGTERM()
	d.mounted = m
	d.client = c
	d.serveControl(source)
	supervisor.NotifyReady(conf.Environ)
	fmt.Fprintf(con.Buffered, "%s is mounted at %s\n", source, point) // scripts wait for this line
	if reason := m.Passthrough(); reason == nil {
		fmt.Fprintln(con.Buffered, "Passthrough is enabled for files cached on this machine.")
	} else if !o.NoPassthrough {
		fmt.Fprintf(con.Buffered, "Passthrough is disabled: %v.\n", reason)
	}

	_ = con.Buffered.Flush() // Nothing may be reading any more, which is no reason to unmount.

	mounted, end := h.WithCancel(context.WithoutCancel(ctx))
	h.Go("wait-for-unmount", func() {
		<-m.Disconnected()
		d.control.SetUnmounted()
		m.Wait()
		end()
	})

	watcher := host.NewGroup(h, 0)
	if watch != nil {
		_ = watcher.Go(context.Background(), "watch-servers", func() error {
			defer end()
			return watch(mounted)
		})
	}

	select {
	case <-mounted.Done():
	case <-ctx.Done():
		d.unmount(mounted, m)
		end()
	}

	err = watcher.Wait(context.Background())
	if err != nil {
		o.Supervisor.DisableRestart() // Another daemon would have no servers either.
	}
	return err
}

// unmount unmounts m as soon as it is no longer in use, unless ctx ends first.
func (d *daemon) unmount(ctx context.Context, m *fuse.Mounted) {
	systemd.AwaitApplications(ctx, d.h)
	err := m.Unmount()
	if err != nil {
		fmt.Fprintf(d.con.Err, "forebay: the FUSE mount is in use, and will be unmounted when it is free: %v\n", err)
	}

	for attempt := 1; err != nil && unmountBackoff.Wait(ctx, d.h, attempt) == nil; attempt++ {
		err = m.Unmount()
	}
}

// MountHelper translates the arguments that mount(8) passes to mount.fuse.forebay into a command
// line for `forebay mount`, which does all validation. The arguments are SOURCE POINT [-o OPTIONS],
// where SOURCE is the URI of a store, or a directory of the namespace that may be preceded by the
// masters' addresses.
func MountHelper(args []string) []string {
	out := []string{"mount", "--background", "--wait=2m"} // as long as mount.nfs waits
	if systemd.InMountUnit() {
		out = append(out, "--protect", "--wait=24h") // The unit has its own time limit.
	}

	var operands []string
	for i := 0; i < len(args); i++ {
		switch {
		case args[i] == "-o" && i+1 < len(args):
			i++
			for option := range strings.SplitSeq(args[i], ",") {
				out = append(out, FlagOf(option)...)
			}
		case strings.HasPrefix(args[i], "-"): // Ignore -n, -s, -v and -f, which concern mount(8) itself.
		default:
			operands = append(operands, args[i])
		}
	}

	if len(operands) == 0 {
		return out
	}

	if strings.Contains(operands[0], "://") {
		return append(append(out, "--fsname="+operands[0], "--"), operands...)
	}

	masters, root, _ := strings.Cut(operands[0], "/")
	if masters != "" {
		out = append(out, "--master="+masters)
	}
	// "mount -a" skips a mounted entry only if the mount table has the entry's source.
	return append(append(out, "--root=/"+root, "--fsname="+operands[0], "--"), operands[1:]...)
}

// ignoredMountOptions are generic options of mount(8). The atime options have no effect, because
// reads never update the atime.
var ignoredMountOptions = []string{
	"", "rw", "defaults", "auto", "noauto", "user", "nouser", "users", "nofail", "_netdev",
	"dev", "nodev", "suid", "nosuid", "noatime", "nodiratime", "relatime",
}

// FlagOf returns the flag for a mount option, if it needs one. An unknown option becomes an unknown
// flag, so that a typo in /etc/fstab is reported.
func FlagOf(option string) []string {
	name, _, _ := strings.Cut(option, "=")
	switch {
	case name == "ro":
		return []string{"--read-only"}
	case name == "exec": // overrides an earlier noexec
		return []string{"--noexec=false"}
	case name == "hard":
		return []string{"--soft=false"}
	case slices.Contains(ignoredMountOptions, name), strings.HasPrefix(name, "x-"), strings.HasPrefix(name, "comment"):
		return nil
	}
	return []string{"--" + strings.ReplaceAll(name, "_", "-") + option[len(name):]}
}
