package world

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/host"
)

const (
	// connectTimeout is how long a connection attempt waits for an unreachable peer, as in
	// host.Real.
	connectTimeout = 10 * time.Second
	// synInterval is how often the attempt finds out whether the peer has become reachable.
	synInterval = time.Second
)

// conn is a client connection. Like a gRPC channel, it connects on the first call and reconnects
// after a failure. It does not back off between attempts, so that callers' own retry behavior stays
// visible. After its node restarts, every call fails with Canceled.
type conn struct {
	node        *Node
	incarnation int
	target      string
	current     *session
	// dial is signaled when the current connection attempt ends. It is nil if no attempt is in
	// progress.
	dial host.Event
	// waited is how long attempts have waited for an unreachable peer since it was last reachable.
	// As in gRPC, calls fail at once after the first timeout.
	waited time.Duration
	closed bool
}

// Dial implements host.Host. It never fails and sends nothing; a bad target fails the first call.
func (n *Node) Dial(target string, _ ...grpc.DialOption) (host.Conn, error) {
	return &conn{node: n, incarnation: n.incarnation, target: target}, nil
}

// Close implements host.Conn. Calls in progress fail immediately, and their handlers are canceled
// one message later. It is idempotent.
func (c *conn) Close() error {
	c.closed = true
	if x := c.current; x != nil && !x.ended {
		c.current = nil
		x.fail("the client closed it")
		x.s2c.closed = true
		x.ended = true
		x.c2s.send(frameBytes, func() { x.close(c.node.w.Net); x.cancel() })
	}
	return nil
}

// session returns the established session, connecting if necessary. Concurrent callers wait for the
// same attempt, and start their own if it fails. It returns Unavailable if the attempt fails and
// Canceled if c is closed.
func (c *conn) session(ctx context.Context) (*session, error) {
	for {
		if err := ctx.Err(); err != nil {
			return nil, status.FromContextError(err).Err()
		}
		if c.closed {
			return nil, status.Error(codes.Canceled, "the connection is closed")
		}
		if c.current != nil && !c.current.ended {
			return c.current, nil
		}
		if c.dial == nil {
			return c.connect(ctx)
		}
		if err := c.dial.Wait(ctx); err != nil {
			return nil, status.FromContextError(err).Err()
		}
	}
}

// connect establishes a session in one round trip. It is refused after a round trip if no server
// listens, and times out if the peer is partitioned.
func (c *conn) connect(ctx context.Context) (*session, error) {
	c.dial = c.node.NewEvent()
	defer func() { c.dial.Set(); c.dial = nil }()

	net := c.node.w.Net
	to := net.w.nodes[hostOf(c.target)]
	refused := func(why string) error {
		return status.Error(codes.Unavailable, fmt.Sprintf("dial %s: %s", c.target, why))
	}
	if to == nil {
		return nil, refused("no such host")
	}

	roundTrip := net.latency(c.node.nic, to.nic) + net.latency(to.nic, c.node.nic)
	// Check for a partition only at the start of the handshake. A partition that begins later lets
	// the handshake succeed, and delays the first message instead.
	for net.isCut(c.node.nic, to.nic) || net.isCut(to.nic, c.node.nic) {
		if c.waited >= connectTimeout {
			return nil, refused("connection timed out")
		}

		began := net.w.Sched.Elapsed()
		err := c.node.Sleep(ctx, synInterval)
		c.waited += net.w.Sched.Elapsed() - began
		if err != nil {
			return nil, status.FromContextError(err).Err()
		}
	}

	c.waited = 0
	if err := c.node.Sleep(ctx, roundTrip); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	if c.closed { // closed during the round trip
		return nil, status.Error(codes.Canceled, "the connection is closed")
	}

	// Look up the server only now, because the node may have restarted during the round trip.
	s := to.servers[c.target]
	if s == nil || !s.serving || s.draining || !to.Alive() {
		return nil, refused("connection refused")
	}

	c.current = net.connect(c.node, s)
	return c.current, nil
}

// Invoke implements grpc.ClientConnInterface. If ctx ends, it returns immediately, and the server
// may or may not have executed the request.
func (c *conn) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	k, err := c.begin(ctx, method, opts)
	if err != nil {
		return err
	}
	defer k.release()

	err = k.invoke(args, reply)
	ended := CallStep{Step: CallEnded, Err: err}
	if err == nil {
		ended.Message = reply
	}

	k.observed(ended)
	return err
}

// invoke performs a unary call on an established session.
func (k *call) invoke(args, reply any) error {
	f, err := k.codec.encode(args)
	if err != nil {
		return err
	}

	k.charge(false, true, args, f.size)
	k.message(CallSent, false, args, nil)
	k.open(&f)

	if !k.fromServer.closed {
		k.fromServer.ready = k.x.client.NewEvent()
		// This wait needs no context, because canceling the call also signals the event.
		_ = k.fromServer.ready.Wait(context.Background())
	}

	k.fillCallOptions()
	if k.fromServer.err != nil {
		return k.fromServer.err
	}

	size := k.fromServer.queue[0].size
	err = k.codec.decode(k.fromServer.queue[0], reply)
	k.charge(false, false, reply, size)
	return err
}

// NewStream implements grpc.ClientConnInterface. It returns once the header is sent; an unknown
// method fails the first receive. The caller must read the stream to its end or cancel ctx, or the
// call stays open until the session ends.
func (c *conn) NewStream(
	ctx context.Context, desc *grpc.StreamDesc, method string, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	k, err := c.begin(ctx, method, opts)
	if err != nil {
		return nil, err
	}
	k.stream = true
	k.charge(false, true, nil, 0)
	k.open(nil)
	return &clientStream{k: k, desc: desc}, nil
}

// begin starts a call, connecting if necessary. It fails if the node has restarted since Dial.
func (c *conn) begin(ctx context.Context, method string, opts []grpc.CallOption) (*call, error) {
	if c.incarnation != c.node.incarnation {
		return nil, status.Error(codes.Canceled, "the connection belongs to an earlier incarnation")
	}

	since := c.node.w.Sched.Elapsed()
	x, err := c.session(ctx)
	if err != nil {
		c.observeDialFailure(method, since, err)
		return nil, err
	}

	k, err := newCall(ctx, x, method, opts)
	if err == nil {
		k.observed(CallStep{Step: CallBegan, Since: since})
	}
	return k, err
}
