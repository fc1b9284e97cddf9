// Package connection connects commands to a cluster, and ends them early if no master is running.
// The cluster is the configured one, or that of the FUSE mount which has a command's paths.
package connection

import (
	"context"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/forebay/forebay/cmd/forebay/cli/internal/cmdline"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/console"
	"github.com/forebay/forebay/cmd/forebay/cli/internal/settings"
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
)

// OnMasters returns a RunE function that calls do with the configured masters.
func (d *Dialer) OnMasters(do func(ctx context.Context, m *admin.Masters, args []string) error) cmdline.RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		h, err := d.SecureHost()
		if err != nil {
			return err
		}
		m := admin.NewMasters(h, d.conf.Loaded.Config.Client.Masters, d.conf.Loaded.Config.Client.Timeout)
		defer m.Close()
		return d.withCluster(cmd, func(ctx context.Context) error { return do(ctx, m, args) })
	}
}

// Dialer connects a command to the configured cluster. It opens nothing until it is used.
type Dialer struct {
	con  *console.Console
	conf *settings.Loader
	h    host.Host

	Transport *transport.Transport // nil until SecureHost is called
	client    *client.Client
	// metadataBytes is the size of the metadata cache of a client that serves a FUSE mount, and
	// otherwise 0.
	metadataBytes int64
	remembered    []string // see RememberMasters

	// MountProblems, if not nil, checks the FUSE mount through which the cluster was found.
	MountProblems func(context.Context) []string
}

// NewDialer returns a Dialer that reports errors on con. The caller must close it.
func NewDialer(con *console.Console, conf *settings.Loader, h host.Host) *Dialer {
	return &Dialer{con: con, conf: conf, h: h}
}

// ForFUSE configures the client for a FUSE mount, with a metadata cache of the given size. It must
// be called before Connect.
func (d *Dialer) ForFUSE(metadataBytes int64) { d.metadataBytes = metadataBytes }

func (d *Dialer) servesFUSE() bool { return d.metadataBytes > 0 }

// RememberMasters adds addresses that an earlier client of the same cluster has learned. It must be
// called before Connect.
func (d *Dialer) RememberMasters(addresses []string) { d.remembered = addresses }

// Close closes the client, if there is one.
func (d *Dialer) Close() {
	if d.client != nil {
		_ = d.client.Close() // The command has already waited for its writes, so an error here loses nothing.
		d.client = nil
	}
}

// SecureHost returns a host whose connections use the configured credentials.
func (d *Dialer) SecureHost() (host.Host, error) {
	if dir := d.namedMount(); dir != "" {
		if err := d.useMountAt(context.Background(), dir); err != nil { // It has its own time limits.
			return nil, err
		}
	}

	loaded, err := d.conf.Load(nil)
	if err == nil && d.Transport == nil {
		d.Transport, err = transport.Open(node.Credentials(loaded.Config.Security))
	}
	if err != nil {
		d.Transport = nil
		return nil, err
	}
	return d.Transport.Host(d.h), nil
}

// Connect creates the client on first use, without contacting the cluster.
func (d *Dialer) Connect() (*client.Client, error) {
	if d.client != nil {
		return d.client, nil
	}

	h, err := d.SecureHost()
	if err != nil {
		return nil, err
	}

	c := d.conf.Loaded.Config.Client
	if len(d.remembered) > 0 {
		c.Masters = d.remembered // They begin with the configured ones.
	}

	who, err := d.Identity(h, c)
	if err != nil {
		return nil, err
	}

	hostname, _ := os.Hostname() // The name only labels sessions and locks, so it may be empty.
	other, relaxed := wiring.Consistency(&c)

	// A FUSE mount ignores client.consistency. It caches metadata under leases, which only the
	// leader grants.
	relaxed = relaxed && !d.servesFUSE()
	what := "cli"
	linger := time.Duration(0)
	if d.servesFUSE() {
		what, linger = "mount", rpc.DefaultLinger
	}

	locality := d.conf.Loaded.Config.Locality
	cfg := wiring.ConfigureClient(&c, client.Config{
		Masters: c.Masters, Identity: who, Name: "forebay " + what + " on " + hostname,
		MetadataCache: d.servesFUSE(), MetadataCacheBytes: d.metadataBytes,
		Machine: locality.Machine, Zone: locality.Zone,
	})

	if !d.servesFUSE() { // There, the umask of each calling process applies.
		cfg.Umask = host.Umask()
	}

	d.client, err = hostclient.New(hostclient.Config{
		Config: cfg, Host: h, Coalescer: rpc.CoalescerConfig{Linger: linger},
	})
	if relaxed && err == nil {
		d.client = d.client.WithConsistency(other)
	}
	return d.client, err
}

// Identity returns the configured user and groups, or else those of the credential. A configured
// user does not inherit the groups of the credential.
func (d *Dialer) Identity(h host.Host, c config.Client) (id dfs.Identity, err error) {
	switch own := d.Transport.Own(); {
	case c.User != "":
		return dfs.Identity{User: c.User, Groups: c.Groups}, nil
	case d.Transport.UsesToken() && d.servesFUSE(): // Only the masters know the owner of a token.
		masters := admin.NewMasters(h, c.Masters, c.Timeout)
		defer masters.Close()
		own, err = masters.WhoAmI(context.Background(), "")
		if err != nil {
			return id, err
		}
		id = own.Identity()
	case d.Transport.UsesToken():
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

// Run returns a RunE function that calls do with the client. A command that takes paths uses
// RunOn instead.
func (d *Dialer) Run(do func(ctx context.Context, c *client.Client, args []string) error) cmdline.RunFunc {
	return func(cmd *cobra.Command, args []string) error {
		c, err := d.Connect()
		if err != nil {
			return err
		}
		return d.withCluster(cmd, func(ctx context.Context) error { return do(ctx, c, args) })
	}
}

// OnPaths returns a RunE function that calls do for each path argument in order. It prints errors
// and continues. The paths may be local; see Locate.
func (d *Dialer) OnPaths(do func(ctx context.Context, c *client.Client, path dfs.Path) error) cmdline.RunFunc {
	return d.onEach(Path, do)
}

// OnTargets is like OnPaths for a command that removes its paths.
func (d *Dialer) OnTargets(do func(ctx context.Context, c *client.Client, path dfs.Path) error) cmdline.RunFunc {
	return d.onEach(Target, do)
}

func (d *Dialer) onEach(role Role, do func(context.Context, *client.Client, dfs.Path) error) cmdline.RunFunc {
	return d.RunOn(Operands{role, role, role}, func(ctx context.Context, c *client.Client, args []string) error {
		var failed console.Failures
		for _, text := range args {
			if err := ctx.Err(); err != nil {
				failed.Add(d.con, dfs.Wrap(err, "process", text))
				break
			}
			path, err := dfs.ParsePath(text)
			if err == nil {
				err = do(ctx, c, path)
			}
			failed.Add(d.con, err)
		}
		return failed.Result()
	})
}
