package node

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"sync"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/sockets"
	"github.com/forebay/forebay/system/metrics"
	"github.com/forebay/forebay/system/security/transport"
)

// stopTimeout bounds a clean shutdown.
const stopTimeout = 15 * time.Second

// once makes Stop idempotent. The first call does the work, and the others wait for its result.
type once struct {
	mu   sync.Mutex // guards done; not held during the work
	done host.Event // nil before the first call
	err  error      // valid once done is set
}

// do runs stop on the first call. Later calls wait for it until ctx ends.
func (o *once) do(ctx context.Context, h host.Host, stop func() error) error {
	o.mu.Lock()
	done := o.done
	if done == nil {
		o.done = h.NewEvent()
	}
	o.mu.Unlock()

	if done != nil {
		if err := done.Wait(ctx); err != nil {
			return dfs.Wrap(err, "stop", "")
		}
		return o.err
	}

	o.err = stop()
	o.done.Set()
	return o.err
}

// httpServer serves a process's probes and metrics. A nil httpServer is valid and does nothing.
type httpServer struct {
	server   *http.Server
	listener net.Listener
}

// startHTTP serves metrics and health probes on c's address, unless that is empty. healthy and
// ready may be called before startHTTP returns.
func startHTTP(
	c config.HTTP, t *transport.Transport, reg *metrics.Registry, healthy, ready metrics.Check,
) (*httpServer, error) {
	if c.Address == "" {
		return &httpServer{}, nil
	}
	if err := t.CheckListen("http.address", c.Address); err != nil {
		return nil, err
	}

	l, err := sockets.Listen(c.Address)
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "start the HTTP server", c.Address,
			"%v: set http.address (or --http) to a free port, or leave it empty", err)
	}

	if t.UsesTLS() && !transport.IsLoopback(c.Address) {
		l = tls.NewListener(l, t.HTTPSConfig())
	}

	mux := http.NewServeMux()
	mux.Handle("/", reg.Handler(healthy, ready))
	if c.Profiles {
		handleProfiles(mux)
	}

	d := &httpServer{listener: l, server: &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}}
	go func() { _ = d.server.Serve(l) }() // Serve returns when close is called.
	return d, nil
}

// handleProfiles serves the standard net/http/pprof endpoints.
func handleProfiles(mux *http.ServeMux) {
	mux.HandleFunc("GET /debug/pprof/", pprof.Index)
	mux.HandleFunc("GET /debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("GET /debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("GET /debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("GET /debug/pprof/trace", pprof.Trace)
}

// Addr returns the listening address, or "" if there is none.
func (d *httpServer) Addr() string {
	if d == nil || d.listener == nil {
		return ""
	}
	return d.listener.Addr().String()
}

// close stops the server without waiting for requests. It is idempotent.
func (d *httpServer) close() {
	if d != nil && d.server != nil {
		_ = d.server.Close()
		_ = d.listener.Close() // Serve may not have started yet.
	}
}

// stoppable is a running service.
type stoppable interface {
	Stop(ctx context.Context) error
}

// drainer is a service that can finish its work in progress before it is stopped.
type drainer interface {
	Drain(ctx context.Context)
}

// run starts a service, waits for ctx to end, drains the service if it can, and stops the service
// within stopTimeout.
func run(ctx context.Context, h host.Host, log *slog.Logger, what string, start func() (stoppable, error)) error {
	s, err := start()
	if err != nil {
		return err
	}

	<-ctx.Done()
	if d, ok := s.(drainer); ok {
		log.Info("waiting for the writes in progress; a second signal stops the process at once", "process", what)
		d.Drain(context.WithoutCancel(ctx))
	}

	log.Info("stopping", "process", what)
	stop, cancel := h.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()

	stopped := make(chan error, 1)
	go func() { stopped <- s.Stop(stop) }()

	select {
	case err := <-stopped:
		return err
	case <-time.After(stopTimeout + 2*time.Second):
		// Stop is probably blocked on a slow or failed disk. Give up: exiting now is equivalent to
		// a crash, which loses no acknowledged data.
		return dfs.Errorf(dfs.DeadlineExceeded, "stop", what, "its files could not be closed in time: check its disks")
	}
}

// stopServer stops a gRPC server, canceling the calls that outlast a short grace period.
func stopServer(ctx context.Context, h host.Host, s host.Server) {
	// Keep this short, because clients' long-lived streams never end by themselves.
	const grace = 2 * time.Second
	inner, cancel := h.WithTimeout(ctx, grace)
	defer cancel()
	s.Stop(inner)
}
