package cli

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/admincmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/authcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/configcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/connection"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/exitcode"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/fscmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/jobcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/mountcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/servercmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/snapshotcmd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/systemd"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/ufscmd"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/version"
)

// Streams are a process's standard streams.
type Streams = console.Streams

// MountHelper converts the arguments that mount(8) passes to its helper to a command line for Main.
func MountHelper(args []string) []string { return mountcmd.MountHelper(args) }

// Main runs a command line and returns its exit code. args excludes the program name, and environ
// has the form of os.Environ.
//
// Canceling ctx interrupts the command; Main returns once partial work has been cleaned up. A
// goroutine that is blocked reading streams.In may outlive the call.
func Main(ctx context.Context, args []string, streams Streams, environ []string) int {
	h := host.NewReal()
	con := console.New(streams)
	conf := &settings.Loader{Environ: environ}
	dialer := connection.NewDialer(con, conf, h)

	parsed := false
	root := rootCommand(con, conf, dialer, h, args)
	root.PersistentPreRunE = func(cmd *cobra.Command, _ []string) error {
		parsed = true
		cmdline.WarnOfSecrets(cmd)
		return checkFlags(cmd, con, conf)
	}

	root.SetArgs(args)
	root.SetIn(streams.In)
	root.SetOut(con.Buffered)
	root.SetErr(streams.Err)

	err := root.ExecuteContext(ctx)
	dialer.Close()
	if flushed := con.Buffered.Flush(); err == nil && flushed != nil {
		err = flushed
	}

	if err != nil && !parsed && !exitcode.HasKind(err) {
		err = dfs.Errorf(dfs.InvalidArgument, "parse command line", "", "%v; see `forebay help`", err)
	}
	return exit(con, err)
}

// checkFlags validates the global flags, and applies --json.
func checkFlags(cmd *cobra.Command, con *console.Console, conf *settings.Loader) error {
	// The error omits the value, which may be a secret that was meant for -O.
	if con.Format != "table" && con.Format != "json" {
		advice := "want table or json"
		if cmd.CommandPath() == "forebay mount" { // mount(8) takes its options with -o.
			advice = "it selects table or json output: give mount options as flags, such as --read-only or " +
				"--allow-other, and the store's options with -O"
		}
		return dfs.Errorf(dfs.InvalidArgument, "parse flags", "-o", "%s", advice)
	}

	if asJSON, _ := cmd.Root().PersistentFlags().GetBool("json"); asJSON {
		con.Format = "json"
	}

	if conf.Flags.Timeout < 0 {
		return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--timeout",
			"%v is negative: want a duration such as 10s", conf.Flags.Timeout)
	}
	return nil
}

// rootCommand returns the command tree. Subcommands must not set PersistentPreRunE, because cobra
// would then skip the root's, which validates the global flags.
func rootCommand(
	con *console.Console, conf *settings.Loader, dialer *connection.Dialer, h host.Host, commandLine []string,
) *cobra.Command {
	root := &cobra.Command{
		Use:   "forebay",
		Short: "Forebay, a distributed caching file system",
		Long: `Forebay is a distributed file system that caches data from slower storage, such as S3 or NFS.

That storage is called an under store. Masters hold the namespace, a single directory tree in which
the under stores are mounted. Workers cache file data in memory or on local disks. A file is
"persisted" once it has been written to its under store.`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       version.Version,
		Example: "  forebay mount s3://bucket/prefix ~/data       # mount a bucket with a local cache\n" +
			"  forebay up                                    # start a local cluster\n" +
			"  forebay fs put -r ./dataset /dataset          # copy files in\n" +
			"  forebay fs ls /dataset\n" +
			"  forebay admin report",
	}

	f := root.PersistentFlags()
	f.StringVar(&conf.Flags.Config, "config", "",
		"configuration `file` (default FOREBAY_CONFIG, or "+config.DefaultFile+")")
	f.StringSliceVarP(&conf.Flags.Masters, "master", "m", nil,
		"`addresses` of the masters, or a FUSE mount of their cluster (default FOREBAY_MASTERS, or client.masters)")
	f.StringVar(&conf.Flags.User, "user", "", "act as this `user`, if you are an admin")
	f.StringVar(&conf.Flags.Certs, "certs", "",
		"`directory` with the certificates for TLS (default FOREBAY_CERTS, or security.certs)")
	f.StringVarP(&con.Format, "output", "o", "table", "output `format`: table or json")
	f.Bool("json", false, "shorthand for -o json")
	f.BoolVarP(&con.Quiet, "quiet", "q", false, "do not show progress bars")
	f.DurationVar(&conf.Flags.Timeout, "timeout", 0,
		"time limit for each metadata operation, as a `duration` (default client.timeout)")
	root.AddCommand(fscmd.Command(con, dialer, h), ufscmd.Command(con, h), jobcmd.Command(con, dialer, h),
		jobcmd.PolicyCommand(con, dialer, h), authcmd.Command(con, conf, dialer, h),
		admincmd.Command(con, conf, dialer, h), admincmd.TopCommand(con, dialer, h), configcmd.Command(con, conf),
		configcmd.VersionCommand(con), mountcmd.Command(con, conf, dialer, h, commandLine), exitcode.Topic())
	root.AddCommand(snapshotcmd.Command(con, dialer, h))
	root.AddCommand(mountcmd.UnmountCommand(con), mountcmd.StatusCommand(con))
	root.AddCommand(servercmd.Commands(con, conf, dialer, h)...)
	root.AddCommand(mountcmd.CSICommand(con, conf, dialer), systemd.Command(h))
	return root
}

// exit prints err, unless it has already been printed, and returns the exit code. If err reports
// the exit of a child process, exit returns the child's code and prints nothing, because the child
// has printed its own error.
func exit(con *console.Console, err error) int {
	switch {
	case err == nil:
		return exitcode.OK
	case errors.Is(err, exitcode.ErrFalse):
		return exitcode.Error
	}

	if code, ok := mountcmd.ChildExitCode(err); ok {
		return code
	}
	if !console.WasPrinted(err) {
		con.PrintError(err)
	}
	return exitcode.Of(err)
}
