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

// fakeMuxServer is the master's end of a mux.
type fakeMuxServer struct {
	pb.CallbacksClient
	grpc.ClientStream
	opened    int
	ctx       context.Context
	received  []*pb.CallbackRequest
	responses *host.Queue[*pb.CallbackResponse] // a nil response ends the stream
}

func (e *fakeMuxServer) OpenMany(
	ctx context.Context, _ ...grpc.CallOption,
) (grpc.BidiStreamingClient[pb.CallbackRequest, pb.CallbackResponse], error) {
	e.opened, e.ctx = e.opened+1, ctx
	return e, nil
}

func (e *fakeMuxServer) Send(r *pb.CallbackRequest) error {
	e.received = append(e.received, r)
	return nil
}

func (e *fakeMuxServer) Recv() (*pb.CallbackResponse, error) {
	r, err := e.responses.Recv(e.ctx)
	if r == nil && err == nil {
		err = rpc.ToStatus(dfs.Errorf(dfs.NotLeader, "stream", "", "scripted"))
	}
	return r, err
}

// withMux runs body with two channels on one stream. settle lets other goroutines run.
func withMux(t *testing.T, body func(e *fakeMuxServer, a, b *channel, another func() *channel, settle func())) {
	inVirtualTime(t, Config{}, clienttest.Scripts{nil}, func(h host.Host, _ *View, _ []*clienttest.FakeMaster) {
		ctx, cancel := h.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		e := &fakeMuxServer{responses: host.NewQueue[*pb.CallbackResponse](h, 100)}
		m := &Master{callbacks: e}
		another := func() *channel { return m.channel(ctx, h) }
		body(e, another(), another(), another, func() { _ = h.Sleep(ctx, time.Millisecond) })
	})
}

// TestMuxLosesNothing checks that a slow client on a multiplexed callback stream gets all its
// responses in order, that a client that has left blocks no other, and that the stream closes when
// the last client leaves.
func TestMuxLosesNothing(t *testing.T) {
	withMux(t, func(e *fakeMuxServer, a, b *channel, _ func() *channel, settle func()) {
		const many = 2 * channelResponses
		for i := range uint64(many) {
			e.responses.TrySend(&pb.CallbackResponse{Channel: a.number, Number: i})
			e.responses.TrySend(&pb.CallbackResponse{Channel: b.number, Number: many + i})
		}

		settle()
		b.leave()

		for i := range uint64(many) {
			if r, err := a.Recv(); err != nil || r.Number != i {
				t.Errorf("response %d: %v, %v", i, r, err)
			}
		}

		settle()
		if e.opened != 1 || e.ctx.Err() != nil || len(e.received) != 1 || !e.received[0].Close ||
			e.received[0].Channel != b.number {
			t.Errorf("%d streams, %v; the master received %v", e.opened, e.ctx.Err(), e.received)
		}

		a.leave()
		if e.ctx.Err() == nil {
			t.Error("the stream outlives its last channel")
		}
	})
}

// TestMuxErrors checks that errors of a channel and of the whole stream keep their kinds.
func TestMuxErrors(t *testing.T) {
	withMux(t, func(e *fakeMuxServer, a, b *channel, another func() *channel, settle func()) {
		e.responses.TrySend(&pb.CallbackResponse{
			Channel: a.number, End: rpc.ErrorToProto(dfs.Errorf(dfs.SessionExpired, "stream", "", "scripted")),
		})
		e.responses.TrySend(nil)
		settle()
		next := another()
		defer next.leave()

		for ch, want := range map[*channel]dfs.Kind{a: dfs.SessionExpired, b: dfs.NotLeader} {
			err := ch.Send(&pb.CallbackRequest{Ping: 1})
			if err == nil {
				_, err = ch.Recv()
			}
			ch.leave()
			if !dfs.IsKind(rpc.FromStatus(err), want) {
				t.Errorf("channel %d ends with %v, want %v", ch.number, err, want)
			}
		}

		settle()
		if e.opened != 2 || e.ctx.Err() != nil {
			t.Errorf("%d streams opened, context error of the last = %v; want 2 and nil", e.opened, e.ctx.Err())
		}
	})
}
