package session

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// exchange is a master's end of trunks, one after the other.
type exchange struct {
	pb.CallbacksClient
	grpc.ClientStream
	opened int
	ctx    context.Context
	heard  []*pb.CallbackRequest
	says   *host.Queue[*pb.CallbackResponse] // nil ends the stream
}

func (e *exchange) OpenMany(
	ctx context.Context, _ ...grpc.CallOption,
) (grpc.BidiStreamingClient[pb.CallbackRequest, pb.CallbackResponse], error) {
	e.opened, e.ctx = e.opened+1, ctx
	return e, nil
}

func (e *exchange) Send(r *pb.CallbackRequest) error { e.heard = append(e.heard, r); return nil }

func (e *exchange) Recv() (*pb.CallbackResponse, error) {
	r, err := e.says.Recv(e.ctx)
	if r == nil && err == nil {
		err = rpc.ToStatus(dfs.Errorf(dfs.NotLeader, "watch", "", "scripted"))
	}
	return r, err
}

// onTrunk runs body with two channels on one stream. settle lets all tasks do what they can.
func onTrunk(t *testing.T, body func(e *exchange, a, b *channel, another func() *channel, settle func())) {
	inVirtualTime(t, Config{}, clienttest.Scripts{nil}, func(h host.Host, _ *View, _ []*clienttest.FakeMaster) {
		ctx, cancel := h.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		e := &exchange{says: host.NewQueue[*pb.CallbackResponse](h, 100)}
		m := &Master{callbacks: e}
		another := func() *channel { return m.channel(ctx, h) }
		body(e, another(), another(), another, func() { _ = h.Sleep(ctx, time.Millisecond) })
	})
}

// TestTrunkLosesNothing: a channel whose client is slow gets all of its responses, in order. One
// that leaves holds up nobody, and the last one ends the stream.
func TestTrunkLosesNothing(t *testing.T) {
	onTrunk(t, func(e *exchange, a, b *channel, _ func() *channel, settle func()) {
		const many = 2 * channelResponses
		for i := range uint64(many) {
			e.says.TrySend(&pb.CallbackResponse{Channel: a.number, Number: i})
			e.says.TrySend(&pb.CallbackResponse{Channel: b.number, Number: many + i})
		}
		settle()
		b.leave()
		for i := range uint64(many) {
			if r, err := a.Recv(); err != nil || r.Number != i {
				t.Errorf("response %d: %v, %v", i, r, err)
			}
		}
		if settle(); e.opened != 1 || e.ctx.Err() != nil || len(e.heard) != 1 || !e.heard[0].Close ||
			e.heard[0].Channel != b.number {
			t.Errorf("%d streams, %v; the master has heard %v", e.opened, e.ctx.Err(), e.heard)
		}
		if a.leave(); e.ctx.Err() == nil {
			t.Error("the stream outlives its last channel")
		}
	})
}

// TestTrunkTellsWhy: the end of a channel and that of the stream keep their kinds, by which clients
// open sessions and find leaders.
func TestTrunkTellsWhy(t *testing.T) {
	onTrunk(t, func(e *exchange, a, b *channel, another func() *channel, settle func()) {
		e.says.TrySend(&pb.CallbackResponse{
			Channel: a.number, End: rpc.ErrorToProto(dfs.Errorf(dfs.SessionExpired, "watch", "", "scripted")),
		})
		e.says.TrySend(nil)
		settle()
		next := another()
		defer next.leave()
		for ch, want := range map[*channel]dfs.Kind{a: dfs.SessionExpired, b: dfs.NotLeader} {
			err := ch.Send(&pb.CallbackRequest{Ping: 1})
			if err == nil {
				_, err = ch.Recv()
			}
			if ch.leave(); !dfs.IsKind(rpc.FromStatus(err), want) {
				t.Errorf("channel %d ends with %v, want %v", ch.number, err, want)
			}
		}
		if settle(); e.opened != 2 || e.ctx.Err() != nil {
			t.Errorf("%d streams, the last one %v", e.opened, e.ctx.Err())
		}
	})
}
