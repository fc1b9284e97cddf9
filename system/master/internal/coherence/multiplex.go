package coherence

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxChannels limits the callback streams multiplexed on one gRPC stream.
const maxChannels = 1 << 16

// multiplexer serves many callback streams on one gRPC stream with three goroutines: one receives,
// one confirms leadership, and one sends. An idle client therefore needs no goroutine.
//
// A channel is in the queue multiplexer.ready at most once, so the queue never overflows. Each
// callback stream is closed exactly once, normally by the function that removes its channel from
// multiplexer.open. If the gRPC stream has already ended, the method begin closes it instead.
type multiplexer struct {
	service *Service
	pings   *host.Queue[ping]
	ready   *host.Queue[*channel] // channels that have a response to send

	mu   sync.Mutex          // acquired before the lease table's lock
	open map[uint64]*channel // nil once the gRPC stream has ended
}

// channel is one client's callback stream within a multiplexed gRPC stream. multiplexer.mu guards
// its fields until the channel is first added to the queue multiplexer.ready.
type channel struct {
	number  uint64
	stream  *cachelease.Stream // nil while the callback stream is being opened, or if opening failed
	refusal error
	cancel  context.CancelFunc // cancels the opening of the callback stream
}

type ping struct {
	stream *cachelease.Stream
	number uint64
}

// ServeMany is Serve for multiplexed callback streams. An error in one of them ends only its
// channel.
func (s *Service) ServeMany(stream CallbackStream) error {
	h := s.Host
	ctx, cancel := h.WithCancel(stream.Context())
	defer cancel()

	c := &multiplexer{
		service: s, pings: host.NewQueue[ping](h, maxChannels), ready: host.NewQueue[*channel](h, maxChannels),
		open: map[uint64]*channel{},
	}
	defer c.close()

	ends := host.NewQueue[error](h, 1) // holds the first error
	h.Go("callback-requests", func() { ends.TrySend(c.receive(ctx, stream)); cancel() })
	h.Go("callback-pings", func() { ends.TrySend(c.renew(ctx)); cancel() })
	ends.TrySend(c.send(ctx, stream))
	err, _ := ends.TryRecv()
	return err
}

// receive processes requests from clients. It never waits for the journal, because that would delay
// the acknowledgments later in the stream, which mutations may be waiting for.
func (c *multiplexer) receive(ctx context.Context, stream CallbackStream) error {
	for {
		r, err := stream.Recv()
		if err == nil {
			err = c.handle(ctx, r)
		}
		if err != nil {
			return err
		}
	}
}

// handle processes one request. An error ends the gRPC stream.
func (c *multiplexer) handle(ctx context.Context, r *proto.CallbackRequest) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	ch := c.open[r.Channel]
	switch {
	case c.open == nil, ch == nil && r.Session == 0: // The channel has ended.
	case ch == nil && len(c.open) >= maxChannels:
		return dfs.Errorf(dfs.ResourceExhausted, "callback", "",
			"the connection already has %d callback streams: share it among fewer clients", maxChannels)
	case ch == nil:
		ctx, cancel := c.service.Host.WithCancel(ctx)
		ch = &channel{number: r.Channel, cancel: cancel}
		c.open[r.Channel] = ch
		c.service.Host.Go("begin-watch", func() { c.begin(ctx, ch, dfs.SessionID(r.Session)) })
	case ch.stream == nil:
		if r.Close {
			ch.cancel()
		}
	case r.Close:
		ch.stream.Close()
	default:
		ch.stream.Acknowledge(r.Acknowledged)
		if r.Ping != 0 {
			// Each client has at most one ping outstanding, so the queue has space.
			c.pings.TrySend(ping{ch.stream, r.Ping})
		}
	}
	return nil
}

// begin opens a channel's callback stream. It blocks until the journal has recorded that the
// session is caching.
func (c *multiplexer) begin(ctx context.Context, ch *channel, session dfs.SessionID) {
	defer ch.cancel()
	w, err := c.service.openStream(ctx, session)

	c.mu.Lock()
	defer c.mu.Unlock()

	ch.stream, ch.refusal = w, err
	switch {
	case err != nil:
		c.ready.TrySend(ch)
	case c.open == nil:
		c.service.closeStream(w)
	default:
		if ctx.Err() != nil {
			w.Close()
		}
		w.OnReady(func() { c.ready.TrySend(ch) })
	}
}

// renew responds to pings. One leadership check serves all pings received before it began.
func (c *multiplexer) renew(ctx context.Context) error {
	for {
		first, err := c.pings.Recv(ctx)
		if err != nil {
			return err
		}

		pings := []ping{first}
		for range c.pings.Len() {
			next, _ := c.pings.TryRecv()
			pings = append(pings, next)
		}

		if err := c.service.ReadIndex.Wait(ctx); err != nil {
			return err
		}

		for _, p := range pings {
			c.service.sessions.Touch(p.stream.Session)
			p.stream.Renew(p.number)
		}
	}
}

// send sends each channel's responses in order.
func (c *multiplexer) send(ctx context.Context, stream CallbackStream) error {
	for {
		ch, err := c.ready.Recv(ctx)
		if err != nil {
			return err
		}

		var out *proto.CallbackResponse
		if err = ch.refusal; err == nil {
			out, err = ch.stream.Next(ctx) // This does not block.
		}
		if dfs.IsKind(err, dfs.NotLeader) {
			return err
		}

		if err != nil {
			out = &proto.CallbackResponse{End: rpc.ErrorToProto(err)}
			c.mu.Lock()
			c.endLocked(ch)
			c.mu.Unlock()
		}

		out.Channel = ch.number
		if err := stream.Send(out); err != nil {
			return err
		}
	}
}

func (c *multiplexer) endLocked(ch *channel) {
	delete(c.open, ch.number)
	if ch.stream != nil {
		c.service.closeStream(ch.stream)
	}
}

// close closes all channels, in a deterministic order.
func (c *multiplexer) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(c.open)) {
		c.endLocked(c.open[number])
	}
	c.open = nil
}
