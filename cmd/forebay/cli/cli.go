package cli

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/security/transport"
	"github.com/forebay/forebay/system/version"
)

// Version names this build.
var Version = version.Version

// Streams are a process's standard streams.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// app is the state of one invocation of the command. Only the command's goroutine uses it, except
// that concurrent file copies call printError while holding transfer.mu.
type app struct {
	Streams
	out        *bufio.Writer // buffers Out; flushed on exit and before long waits
	args       []string      // the command line, for starting child processes
	environ    []string
	h          host.Host
	flags      globalFlags
	config     *config.Loaded
	transport  *transport.Transport // nil until secureHost is called
	client     *client.Client
	servesFUSE bool // the client serves a FUSE mount
	dataset    bool // the FUSE mount uses the read-only dataset profile
	started    bool // set once the command line is parsed; any earlier error is a usage error
	// unreachable is set when the command has been canceled because no master is running.
	unreachable atomic.Bool
}

// globalFlags are the flags that every command accepts.
type globalFlags struct {
	config  string
	masters []string
	user    string
	certs   string
	output  string
	json    bool
	quiet   bool
	timeout time.Duration
}

// Main runs a command line and returns its exit code. args excludes the program name, and environ
// has the form of os.Environ.
//
// Canceling ctx interrupts the command; Main returns once partial work has been cleaned up. A
// goroutine that is blocked reading streams.In may outlive the call.
func Main(ctx context.Context, args []string, streams Streams, environ []string) int {
	a := &app{Streams: streams, out: bufio.NewWriter(streams.Out), args: args, environ: environ, h: host.NewReal()}
	root := a.root()
	root.SetArgs(args)
	root.SetIn(streams.In)
	root.SetOut(a.out)
	root.SetErr(streams.Err)
	err := root.ExecuteContext(ctx)
	if a.client != nil {
		_ = a.client.Close() // The command has already waited for its writes, so an error here loses nothing.
	}
	if flushed := a.out.Flush(); err == nil && flushed != nil {
		err = flushed
	}
	return a.exit(err)
}

// root returns the command tree. Subcommands must not set PersistentPreRunE, because cobra would
// then skip the root's, which validates the global flags.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "forebay",
		Short: "Forebay, a distributed caching file system",
		Long: `Forebay is a distributed file system that caches data from slower storage, such as S3 or NFS.

That storage is called an under store. Masters hold the namespace, a single directory tree in which
the under stores are mounted. Workers cache file data in memory or on local disks. A file is
"persisted" once it has been written to its under store.`,
		SilenceErrors: true,
		SilenceUsage:  true,
		Version:       Version,
		Example: "  forebay up --dir /tmp/forebay                 # start a local cluster\n" +
			"  forebay fs put -r ./dataset /dataset          # copy files in\n" +
			"  forebay fs ls /dataset\n" +
			"  forebay admin report",
		PersistentPreRunE: func(*cobra.Command, []string) error {
			if a.flags.json {
				a.flags.output = "json"
			}
			if a.flags.output != "table" && a.flags.output != "json" {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "-o "+a.flags.output, "want table or json")
			}
			if a.flags.timeout < 0 {
				return dfs.Errorf(dfs.InvalidArgument, "parse flags", "--timeout",
					"%v is negative: want a duration such as 10s", a.flags.timeout)
			}
			a.started = true
			return nil
		},
	}
	f := root.PersistentFlags()
	f.StringVar(&a.flags.config, "config", "",
		"configuration `file` (default FOREBAY_CONFIG, or "+config.DefaultFile+")")
	f.StringSliceVarP(&a.flags.masters, "master", "m", nil,
		"`addresses` of the masters (default FOREBAY_MASTERS, or client.masters)")
	f.StringVar(&a.flags.user, "user", "", "act as this `user`, if you are an admin")
	f.StringVar(&a.flags.certs, "certs", "",
		"`directory` with the certificates for TLS (default FOREBAY_CERTS, or security.certs)")
	f.StringVarP(&a.flags.output, "output", "o", "table", "output `format`: table or json")
	f.BoolVar(&a.flags.json, "json", false, "shorthand for -o json")
	f.BoolVarP(&a.flags.quiet, "quiet", "q", false, "do not show progress bars")
	f.DurationVar(&a.flags.timeout, "timeout", 0,
		"time limit for each metadata operation, as a `duration` (default client.timeout)")
	root.AddCommand(fsCommand(a), ufsCommand(a), jobCommand(a), policyCommand(a), authCommand(a),
		adminCommand(a), topCommand(a), configCommand(a),
		versionCommand(a), fuseMountCommand(a), exitCodesTopic())
	root.AddCommand(nodeCommands(a)...)
	root.AddCommand(csiCommand(a))
	return root
}

// group makes cmd a parent of the given commands. It rejects unknown subcommands, for which cobra
// would otherwise print help and exit with 0.
func group(cmd *cobra.Command, commands ...*cobra.Command) *cobra.Command {
	cmd.AddCommand(commands...)
	cmd.SuggestionsMinimumDistance = 2
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) == 0 {
			return cmd.Help()
		}
		remedy := "see `" + cmd.CommandPath() + " --help`"
		if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
			remedy = "did you mean " + strings.Join(near, " or ") + "?"
		}
		return dfs.Errorf(dfs.InvalidArgument, "parse command line", args[0], "%s has no such command: %s",
			cmd.CommandPath(), remedy)
	}
	return cmd
}

// load resolves the configuration and caches it. The argument more maps configuration keys to
// overrides from a command's own flags. Only the first call uses it.
func (a *app) load(more map[string]config.Flag) (*config.Loaded, error) {
	if a.config != nil {
		return a.config, nil
	}
	flags := make(map[string]config.Flag)
	maps.Copy(flags, more)
	if len(a.flags.masters) > 0 {
		given := config.Flag{Name: "--master", Value: strings.Join(a.flags.masters, ",")}
		flags["client.masters"], flags["worker.masters"] = given, given
	}
	if a.flags.user != "" {
		flags["client.user"] = config.Flag{Name: "--user", Value: a.flags.user}
	}
	if a.flags.certs != "" {
		flags["security.certs"] = config.Flag{Name: "--certs", Value: a.flags.certs}
	}
	if a.flags.timeout > 0 {
		flags["client.timeout"] = config.Flag{Name: "--timeout", Value: a.flags.timeout.String()}
	}
	loaded, err := config.Load(config.Sources{File: a.flags.config, Environ: a.environ, Flags: flags})
	a.config = loaded
	return loaded, err
}

// secureHost returns a host whose connections use the configured credentials.
func (a *app) secureHost() (host.Host, error) {
	loaded, err := a.load(nil)
	if err == nil && a.transport == nil {
		a.transport, err = transport.Open(node.Credentials(loaded.Config.Security))
	}
	if err != nil {
		a.transport = nil
		return nil, err
	}
	return a.transport.Host(a.h), nil
}

// connect creates the client on first use, without contacting the cluster. Main closes it.
func (a *app) connect() (*client.Client, error) {
	if a.client != nil {
		return a.client, nil
	}
	h, err := a.secureHost()
	if err != nil {
		return nil, err
	}
	c := a.config.Config.Client
	who, err := a.identity(h, c)
	if err != nil {
		return nil, err
	}
	hostname, _ := os.Hostname() // The name only labels sessions and locks, so it may be empty.
	other, relaxed := wiring.Consistency(&c)
	// A FUSE mount with the general profile ignores client.consistency. It caches metadata under
	// leases, which only the leader grants.
	relaxed = relaxed && (!a.servesFUSE || a.dataset)
	what, linger := "cli", time.Duration(0)
	if a.servesFUSE {
		what, linger = "mount", rpc.DefaultLinger
	}
	cfg := wiring.ConfigureClient(&c, client.Config{
		Masters: c.Masters, Identity: who, Name: "forebay " + what + " on " + hostname,
		MetadataCache: a.servesFUSE && !relaxed,
	})
	a.client, err = hostclient.New(hostclient.Config{
		Config: cfg, Host: h, Coalescer: rpc.CoalescerConfig{Linger: linger},
	})
	if relaxed && err == nil {
		a.client = a.client.WithConsistency(other)
	}
	return a.client, err
}

// identity returns the configured user and groups, or else those of the credential. A configured
// user does not inherit the groups of the credential.
func (a *app) identity(h host.Host, c config.Client) (id dfs.Identity, err error) {
	switch own := a.transport.Own(); {
	case c.User != "":
		return dfs.Identity{User: c.User, Groups: c.Groups}, nil
	case a.transport.UsesToken() && a.servesFUSE: // Only the masters know the owner of a token.
		masters := admin.NewMasters(h, c.Masters, c.Timeout)
		defer masters.Close()
		if own, err = masters.WhoAmI(context.Background(), ""); err != nil {
			return id, err
		}
		id = own.Identity()
	case a.transport.UsesToken():
	case own != nil:
		id = own.Identity()
	default:
		id = client.CurrentUser()
	}
	if len(c.Groups) > 0 {
		id.Groups = c.Groups
	}
	return id, nil
}

// run returns a RunE function that calls do with the client.
func (a *app) run(do func(ctx context.Context, c *client.Client, args []string) error) runFunc {
	return func(cmd *cobra.Command, args []string) error {
		c, err := a.connect()
		if err != nil {
			return err
		}
		return a.withCluster(cmd, func(ctx context.Context) error { return do(ctx, c, args) })
	}
}

// onPaths returns a RunE function that calls do for each path argument in order. It prints errors
// and continues.
func (a *app) onPaths(do func(ctx context.Context, c *client.Client, path dfs.Path) error) runFunc {
	return a.run(func(ctx context.Context, c *client.Client, args []string) error {
		var failed failures
		for _, text := range args {
			if err := ctx.Err(); err != nil {
				failed.add(a, dfs.Wrap(err, "process", text))
				break
			}
			path, err := dfs.ParsePath(text)
			if err == nil {
				err = do(ctx, c, path)
			}
			failed.add(a, err)
		}
		return failed.result()
	})
}

// isTerminal reports whether stream is a file that refers to a terminal.
func isTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(f.Fd()))
}

// failures collects the errors of a command that continues after an error. It prints each error and
// remembers the first. It is not safe for concurrent use.
type failures struct{ first error }

// add records and prints err, unless it is nil.
func (f *failures) add(a *app, err error) {
	if err == nil {
		return
	}
	if f.first == nil {
		f.first = err
	}
	if wasPrinted(err) || a.unreachable.Load() { // withCluster reports unreachable masters.
		return
	}
	_ = a.out.Flush() // Keep standard output and standard error in order.
	a.printError(err)
}

// result returns the first error, marked as printed, or nil.
func (f *failures) result() error {
	if f.first == nil {
		return nil
	}
	return printed{f.first}
}

// printed wraps an error that has already been shown to the user.
type printed struct{ error }

func (p printed) Unwrap() error { return p.error }

// wasPrinted reports whether err or an error that it wraps has been shown to the user.
func wasPrinted(err error) bool {
	var p printed
	return errors.As(err, &p)
}

// runFunc is the type of cobra.Command.RunE.
type runFunc = func(*cobra.Command, []string) error
