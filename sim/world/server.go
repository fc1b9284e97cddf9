package world

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/host"
)

// CPUModel returns the CPU time that a server spends on a request before its handler runs.
type CPUModel func(method string, bytes int) time.Duration

// server is a listening RPC server. It does not run interceptors, but rejects unary calls without a
// deadline, as host.Real does.
type server struct {
	node     *Node
	addr     string
	methods  map[string]*method
	serving  bool
	draining bool // Stop was called, so new calls are rejected
	dead     bool
	open     []*call // calls in progress, in arrival order
	// idle is signaled when the last call in progress ends. It is nil if no goroutine waits for
	// that.
	idle host.Event
}

type method struct {
	impl   any
	unary  grpc.MethodHandler
	stream *grpc.StreamDesc
}

// Listen implements host.Host. The host part of addr must be the node's name or empty, and port 0
// picks a free port. The address is released when the server stops or the node crashes. Connections
// are refused until Serve is called.
func (n *Node) Listen(addr string, _ ...grpc.ServerOption) (host.Server, error) {
	name, port, ok := strings.Cut(addr, ":")
	if !ok || (name != "" && name != n.name) {
		return nil, fmt.Errorf("listen on %s: the address does not belong to node %q", addr, n.name)
	}
	if port == "0" {
		n.ports++
		port = fmt.Sprint(firstEphemeralPort + n.ports)
	}

	addr = n.name + ":" + port
	if n.servers[addr] != nil {
		return nil, fmt.Errorf("listen on %s: address already in use; choose a free port, or 0 for any", addr)
	}

	s := &server{node: n, addr: addr, methods: map[string]*method{}}
	n.servers[addr] = s
	return s, nil
}

// RegisterService implements grpc.ServiceRegistrar. It must be called before Serve, and does not
// check the type of impl.
func (s *server) RegisterService(desc *grpc.ServiceDesc, impl any) {
	for i := range desc.Methods {
		s.methods["/"+desc.ServiceName+"/"+desc.Methods[i].MethodName] = &method{impl: impl,
			unary: desc.Methods[i].Handler}
	}
	for i := range desc.Streams {
		s.methods["/"+desc.ServiceName+"/"+desc.Streams[i].StreamName] = &method{impl: impl, stream: &desc.Streams[i]}
	}
}

// Addr implements host.Server.
func (s *server) Addr() string { return s.addr }

// Serve implements host.Server.
func (s *server) Serve() { s.serving = true }

// cancelGrace is how long Stop waits for canceled handlers, as in host.Real.
const cancelGrace = time.Second

// Stop implements host.Server. It rejects new calls and waits for those in progress. If ctx ends
// first, it cancels them and waits at most cancelGrace longer.
func (s *server) Stop(ctx context.Context) {
	s.draining = true
	delete(s.node.servers, s.addr)
	if s.waitIdle(ctx) == nil {
		s.closeSessions()
		return
	}

	for _, k := range slices.Clone(s.open) {
		k.cancelServer()
	}

	grace, cancel := s.node.WithTimeout(context.Background(), cancelGrace)
	defer cancel()

	_ = s.waitIdle(grace) // abandon handlers that ignore cancellation
	s.closeSessions()
}

// closeSessions closes all connections to the server, so that clients reconnect.
func (s *server) closeSessions() {
	net := s.node.w.Net
	for _, x := range slices.Clone(net.sessions) {
		if x.server == s && !x.ended {
			x.s2c.send(frameBytes, func() { x.abort("the server stopped") })
		}
	}
}

// waitIdle blocks until no call is in progress.
func (s *server) waitIdle(ctx context.Context) error {
	for len(s.open) > 0 {
		if s.idle == nil {
			s.idle = s.node.NewEvent()
		}
		if err := s.idle.Wait(ctx); err != nil {
			return err
		}
	}
	return nil
}

// accept starts the handler of a call that has just arrived.
func (s *server) accept(k *call, md metadata.MD, left time.Duration, bounded bool) {
	if s.dead || s.draining || !s.node.Alive() {
		k.x.s2c.send(frameBytes, func() {
			k.finish(status.Error(codes.Unavailable, "connection to "+s.addr+": closing"), nil)
		})
		return
	}
	s.open = append(s.open, k)
	k.observed(CallStep{Step: CallArrived, AtServer: true})
	s.node.Go(k.method, func() { s.serve(k, md, left, bounded) })
}

// serve runs a call on the server. The handler's timeout starts when the call arrives. The call is
// removed from s.open before its status is sent, so that Stop does not wait for the network.
func (s *server) serve(k *call, md metadata.MD, left time.Duration, bounded bool) {
	ctx := metadata.NewIncomingContext(context.Background(), md)
	ctx = peer.NewContext(ctx, &peer.Peer{Addr: address(k.x.client.name)})
	ctx = grpc.NewContextWithServerTransportStream(ctx, transport{k})
	if bounded {
		k.server, k.stop = s.node.WithTimeout(ctx, left)
	} else {
		k.server, k.stop = s.node.WithCancel(ctx)
	}

	if k.canceled {
		k.stop()
	}

	last, err := s.handle(k, bounded)
	k.served = true
	k.stop()
	k.observed(CallStep{Step: CallAnswered, AtServer: true, Err: err})
	s.open = without(s.open, k)
	if len(s.open) == 0 {
		set(&s.idle)
	}

	if !k.x.ended {
		k.sendStatus(err, last)
	}
}

// handle charges the request's CPU time and then runs the handler.
func (s *server) handle(k *call, bounded bool) (*frame, error) {
	m := s.methods[k.method]
	if m == nil {
		return nil, unknownMethod(k.method)
	}

	if model := s.node.w.CPU; model != nil && s.node.w.Costs == nil {
		size := 0
		if m.unary != nil { // stream messages are charged as they are received
			size = k.fromClient.queue[0].size
		}
		if err := s.node.Compute(k.server, model(k.method, size)); err != nil {
			return nil, err
		}
	}

	if m.unary == nil {
		k.charge(true, false, nil, 0)
		return nil, m.stream.Handler(m.impl, &serverStream{k})
	}
	if !bounded { // The real server also rejects a unary call without a deadline.
		return nil, status.Errorf(codes.InvalidArgument,
			"%s: the request has no deadline; set one on the caller's context", k.method)
	}

	out, err := m.unary(m.impl, k.server, func(into any) error {
		size := k.fromClient.queue[0].size
		err := k.codec.decode(k.fromClient.queue[0], into)
		k.message(CallReceived, true, into, err)
		k.charge(true, false, into, size)
		return err
	}, nil)
	if err != nil {
		return nil, err
	}

	f, err := k.codec.encodeResponse(out)
	k.charge(true, true, out, f.size)
	return &f, err
}
