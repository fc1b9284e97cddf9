package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/node/wiring"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/version"
)

// Gateway is a running gateway with its client.
type Gateway struct {
	*gateway.Server
	client  *client.Client
	masters *admin.Masters
	monitor *Monitor
	audit   *auditFile
}

// RunGateway runs a gateway until ctx ends. It then lets requests finish for up to stopTimeout.
func RunGateway(ctx context.Context, h host.Host, cfg *config.Config, log *slog.Logger) error {
	return run(ctx, h, log, "gateway", func() (stoppable, error) {
		g, err := StartGateway(h, cfg, log)
		if err != nil {
			return nil, err
		}
		log.Info("gateway is up", "s3", g.S3URL(), "rest", g.RESTURL(), "masters", cfg.Client.Masters)
		return g, nil
	})
}

// StartGateway starts a gateway without waiting for the cluster. It needs a certificate with the
// role gateway, or on loopback must run as root or as the masters' user.
func StartGateway(h host.Host, cfg *config.Config, log *slog.Logger) (_ *Gateway, err error) {
	monitor, err := NewMonitor(cfg, "gateway", log)
	if err != nil {
		return nil, err
	}
	defer monitor.closeOnError(&err)

	log = monitor.Log
	c := cfg.Client
	t, err := openServiceTransport(cfg.Security, security.Gateway)
	if err != nil {
		return nil, err
	}

	h = t.Host(h)
	own := client.CurrentUser().User
	if t.UsesTLS() {
		own = "root"
	}

	_, port, _ := net.SplitHostPort(cmp.Or(cfg.Gateway.S3.Address, cfg.Gateway.REST.Address))
	auditFile, auditLog, err := openAuditLog(cfg.Security.Audit, "gateway-"+port)
	if err != nil {
		return nil, err
	}

	machine, _ := os.Hostname() // The name only labels sessions.
	g := &Gateway{masters: admin.NewMasters(h, c.Masters, c.Timeout), audit: auditFile, monitor: monitor}
	settings := wiring.ConfigureClient(&cfg.Client, client.Config{
		Masters: c.Masters, Identity: dfs.Identity{User: cmp.Or(c.User, own)},
		Name: "forebay gateway on " + machine, Machine: cfg.Locality.Machine, Zone: cfg.Locality.Zone,
	})
	g.client, err = hostclient.On(h, settings)
	if err == nil {
		g.Server, err = gateway.Start(gateway.Config{
			Gateway: cfg.Gateway, Client: g.client, Masters: g.masters, WriteType: settings.WriteType,
			Version: version.Version, Log: log, Insecure: cfg.Security.Insecure,
			Metrics: monitor.Metrics, Tracer: monitor.Tracer,
			Audit: security.NewAudit(h, security.Config{AuditLog: auditLog}, log),
		})
	}

	if err == nil {
		monitor.AddClient(g.client)
		err = monitor.Serve(cfg.Gateway.HTTP, t, nil, g.Ready)
	}
	if err != nil {
		return nil, errors.Join(err, g.Stop(context.Background()))
	}
	return g, nil
}

// Monitor returns the gateway's monitor.
func (g *Gateway) Monitor() *Monitor { return g.monitor }

// Stop stops serving. ctx bounds the wait for running requests.
func (g *Gateway) Stop(ctx context.Context) (err error) {
	defer g.audit.Flush()
	defer g.monitor.Close()
	g.monitor.http.close()
	if g.Server != nil {
		err = g.Server.Stop(ctx)
	}
	if g.client != nil {
		err = errors.Join(err, g.client.Close())
	}
	return errors.Join(err, g.masters.Close())
}

// startGateway starts the gateway of an embedded cluster, and returns instructions for using it.
func (c *Cluster) startGateway(ctx context.Context, log *slog.Logger) (_ string, err error) {
	cfg := c.config()
	g := &cfg.Gateway
	g.S3.Address, g.REST.Address = c.layout.address(gatewayPort), c.layout.address(gatewayPort+1)
	g.HTTP.Address = c.layout.address(gatewayPort + 2)
	cfg.Client.Masters = c.Masters()
	c.gateway, err = StartGateway(c.h, cfg, cmp.Or(log, slog.New(slog.DiscardHandler)))
	if err != nil {
		return "", err
	}

	own, err := ownCredentials(ctx, auth.NewStore(c.gateway.client), filepath.Join(c.Dir, "credentials.json"))
	if err != nil {
		return "", err
	}

	return fmt.Sprintf(`With S3 tools, for which each top-level directory is a bucket:
  export AWS_ENDPOINT_URL=%s AWS_REGION=%s
  export AWS_ACCESS_KEY_ID=%s AWS_SECRET_ACCESS_KEY=%s
  aws s3 ls
With REST or WebHDFS:
  export FOREBAY_URL=%s TOKEN=%s
  curl -H @- "$FOREBAY_URL/api/v1/entries?path=/" <<<"Authorization: Bearer $TOKEN"
  curl -H @- "$FOREBAY_URL/webhdfs/v1/?op=LISTSTATUS" <<<"Authorization: Bearer $TOKEN"
In a browser, the web console:
  %s
`, c.gateway.S3URL(), g.S3.Region, own[auth.Key].ID, own[auth.Key].Secret, c.gateway.RESTURL(),
		own[auth.Token].Secret, c.gateway.ConsoleURL(own[auth.Token].Secret)), nil
}

// ownCredentials returns an access key and a token for the user of this process. They are kept in
// the file at path, and are replaced if they have been revoked.
func ownCredentials(ctx context.Context, store auth.Store, path string) (map[auth.Kind]auth.Credential, error) {
	own := map[auth.Kind]auth.Credential{}
	if text, err := os.ReadFile(path); err == nil {
		_ = json.Unmarshal(text, &own) // Damaged credentials are replaced too.
	}

	for _, kind := range []auth.Kind{auth.Key, auth.Token} {
		_, err := store.Get(ctx, kind, own[kind].ID)
		if dfs.IsKind(err, dfs.NotFound) {
			me := client.CurrentUser()
			own[kind], err = store.Create(ctx, auth.Credential{
				Kind: kind, User: me.User, Groups: me.Groups, Description: "created by forebay up",
			})
		}
		if err != nil {
			return nil, err
		}
	}

	text, err := json.MarshalIndent(own, "", "  ")
	if err != nil {
		return nil, err
	}
	return own, os.WriteFile(path, text, 0o600)
}
