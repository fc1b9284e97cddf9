package master

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/promise"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxChannels bounds the watches on one stream.
const maxChannels = 1 << 16

// WatchMany implements proto.CallbacksServer.
func (s *watchesServer) OpenMany(stream watchStream) error {
	return s.serve(stream, (*leadership).watchMany)
}

// channels are the watches of several clients on one stream. Three tasks serve all of them: one receives, one proves leadership, one sends. So a
// watch that is quiet costs its records, and no stack.
//
// INV-1: a channel is in news once at most, and in open until its last response is sent: news has room for it.
// INV-2: each watch that was opened is ended once: by who takes its channel out of open, or by begin when the stream has ended before.
type channels struct {
	l     *leadership
	pings *host.Queue[ping]
	news  *host.Queue[*channel] // those that have a response to send

	mu   sync.Mutex          // taken before the lock of the promises
	open map[uint64]*channel // nil once the stream has ended
}

// channel is one client's. The mu of its channels guards it until it is in news for the first time.
type channel struct {
	number  uint64
	watch   *promise.Watch // nil: it is being opened, or was refused
	refusal error
	giveUp  context.CancelFunc // the opening
}

type ping struct {
	watch  *promise.Watch
	number uint64
}

// watchMany is watch for each channel of a stream. What ends one watch is told in its channel; the end of the leadership ends the stream.
func (l *leadership) watchMany(stream watchStream) error {
	h := l.m.h
	ctx, cancel := h.WithCancel(stream.Context())
	defer cancel()
	c := &channels{l: l, pings: host.NewQueue[ping](h, maxChannels), news: host.NewQueue[*channel](h, maxChannels), open: map[uint64]*channel{}}
	defer c.close()
	ends := host.NewQueue[error](h, 1) // the first reason
	h.Go("watch-requests", func() { ends.TrySend(c.receive(ctx, stream)); cancel() })
	h.Go("watch-pings", func() { ends.TrySend(c.renew(ctx)); cancel() })
	ends.TrySend(c.send(ctx, stream))
	err, _ := ends.TryRecv()
	return err
}

// receive waits neither for the journal nor for a proof: changes wait for the acknowledgements that come behind.
func (c *channels) receive(ctx context.Context, stream watchStream) error {
	for {
		r, err := stream.Recv()
		if err == nil {
			err = c.take(ctx, r)
		}
		if err != nil {
			return err
		}
	}
}

// take does what one request says. An error ends the stream.
func (c *channels) take(ctx context.Context, r *proto.CallbackRequest) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	ch := c.open[r.Channel]
	switch {
	case c.open == nil, ch == nil && r.Session == 0: // it has ended, and its client is about to hear so
	case ch == nil && len(c.open) >= maxChannels:
		return dfs.Errorf(dfs.ResourceExhausted, "watch", "", "%d watches are on one stream: have fewer clients share it", maxChannels)
	case ch == nil:
		ctx, giveUp := c.l.m.h.WithCancel(ctx)
		ch = &channel{number: r.Channel, giveUp: giveUp}
		c.open[r.Channel] = ch
		c.l.m.h.Go("begin-watch", func() { c.begin(ctx, ch, dfs.SessionID(r.Session)) })
	case ch.watch == nil:
		if r.Close {
			ch.giveUp()
		}
	case r.Close:
		ch.watch.Close()
	default:
		ch.watch.Acknowledge(r.Acknowledged)
		if r.Ping != 0 {
			c.pings.TrySend(ping{ch.watch, r.Ping}) // a client has one under way; of more it hears nothing, and has no lease
		}
	}
	return nil
}

// begin opens a channel's watch, which takes an entry of the journal.
func (c *channels) begin(ctx context.Context, ch *channel, session dfs.SessionID) {
	defer ch.giveUp()
	w, err := c.l.openWatch(ctx, session)
	c.mu.Lock()
	defer c.mu.Unlock()
	ch.watch, ch.refusal = w, err
	switch {
	case err != nil:
		c.news.TrySend(ch)
	case c.open == nil:
		c.l.endWatch(w)
	default:
		if ctx.Err() != nil {
			w.Close()
		}
		w.OnNews(func() { c.news.TrySend(ch) })
	}
}

// renew answers pings. One proof serves all that were received before it was asked for, and no later one (see hear).
func (c *channels) renew(ctx context.Context) error {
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
		if err := c.l.reads.Wait(ctx); err != nil {
			return err
		}
		for _, p := range pings {
			c.l.heard(p.watch.Session)
			p.watch.Renew(p.number)
		}
	}
}

// send sends each channel's responses in their order.
func (c *channels) send(ctx context.Context, stream watchStream) error {
	for {
		ch, err := c.news.Recv(ctx)
		if err != nil {
			return err
		}
		var out *proto.CallbackResponse
		if err = ch.refusal; err == nil {
			out, err = ch.watch.Next(ctx) // at once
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

func (c *channels) endLocked(ch *channel) {
	if delete(c.open, ch.number); ch.watch != nil {
		c.l.endWatch(ch.watch)
	}
}

// close ends all watches, in an order that a simulation can repeat.
func (c *channels) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, number := range slices.Sorted(maps.Keys(c.open)) {
		c.endLocked(c.open[number])
	}
	c.open = nil
}
