package session

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// CallbackStream is a client's end of a callback stream. Send and Recv may be called concurrently.
type CallbackStream interface {
	Send(*pb.CallbackRequest) error
	Recv() (*pb.CallbackResponse, error)
}

// Queue sizes. A full queue blocks its producer.
const (
	muxRequests      = 1024
	channelResponses = 16
)

// mux multiplexes the callback streams of all clients that share a transport over one gRPC stream.
// Each client's stream is a channel. The mux closes with its last channel.
//
// A channel receives its responses in order and without gaps, because the response to a ping may
// renew the cache lease only after all earlier invalidations were applied.
type mux struct {
	h      host.Host
	cancel context.CancelFunc
	out    *host.Queue[*pb.CallbackRequest]

	mu       sync.Mutex
	channels map[uint64]*channel // nil once closed
	last     uint64
}

// channel is one callback stream within a mux.
type channel struct {
	t      *mux
	ctx    context.Context
	number uint64
	in     *host.Queue[*pb.CallbackResponse]
	end    error // why the mux closed; set before in is closed
}

// channel opens a channel that lasts as long as ctx, starting a mux if necessary. It does not
// block. The caller must call leave.
func (m *Master) channel(ctx context.Context, h host.Host) *channel {
	m.mu.Lock()
	defer m.mu.Unlock()

	if m.mux != nil {
		if ch := m.mux.add(ctx); ch != nil {
			return ch
		}
	}

	life, cancel := h.WithCancel(context.Background())
	t := &mux{
		h: h, cancel: cancel, out: host.NewQueue[*pb.CallbackRequest](h, muxRequests), channels: map[uint64]*channel{},
	}
	m.mux = t
	ch := t.add(ctx)
	h.Go("callback-mux", func() { t.close(t.run(life, m.callbacks)) })
	return ch
}

// add returns a new channel, or nil if the mux has closed.
func (t *mux) add(ctx context.Context) *channel {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.channels == nil {
		return nil
	}
	t.last++
	ch := &channel{t: t, ctx: ctx, number: t.last, in: host.NewQueue[*pb.CallbackResponse](t.h, channelResponses)}
	t.channels[ch.number] = ch
	return ch
}

// run forwards messages until the stream ends, and returns the reason.
func (t *mux) run(ctx context.Context, master pb.CallbacksClient) error {
	stream, err := master.OpenMany(ctx)
	if err != nil {
		return err
	}

	t.h.Go("callback-mux-send", func() {
		for {
			r, err := t.out.Recv(ctx)
			if err != nil {
				return
			}
			if err := stream.Send(r); err != nil && !errors.Is(err, io.EOF) {
				// Cancel on any error but io.EOF. After io.EOF, stream.Recv below returns the real
				// error.
				t.cancel()
			}
		}
	})

	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		t.mu.Lock()
		ch := t.channels[r.Channel]
		t.mu.Unlock()
		if ch != nil {
			_ = ch.in.Send(context.Background(), r) // This blocks, because responses must not be dropped.
		}
	}
}

// close ends all channels with the given error.
func (t *mux) close(why error) {
	t.cancel()
	t.out.Close()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(t.channels)) {
		t.channels[number].end = why
		t.channels[number].in.Close()
	}
	t.channels = nil
}

// Send implements CallbackStream. If the mux has closed, Send returns nil and the next Recv returns
// the error.
func (ch *channel) Send(r *pb.CallbackRequest) error {
	r.Channel = ch.number
	if err := ch.t.out.Send(ch.ctx, r); !errors.Is(err, host.ErrQueueClosed) {
		return err
	}
	return nil
}

// Recv implements CallbackStream.
func (ch *channel) Recv() (*pb.CallbackResponse, error) {
	r, err := ch.in.Recv(ch.ctx)
	switch {
	case errors.Is(err, host.ErrQueueClosed):
		return nil, ch.end
	case err == nil && r.End != nil:
		return nil, rpc.ToStatus(rpc.ErrorFromProto(r.End))
	}
	return r, err
}

// leave closes the channel without blocking.
func (ch *channel) leave() {
	t := ch.t
	ch.in.Close()

	t.mu.Lock()
	defer t.mu.Unlock()

	delete(t.channels, ch.number)
	if len(t.channels) == 0 {
		t.channels = nil
		t.cancel()
		return
	}

	t.h.Go("callback-mux-leave", func() {
		_ = t.out.Send(context.Background(), &pb.CallbackRequest{Channel: ch.number, Close: true})
	})
}
