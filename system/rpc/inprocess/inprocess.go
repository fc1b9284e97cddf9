// Package inprocess calls the gRPC services of this process without a socket.
//
// Messages still pass through their codec, so the two sides share no memory but the immutable
// buffers of pages. There is no HTTP/2, and no goroutine that all calls have to pass.
package inprocess

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/host"
)

// cancelGrace is how long Stop waits for canceled handlers.
const cancelGrace = time.Second

// servers holds the serving *server of each address.
var servers sync.Map

// server is a host.Server that also takes calls from this process.
type server struct {
	host.Server
	h       host.Host
	peer    *peer.Peer
	unary   map[string]unaryHandler
	streams map[string]streamHandler

	ctx    context.Context // of all calls
	cancel context.CancelFunc
	calls  *host.Group

	mu       sync.RWMutex
	stopping bool
}

type unaryHandler func(ctx context.Context, decode func(any) error) (any, error)

type streamHandler func(grpc.ServerStream) error

// Serve returns a server that Dial finds while it serves. Its handlers see the callers of this
// process as caller.
func Serve(h host.Host, s host.Server, caller credentials.AuthInfo) host.Server {
	own := &server{
		Server: s, h: h, peer: &peer.Peer{Addr: address{}, AuthInfo: caller}, calls: host.NewGroup(h, 0),
		unary: map[string]unaryHandler{}, streams: map[string]streamHandler{},
	}
	own.ctx, own.cancel = h.WithCancel(context.Background())
	return own
}

// address is the net.Addr of a caller.
type address struct{}

func (address) Network() string { return "process" }
func (address) String() string  { return "this process" }

// RegisterService implements grpc.ServiceRegistrar.
func (s *server) RegisterService(desc *grpc.ServiceDesc, service any) {
	s.Server.RegisterService(desc, service)

	prefix := "/" + desc.ServiceName + "/"
	for _, m := range desc.Methods {
		s.unary[prefix+m.MethodName] = func(ctx context.Context, decode func(any) error) (any, error) {
			return m.Handler(service, ctx, decode, nil)
		}
	}
	for _, m := range desc.Streams {
		s.streams[prefix+m.StreamName] = func(stream grpc.ServerStream) error { return m.Handler(service, stream) }
	}
}

// Serve implements host.Server.
func (s *server) Serve() {
	s.mu.RLock()
	if !s.stopping {
		servers.Store(s.Addr(), s)
	}
	s.mu.RUnlock()

	s.Server.Serve()
}

// Stop implements host.Server.
func (s *server) Stop(ctx context.Context) {
	s.mu.Lock()
	s.stopping = true
	servers.CompareAndDelete(s.Addr(), s)
	s.mu.Unlock()

	s.Server.Stop(ctx)
	_ = s.calls.Wait(ctx) // Those that remain are canceled.
	s.cancel()

	grace, cancel := s.h.WithTimeout(context.WithoutCancel(ctx), cancelGrace)
	defer cancel()
	_ = s.calls.Wait(grace) // A handler may hang.
}

var errStopped = status.Error(codes.Unavailable, "the server has stopped")

// start runs a handler in its own goroutine, so that a caller can leave one that hangs.
func (s *server) start(handler func()) error {
	s.mu.RLock()
	defer s.mu.RUnlock()

	if s.stopping {
		return errStopped
	}
	return s.calls.Go(s.ctx, "call", func() error {
		host.GrowStack()
		handler()
		return nil
	})
}

// conn is a connection to a server of this process.
type conn struct {
	server *server
	ctx    context.Context // ends when the connection is closed, or the server cancels its calls
	cancel context.CancelFunc
}

// Dial returns a connection to the server of this process at target, if there is one.
func Dial(target string) (host.Conn, bool) {
	found, ok := servers.Load(target)
	if !ok {
		return nil, false
	}

	c := &conn{server: found.(*server)}
	c.ctx, c.cancel = c.server.h.WithCancel(c.server.ctx)
	return c, true
}

// Close implements host.Conn.
func (c *conn) Close() error {
	c.cancel()
	return nil
}

// handlerContext returns the context for the handler of a call, and a function that ends it. It has
// the caller's deadline and metadata, but no other values.
func (c *conn) handlerContext(caller context.Context) (ctx context.Context, cancel context.CancelFunc) {
	h := c.server.h
	md, _ := metadata.FromOutgoingContext(caller)
	ctx = metadata.NewIncomingContext(peer.NewContext(c.ctx, c.server.peer), md)
	if deadline, ok := caller.Deadline(); ok {
		return h.WithTimeout(ctx, deadline.Sub(h.Now()))
	}
	return h.WithCancel(ctx)
}

// interruption returns the error of a call whose context has ended.
func (c *conn) interruption(caller context.Context) error {
	switch {
	case caller.Err() != nil:
		return status.FromContextError(caller.Err()).Err()
	case c.server.ctx.Err() != nil:
		return errStopped
	case c.ctx.Err() != nil:
		return status.Error(codes.Canceled, "the connection is closed")
	}
	return status.FromContextError(context.DeadlineExceeded).Err()
}

// statusOf converts the error of a handler as a gRPC server does.
func statusOf(err error) error {
	if s, ok := status.FromError(err); ok {
		return s.Err()
	}
	return status.FromContextError(err).Err()
}

func errUnknown(method string) error {
	return status.Errorf(codes.Unimplemented, "unknown method %s", method)
}
