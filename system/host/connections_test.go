package host_test

import (
	"context"
	"fmt"
	"runtime"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

// addressEcho sends a name of the caller's connection, and keeps the stream open.
type addressEcho struct{ pb.UnimplementedDataServer }

func (addressEcho) Read(_ *pb.ReadRequest, stream grpc.ServerStreamingServer[pb.ReadResponse]) error {
	caller, _ := peer.FromContext(stream.Context())
	err := stream.Send(&pb.ReadResponse{Data: fmt.Appendf(nil, "%p", caller.Addr)})
	<-stream.Context().Done()
	return err
}

func TestBulkStreamsSpreadOverConnections(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(3))
	testenv.Virtual(t, func(t *testing.T) {
		h := host.NewReal()
		server, err := h.Listen("127.0.0.1:0")
		check(t, err, nil)
		pb.RegisterDataServer(server, addressEcho{})
		server.Serve()
		defer server.Stop(t.Context())

		conn, err := h.Dial(server.Addr())
		check(t, err, nil)
		defer conn.Close()

		connections := func(streams int, options ...grpc.CallOption) int {
			ctx, cancel := context.WithCancel(t.Context())
			defer time.Sleep(time.Second)
			defer cancel()

			addresses := map[string]bool{}
			for range streams {
				stream, err := pb.NewDataClient(conn).Read(ctx, &pb.ReadRequest{}, options...)
				check(t, err, nil)
				response, err := stream.Recv()
				check(t, err, nil)
				addresses[string(response.Data)] = true
			}
			return len(addresses)
		}

		for _, c := range [][2]int{{4, 1}, {5, 2}, {100, 3}, {4, 1}} {
			if got := connections(c[0], host.BulkData{}); got != c[1] {
				t.Errorf("%d bulk streams use %d connections, want %d", c[0], got, c[1])
			}
		}
		if got := connections(100); got != 1 {
			t.Errorf("other streams use %d connections", got)
		}
	})
}
