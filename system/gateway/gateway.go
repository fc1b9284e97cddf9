// Package gateway serves the namespace over HTTP, as S3, as a REST API and as WebHDFS.
//
// A gateway is an ordinary client of the cluster, which acts for each request as the user whose
// credentials the request carries. It keeps no state of its own: credentials and multipart uploads
// are in the masters' journal. So any number of gateways can run behind a load balancer, and a
// request may go to any of them.
//
// The protocols are in internal/s3api, internal/rest and internal/webhdfs. They share the rules for
// writing a whole file, which are in internal/object. The web console, which is a client of the
// REST API, is in internal/console.
package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/gateway/auth"
	"github.com/forebay/forebay/system/gateway/internal/connlimit"
	"github.com/forebay/forebay/system/gateway/internal/console"
	"github.com/forebay/forebay/system/gateway/internal/rest"
	"github.com/forebay/forebay/system/gateway/internal/s3api"
	"github.com/forebay/forebay/system/gateway/internal/webhdfs"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/security"
	"github.com/forebay/forebay/system/security/transport"
)

// Config configures a Server. The caller keeps ownership of Client and Masters.
type Config struct {
	config.Gateway
	Client    *client.Client // must be the superuser's
	Masters   *admin.Masters
	WriteType dfs.WriteType // the default of Client
	Version   string
	Log       *slog.Logger
	Audit     *security.Audit   // records the requests that the gateway refuses by itself
	Metrics   *metrics.Registry // optional
	Tracer    trace.Tracer      // optional
	Insecure  bool              // allow plain HTTP beyond loopback
}

const maxHeaderBytes = 32 << 10

// Server is a running gateway.
type Server struct {
	cfg            Config
	auth           *auth.Authenticator
	s3             *s3api.Server // nil if disabled, as is http
	http           *http.Server
	s3URL, restURL string
}

// Start listens on the configured addresses, and serves in the background. It returns
// InvalidArgument for an unusable certificate, and Unavailable if an address is in use.
func Start(cfg Config) (*Server, error) {
	if cfg.S3.Address == "" && cfg.REST.Address == "" {
		return nil, dfs.Errorf(dfs.InvalidArgument, "start gateway", "",
			"set gateway.s3.address or gateway.rest.address")
	}
	if cfg.Metrics == nil {
		cfg.Metrics = metrics.New()
	}

	cfg.Client = hostclient.NoFollow(cfg.Client) // A link must not lead out of a bucket or a public path.
	s := &Server{cfg: cfg, auth: auth.NewAuthenticator(auth.NewStore(cfg.Client), cfg.Masters, cfg.Audit, cfg.Requests)}
	if err := errors.Join(s.startS3(), s.startREST()); err != nil {
		return nil, errors.Join(err, s.Stop(context.Background()))
	}
	return s, nil
}

func (s *Server) startS3() (err error) {
	if s.cfg.S3.Address == "" {
		return nil
	}

	var l net.Listener
	l, s.s3URL, err = s.listen("gateway.s3.address", s.cfg.S3.Address, true)
	if err != nil {
		return err
	}

	s.s3, err = s3api.Start(l, s.cfg.Client, s3api.Config{
		Auth: s.auth, WriteType: s.cfg.WriteType, Region: s.cfg.S3.Region,
		Domain: s.cfg.S3.Domain, PartialListings: s.cfg.Partial,
		UploadExpiry: s.cfg.S3.Expiry, MaxConnections: 2 * s.cfg.Connections, Log: s.cfg.Log,
		Tracer: s.cfg.Tracer, Requests: s.cfg.Metrics.Part("gateway_s3").Requests(
			"S3 requests, excluding the time to send a download's body", "the HTTP status code"),
	})
	if err != nil {
		_ = l.Close() // Report the first error.
	}
	return err
}

func (s *Server) startREST() (err error) {
	if s.cfg.REST.Address == "" {
		return nil
	}

	var l net.Listener
	l, s.restURL, err = s.listen("gateway.rest.address", s.cfg.REST.Address, false)
	if err != nil {
		return err
	}

	api := rest.New(s.auth, s.cfg.Client, s.cfg.Masters, s.cfg.Version)
	hdfs := webhdfs.New(s.auth, s.cfg.Partial)
	s.http = &http.Server{
		ReadHeaderTimeout: s.cfg.Timeout, IdleTimeout: s.cfg.Timeout, MaxHeaderBytes: maxHeaderBytes,
		ErrorLog:    slog.NewLogLogger(s.cfg.Log.Handler(), slog.LevelDebug),
		ConnContext: connlimit.WithConn,
		ConnState: func(c net.Conn, state http.ConnState) {
			if state == http.StateIdle {
				connlimit.MarkIdle(c)
			}
		},
		Handler: s.observe(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, webhdfs.Prefix) {
				hdfs.ServeHTTP(w, r)
			} else {
				api.ServeHTTP(w, r)
			}
		}),
	}

	s.http.Handler = console.Wrap(s.http.Handler)
	go func() { _ = s.http.Serve(l) }() // Serve returns when Stop is called.
	return nil
}

// listen returns a listener for the address that the configuration key has, and its URL. For
// limitReads, see stallListener.
func (s *Server) listen(key, address string, limitReads bool) (_ net.Listener, url string, err error) {
	var certificate *transport.Reloader[*tls.Certificate]
	if c := s.cfg.TLS; c.Cert != "" || c.Key != "" {
		certificate, err = transport.NewReloader(func(files [][]byte) (*tls.Certificate, error) {
			pair, err := tls.X509KeyPair(files[0], files[1])
			return &pair, err
		}, c.Cert, c.Key)
		if err != nil {
			return nil, "", dfs.Errorf(dfs.InvalidArgument, "load certificate", c.Cert,
				"%s: set both gateway.tls.cert and gateway.tls.key to PEM files", dfs.DetailOf(err))
		}
	} else if !s.cfg.Insecure && !transport.IsLoopback(address) {
		return nil, "", dfs.Errorf(dfs.InvalidArgument, "listen on", address, "%s is not a loopback address, so data "+
			"and tokens would cross the network unencrypted: set gateway.tls.cert, or accept that with --insecure", key)
	}

	l, err := sockets.Listen(address)
	if err != nil {
		return nil, "", dfs.Errorf(dfs.Unavailable, "start gateway", address, "%v: set %s to a free port", err, key)
	}

	l = connlimit.Wrap(stallListener{l, s.cfg.Timeout, limitReads}, s.cfg.Connections)
	if certificate == nil {
		return l, "http://" + l.Addr().String(), nil
	}

	return tls.NewListener(l, &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return certificate.Get(), nil
	}}), "https://" + l.Addr().String(), nil
}

// S3URL returns the endpoint of the S3 API, or "" if it is disabled.
func (s *Server) S3URL() string { return s.s3URL }

// RESTURL returns the base URL of the REST API and of WebHDFS, or "" if they are disabled.
func (s *Server) RESTURL() string { return s.restURL }

// ConsoleURL returns the address of the web console that signs in with token. The token is in the
// fragment, which a browser does not send to any server. The REST API must be enabled.
func (s *Server) ConsoleURL(token string) string {
	return s.restURL + console.Prefix + "#token=" + token
}

// Ready returns the reason why the gateway cannot serve requests, or nil.
func (s *Server) Ready() error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	_, err := s.auth.PublicPaths(ctx)
	return err
}

// Stop closes the listeners, and waits for running requests until ctx ends.
func (s *Server) Stop(ctx context.Context) (err error) {
	if s.s3 != nil {
		err = s.s3.Stop(ctx)
	}
	if s.http != nil && s.http.Shutdown(ctx) != nil {
		err = errors.Join(err, s.http.Close())
	}
	return err
}
