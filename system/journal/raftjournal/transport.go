package raftjournal

import (
	"context"
	"io"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/sockets"
)

// streamLayer is a TCP raft.StreamLayer. Unlike Raft's own, it accepts a host name as the
// advertised address and resolves names when it dials, so a member's IP address may change.
type streamLayer struct {
	net.Listener
	advertised advertisedAddr
	admission  *admission
}

// Accept implements net.Listener.
func (s *streamLayer) Accept() (net.Conn, error) {
	conn, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &acceptedConn{Conn: conn, admission: s.admission}, nil
}

// advertisedAddr is the host:port that other members dial.
type advertisedAddr string

// Network implements net.Addr.
func (advertisedAddr) Network() string { return "tcp" }

// String implements net.Addr.
func (a advertisedAddr) String() string { return string(a) }

// Addr implements net.Listener. It returns the advertised address rather than the bound one.
func (s *streamLayer) Addr() net.Addr { return s.advertised }

// Dial implements raft.StreamLayer. timeout covers name resolution, connecting and the handshake.
func (s *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return s.admission.dial(address, timeout)
}

// listen opens the transport on c.BindAddr.
func listen(c *Config, logger hclog.Logger, a *admission) (*raft.NetworkTransport, error) {
	l, err := sockets.Listen(c.BindAddr)
	if err != nil {
		return nil, &dfs.Error{Kind: dfs.Unavailable, Op: "listen for the journal", Path: c.BindAddr, Err: err,
			Detail: err.Error() + "; give this member another address, or port 0 for any"}
	}

	advertised := c.AdvertiseAddr
	if advertised == "" {
		advertised = l.Addr().String()
	}

	t := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: &streamLayer{l, advertisedAddr(advertised), a},
		// The RPC timeout bounds how long a hung member blocks a goroutine.
		Timeout: 5 * time.Second,
		MaxPool: 4,
		Logger:  logger,
	})

	// A snapshot transfer gets one Timeout per 4 MiB. With the default of 256 KiB, a hung transfer
	// would take hours to time out.
	t.TimeoutScale = 4 << 20
	return t, nil
}

// raftLogger returns a logger that forwards Raft's messages to slog one level lower, because every
// normal election logs several warnings.
func raftLogger(to *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "journal", Output: io.Discard, Level: hclog.Info})
	l.RegisterSink(slogSink{to})
	return l
}

// slogSink forwards hclog messages of level Info and above to slog.
type slogSink struct{ to *slog.Logger }

// Accept implements hclog.SinkAdapter.
func (s slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	ctx := context.Background()

	switch level {
	case hclog.Error:
		to = slog.LevelWarn
	case hclog.Warn:
		to = slog.LevelInfo
	}

	if level >= hclog.Info && s.to.Enabled(ctx, to) {
		s.to.Log(ctx, to, "journal: "+msg, args...)
	}
}
