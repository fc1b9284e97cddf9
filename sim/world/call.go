package world

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/system/host"
)

// These are the per-message overheads in bytes and the flow control window of the real gRPC
// transport (host.Real). They affect only transfer times and flow control. HTTP/2 frame splitting,
// header compression and pings are not modeled.
const (
	frameBytes  = 13
	headerBytes = 60
	statusBytes = 40
	windowBytes = 8 << 20
)

// direction is the receive state for one direction of a call. queue holds at most one flow control
// window of data plus one message, because a sender may send a whole message as long as any window
// is left.
//
// Flow control is per stream. gRPC's connection-level window is not modeled, so a slow stream never
// blocks others.
type direction struct {
	queue    []frame
	closed   bool // closed is set when the sender has half-closed the stream or the final status has arrived.
	err      error
	ready    host.Event // wakes a blocked receiver
	last     int        // size of the last message received
	consumed int        // bytes received but not yet returned to the sender's window
	window   int        // bytes that the sender may still send
	writable host.Event // wakes a blocked sender
}

// set signals the event *e, if there is one, and resets *e to nil.
func set(e *host.Event) {
	if *e != nil {
		(*e).Set()
		*e = nil
	}
}

// call holds the client and server state of one unary or streaming RPC. Although both sides share
// this struct, they affect each other only by sending messages over the simulated connection.
type call struct {
	x      *session
	id     uint64
	method string
	opts   []grpc.CallOption
	codec  codec

	ctx        context.Context // the client's context
	cancel     context.CancelFunc
	detach     func() bool
	server     context.Context // the handler's context
	stop       context.CancelFunc
	stream     bool
	canceled   bool // the client canceled, possibly before the handler started
	served     bool // the handler has returned
	finished   bool // the client has the status
	fromClient direction
	fromServer direction

	header, trailer metadata.MD // set by the handler
	headerSent      bool
	gotHeader       bool // the client has the header
	clientHeader    metadata.MD
	clientTrailer   metadata.MD
	headerReady     host.Event
}

// newCall returns a call that has sent nothing yet and is aborted when ctx ends. The caller must
// call release.
func newCall(ctx context.Context, x *session, method string, opts []grpc.CallOption) (*call, error) {
	c, err := x.client.w.codecFor(opts)
	if err != nil {
		return nil, err
	}

	x.client.w.calls++
	k := &call{x: x, id: x.client.w.calls, method: method, opts: opts, codec: c}
	k.fromClient.window, k.fromServer.window = windowBytes, windowBytes
	k.ctx, k.cancel = x.client.WithCancel(ctx)
	k.detach = sched.OnDone(k.ctx, k.abort)
	x.add(k)
	return k, nil
}

// abort fails the call at the client after its context has ended, and sends a cancellation to the
// server without waiting for it.
func (k *call) abort() {
	if k.finished {
		return
	}
	k.finish(status.FromContextError(k.ctx.Err()).Err(), nil)
	k.x.c2s.send(frameBytes, k.cancelServer)
}

// cancelServer cancels the handler's context, or marks the call so that the handler starts out
// canceled.
func (k *call) cancelServer() {
	k.canceled = true
	if k.stop != nil && !k.served {
		k.stop()
	}
}

// release frees the call's client context.
func (k *call) release() {
	k.detach()
	k.cancel()
}

// open sends the header, and the request of a unary call, to the server, which starts the handler.
func (k *call) open(first *frame) {
	md, _ := metadata.FromOutgoingContext(k.ctx)
	md = md.Copy()
	left, bounded := k.remaining()
	size := headerBytes
	if first != nil {
		size += first.size
	}

	k.x.c2s.send(size, func() {
		if first != nil {
			k.fromClient.queue = append(k.fromClient.queue, *first)
			k.fromClient.closed = true
		}
		k.x.server.accept(k, md, left, bounded)
	})
}

// remaining returns the time until the call's deadline. Like the grpc-timeout header, the deadline
// is sent as a duration. Clock skew therefore has no effect, and the handler's deadline is later
// than the client's by the network latency.
func (k *call) remaining() (time.Duration, bool) {
	at, bounded := k.ctx.Deadline()
	return at.Sub(k.x.client.Now()), bounded
}

// sendStatus sends the final status with copies of the header and trailer. A unary response travels
// in the same message, so the client receives both or neither.
func (k *call) sendStatus(err error, last *frame) {
	err = asStatus(err)
	size := statusBytes
	if last != nil {
		size += last.size
	}

	header, trailer := k.header.Copy(), k.trailer.Copy()
	k.x.s2c.send(size, func() {
		k.arriveHeader(header)
		if !k.finished {
			k.clientTrailer = trailer
		}
		k.finish(err, last)
	})
}

// arriveHeader stores the response header at the client, unless one has already arrived. The final
// status also carries the header, in case the handler never sent it separately.
func (k *call) arriveHeader(md metadata.MD) {
	if !k.gotHeader {
		k.gotHeader, k.clientHeader = true, md
		set(&k.headerReady)
	}
}

// finish completes the call at the client, once. It wakes all client-side waiters and removes the
// call from its session. As in gRPC, a response that accompanies an error is dropped.
func (k *call) finish(err error, last *frame) {
	if k.finished {
		return
	}

	k.finished = true
	if last != nil && err == nil {
		k.fromServer.queue = append(k.fromServer.queue, *last)
	}

	k.fromServer.closed, k.fromServer.err = true, err
	set(&k.fromServer.ready)
	set(&k.fromClient.writable)
	set(&k.headerReady)
	k.detach()
	k.x.remove(k)
	if k.stream {
		k.observed(CallStep{Step: CallEnded, Err: err})
	}
}

// fillCallOptions fills in the header, trailer and peer requested by the call options, and runs
// OnFinish.
func (k *call) fillCallOptions() {
	for _, o := range k.opts {
		switch o := o.(type) {
		case grpc.HeaderCallOption:
			*o.HeaderAddr = k.clientHeader
		case grpc.TrailerCallOption:
			*o.TrailerAddr = k.clientTrailer
		case grpc.PeerCallOption:
			*o.PeerAddr = peer.Peer{Addr: address(k.x.server.addr)}
		case grpc.OnFinishCallOption:
			o.OnFinish(k.fromServer.err)
		}
	}
}

// asStatus converts a handler's error to a status that shares no memory with it.
func asStatus(err error) error {
	if err == nil {
		return nil
	}
	if s, ok := status.FromError(err); ok {
		return status.ErrorProto(s.Proto())
	}
	return status.FromContextError(err).Err()
}

// receive waits for the next message in direction h and decodes it into the last argument. Queued
// messages are delivered before the final status. After every quarter window of consumed data,
// receive sends a flow control update. The argument back is the pipe that carries those updates to
// the sender.
func (k *call) receive(ctx context.Context, atServer bool, h *direction, back *pipe, into any) error {
	n := k.end(atServer)
	for len(h.queue) == 0 {
		if h.closed {
			if h.err != nil {
				return h.err
			}
			return io.EOF
		}

		if h.ready == nil {
			h.ready = n.NewEvent()
		}
		if err := h.ready.Wait(ctx); err != nil && !h.closed {
			return status.FromContextError(err).Err()
		}
	}

	f := h.queue[0]
	h.queue[0], h.last = frame{}, f.size
	h.queue = h.queue[1:]
	if len(h.queue) == 0 {
		h.queue = nil
	}

	h.consumed += f.size
	if h.consumed >= windowBytes/4 && !h.closed {
		room := h.consumed
		h.consumed = 0
		back.send(frameBytes, func() {
			h.window += room
			if h.window > 0 {
				set(&h.writable)
			}
		})
	}

	err := k.codec.decode(f, into)
	k.charge(atServer, false, into, f.size)
	return err
}

// push waits for window space and sends a message, without waiting for its arrival. Like gRPC's
// SendMsg, it returns io.EOF if the stream has ended.
func (k *call) push(ctx context.Context, n *Node, h *direction, link *pipe, f frame, over func() bool) error {
	for h.window <= 0 && !over() {
		if h.writable == nil {
			h.writable = n.NewEvent()
		}
		if err := h.writable.Wait(ctx); err != nil {
			return status.FromContextError(err).Err()
		}
	}

	if over() {
		f.data.Free()
		return io.EOF
	}

	h.window -= f.size
	link.send(f.size, func() {
		if h.closed {
			f.data.Free()
			return
		}
		h.queue = append(h.queue, f)
		set(&h.ready)
	})
	return nil
}

// address implements net.Addr for a node name.
type address string

// Network implements net.Addr.
func (address) Network() string { return "sim" }

// String implements net.Addr.
func (a address) String() string { return string(a) }

// hostOf returns the node name in "node:port".
func hostOf(addr string) string {
	name, _, _ := strings.Cut(addr, ":")
	return name
}

func unknownMethod(method string) error {
	service, name, _ := strings.Cut(strings.TrimPrefix(method, "/"), "/")
	return status.Error(codes.Unimplemented, fmt.Sprintf("unknown method %s for service %s", name, service))
}
