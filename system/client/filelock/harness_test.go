package filelock

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/hostclient"
	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// inVirtualTime runs body with a client whose masters follow the scripts.
func inVirtualTime(
	t *testing.T, cfg client.Config, scripts clienttest.Scripts,
	body func(host.Host, *Client, []*clienttest.FakeMaster),
) {
	t.Helper()
	clienttest.Run(t, scripts, func(h host.Host, addresses []string, masters []*clienttest.FakeMaster) {
		cfg.Masters = addresses
		c, err := hostclient.On(h, cfg)
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		body(h, For(c), masters)
	})
}

// fakeCallbacks serves a callback stream on which the test sends messages. It answers pings.
type fakeCallbacks struct {
	pb.CallbacksClient
	grpc.ClientStream
	h   host.Host
	ctx context.Context
	out *host.Queue[*pb.CallbackResponse]
}

func (f *fakeCallbacks) Open(ctx context.Context, _ ...grpc.CallOption) (pb.Callbacks_OpenClient, error) {
	f.ctx, f.out = ctx, host.NewQueue[*pb.CallbackResponse](f.h, 100)
	f.out.TrySend(&pb.CallbackResponse{StreamId: 1, LeaseNs: int64(time.Second)})
	return f, nil
}

func (f *fakeCallbacks) Recv() (*pb.CallbackResponse, error) { return f.out.Recv(f.ctx) }

func (f *fakeCallbacks) Send(r *pb.CallbackRequest) error {
	if r.Ping != 0 {
		f.out.TrySend(&pb.CallbackResponse{Pong: r.Ping})
	}
	return nil
}
