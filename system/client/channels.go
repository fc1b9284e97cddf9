package client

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

// conversation is what a watch needs of a stream. One task may send while another receives.
type conversation interface {
	Send(*pb.CallbackRequest) error
	Recv() (*pb.CallbackResponse, error)
}

// Messages that may wait; beyond them who brings more does.
const (
	trunkRequests    = 1024
	channelResponses = 16
)

// trunk is one stream to a master with the watches of all clients that share it (Config.Carrier), each in a channel. It ends with its last channel, or
// all of them with it.
//
// INV-1: a channel gets its responses in their order and without a gap, until it ends: a pong gives a lease only with all that was broken before it.
type trunk struct {
	h      host.Host
	cancel context.CancelFunc
	out    *host.Queue[*pb.CallbackRequest]

	mu       sync.Mutex
	channels map[uint64]*channel // nil: it has ended
	last     uint64
}

// channel is one watch's conversation on a trunk.
type channel struct {
	t      *trunk
	ctx    context.Context
	number uint64
	in     *host.Queue[*pb.CallbackResponse]
	end    error // of the trunk; set before in is closed
}

// channel begins a conversation that lasts as long as ctx, on a new trunk if there is none. leave must follow. It waits for nobody.
func (m *master) channel(ctx context.Context, h host.Host) *channel {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.trunk != nil {
		if ch := m.trunk.add(ctx); ch != nil {
			return ch
		}
	}
	life, cancel := h.WithCancel(context.Background())
	t := &trunk{h: h, cancel: cancel, out: host.NewQueue[*pb.CallbackRequest](h, trunkRequests), channels: map[uint64]*channel{}}
	m.trunk = t
	ch := t.add(ctx)
	h.Go("watch-trunk", func() { t.close(t.run(life, m.watches)) })
	return ch
}

// add is nil of a trunk that has ended.
func (t *trunk) add(ctx context.Context) *channel {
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

// run carries messages until the stream ends, and tells why it did.
func (t *trunk) run(ctx context.Context, master pb.CallbacksClient) error {
	stream, err := master.OpenMany(ctx)
	if err != nil {
		return err
	}
	t.h.Go("watch-trunk-send", func() {
		for {
			r, err := t.out.Recv(ctx)
			if err != nil {
				return
			}
			if err := stream.Send(r); err != nil && !errors.Is(err, io.EOF) { // of which the receiver hears the reason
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
			_ = ch.in.Send(context.Background(), r) // until it is taken, or the channel has left (INV-1)
		}
	}
}

// close ends all channels for one reason.
func (t *trunk) close(why error) {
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

// Send implements conversation. That the trunk has ended is for Recv to tell, which knows why.
func (ch *channel) Send(r *pb.CallbackRequest) error {
	r.Channel = ch.number
	if err := ch.t.out.Send(ch.ctx, r); !errors.Is(err, host.ErrQueueClosed) {
		return err
	}
	return nil
}

// Recv implements conversation.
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

// leave ends the conversation, and waits for nobody: its client has promises to forget.
func (ch *channel) leave() {
	t := ch.t
	ch.in.Close()
	t.mu.Lock()
	defer t.mu.Unlock()
	if delete(t.channels, ch.number); len(t.channels) == 0 {
		t.channels = nil
		t.cancel()
		return
	}
	t.h.Go("leave-watch", func() { _ = t.out.Send(context.Background(), &pb.CallbackRequest{Channel: ch.number, Close: true}) }) // it ends with the trunk
}
