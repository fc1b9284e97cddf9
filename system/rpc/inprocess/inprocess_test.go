package inprocess_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/rpc/inprocess"
	"github.com/forebay/forebay/system/testenv"
)

type secretKey struct{}

type service struct {
	pb.UnimplementedDataServer
	ended chan error // gets the outcome of each Write
}

// OpenLocal echoes the caller's metadata, or hangs if the request has an offset.
func (service) OpenLocal(ctx context.Context, q *pb.OpenLocalRequest) (*pb.OpenLocalResponse, error) {
	if _, ok := ctx.Deadline(); !ok || ctx.Value(secretKey{}) != nil {
		return nil, status.Error(codes.Internal, "the context is wrong")
	}

	time.Sleep(time.Duration(q.Offset))
	return &pb.OpenLocalResponse{Path: metadata.ValueFromIncomingContext(ctx, "key")[0]}, nil
}

// Read sends as many messages as the request's length, and then fails.
func (service) Read(q *pb.ReadRequest, stream grpc.ServerStreamingServer[pb.ReadResponse]) error {
	for i := range q.Length {
		if err := stream.Send(&pb.ReadResponse{Offset: i, Data: make([]byte, 8<<10)}); err != nil {
			return err
		}
	}
	return status.Error(codes.NotFound, "no more")
}

// Write sends a header after the first message, and counts the messages.
func (s service) Write(stream grpc.ClientStreamingServer[pb.WriteRequest, pb.WriteResponse]) (err error) {
	defer func() { s.ended <- err }()
	for count := int64(0); ; count++ {
		if _, err := stream.Recv(); errors.Is(err, io.EOF) {
			return stream.SendAndClose(&pb.WriteResponse{Length: count})
		} else if err != nil {
			return err
		}

		if count == 0 {
			_ = stream.SendHeader(metadata.Pairs("key", "header"))
		}
	}
}

type fixture struct {
	*testing.T
	pb.DataClient
	ctx    context.Context
	server host.Server
	conn   host.Conn
	ended  chan error
}

func (f fixture) want(what string, err error, code codes.Code) {
	f.Helper()
	if status.Code(err) != code {
		f.Fatalf("%s: %v, want %v", what, err, code)
	}
}

func (f fixture) beginWrite(ctx context.Context) pb.Data_WriteClient {
	stream, err := f.Write(ctx)
	f.want("write", err, codes.OK)
	f.want("send", stream.Send(&pb.WriteRequest{}), codes.OK)
	if header, err := stream.Header(); err != nil || len(header.Get("key")) != 1 {
		f.Fatalf("the header is %v, error %v", header, err)
	}
	return stream
}

// bothWays runs a test through a socket too, which shows that it expects what gRPC does.
func bothWays(t *testing.T, test func(fixture)) {
	for _, way := range []string{"socket", "in process"} {
		testenv.RunVirtual(t, way, func(t *testing.T) {
			h := host.NewReal()
			listening, err := h.Listen("127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}

			f := fixture{T: t, server: inprocess.Serve(h, listening, nil), ended: make(chan error, 10)}
			pb.RegisterDataServer(f.server, service{ended: f.ended})
			f.server.Serve()
			if way == "socket" {
				f.conn, _ = h.Dial(f.server.Addr())
			} else {
				f.conn, _ = inprocess.Dial(f.server.Addr())
			}

			ctx, cancel := context.WithTimeout(context.WithValue(t.Context(), secretKey{}, 1), time.Minute)
			f.ctx, f.DataClient = metadata.AppendToOutgoingContext(ctx, "key", "value"), pb.NewDataClient(f.conn)
			test(f)

			cancel()
			_ = f.conn.Close()
			f.server.Stop(ctx)
			time.Sleep(time.Hour) // Handlers that hang end.
			if _, ok := inprocess.Dial(f.server.Addr()); ok {
				t.Error("a stopped server is still found")
			}
		})
	}
}

func TestUnary(t *testing.T) {
	bothWays(t, func(f fixture) {
		if got, err := f.OpenLocal(f.ctx, &pb.OpenLocalRequest{}); err != nil || got.Path != "value" {
			f.Errorf("got %v, %v", got, err)
		}

		_, err := f.Probe(f.ctx, &pb.ProbeRequest{})
		f.want("a method that fails", err, codes.Unimplemented)
		_, err = f.OpenLocal(f.ctx, &pb.OpenLocalRequest{Offset: int64(time.Hour)})
		f.want("a handler that hangs", err, codes.DeadlineExceeded)
	})
}

func TestResponsesPrecedeTheError(t *testing.T) {
	bothWays(t, func(f fixture) {
		stream, err := f.Read(f.ctx, &pb.ReadRequest{Length: 10}, rpc.PageCodec())
		f.want("read", err, codes.OK)
		for i := range int64(10) {
			synctest.Wait() // The handler ends before the last ones are received.
			if got, err := stream.Recv(); err != nil || got.Offset != i || len(got.Data) != 8<<10 {
				f.Fatalf("message %d is at %d, error %v", i, got.GetOffset(), err)
			}
		}

		_, err = stream.Recv()
		f.want("the end", err, codes.NotFound)
	})
}

func TestClientStream(t *testing.T) {
	bothWays(t, func(f fixture) {
		stream := f.beginWrite(f.ctx)
		for range 20 {
			f.want("send", stream.Send(&pb.WriteRequest{}), codes.OK)
		}
		if got, err := stream.CloseAndRecv(); err != nil || got.Length != 21 {
			f.Errorf("got %v, %v", got, err)
		}
	})
}

// TestInterruptions checks that no handler takes an interrupted stream for a complete one.
func TestInterruptions(t *testing.T) {
	for name, c := range map[string]struct {
		interrupt func(fixture, context.CancelFunc)
		want      codes.Code
	}{
		"cancel": {func(_ fixture, cancel context.CancelFunc) { cancel() }, codes.Canceled},
		"close":  {func(f fixture, _ context.CancelFunc) { _ = f.conn.Close() }, codes.Canceled},
		"stop": {func(f fixture, _ context.CancelFunc) {
			ended, cancel := context.WithCancel(f.ctx)
			cancel()
			f.server.Stop(ended)
		}, codes.Unavailable},
	} {
		t.Run(name, func(t *testing.T) {
			bothWays(t, func(f fixture) {
				ctx, cancel := context.WithCancel(f.ctx)
				defer cancel()

				stream := f.beginWrite(ctx)
				c.interrupt(f, cancel)
				f.want("the handler", <-f.ended, codes.Canceled)
				_, err := stream.CloseAndRecv()
				f.want("the caller", err, c.want)
			})
		})
	}
}
