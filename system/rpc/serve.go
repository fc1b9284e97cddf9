package rpc

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// OperationStream is the server's end of Metadata.Stream.
type OperationStream = grpc.BidiStreamingServer[pb.OperationBatch, pb.ResultBatch]

// ServeStream serves the batches of one stream until the client closes it or it breaks, and returns
// a status error or nil.
//
// It calls handle in a new goroutine for each batch, at most maxInFlight at a time, and fills in
// the batch ID of the response. handle's context ends with the batch's timeout or the stream.
// ServeStream returns only after all handlers have returned.
func ServeStream(h host.Host, stream OperationStream, maxInFlight int,
	handle func(context.Context, *pb.OperationBatch) *pb.ResultBatch) error {
	ctx := stream.Context()
	s := &streamServer{h: h, stream: stream, handle: handle, sending: host.NewMutex(h)}
	group := host.NewGroup(h, max(maxInFlight, 1))
	err := s.receive(ctx, group)
	// Handlers must not outlive the stream. If it broke, their contexts have already ended.
	if failed := group.Wait(context.WithoutCancel(ctx)); err == nil {
		err = failed
	}
	return ToStatus(err)
}

// streamServer serves one stream.
type streamServer struct {
	h       host.Host
	stream  OperationStream
	handle  func(context.Context, *pb.OperationBatch) *pb.ResultBatch
	sending *host.Mutex // gRPC allows one Send at a time, and Send may block
}

// receive starts a handler for each batch. It returns nil when the client closes its side.
func (s *streamServer) receive(ctx context.Context, group *host.Group) error {
	for {
		batch, err := s.stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := group.Go(ctx, "metadata-batch", func() error { return s.respond(ctx, batch) }); err != nil {
			return err
		}
	}
}

// respond executes one batch and sends its response. Responses may be sent out of order.
func (s *streamServer) respond(ctx context.Context, batch *pb.OperationBatch) error {
	response := s.run(ctx, batch)
	response.BatchId = batch.BatchId
	if err := s.sending.Lock(ctx); err != nil {
		return err
	}
	defer s.sending.Unlock()
	return s.stream.Send(response)
}

// run calls the handler under the batch's timeout. It rejects a batch without one.
func (s *streamServer) run(ctx context.Context, batch *pb.OperationBatch) *pb.ResultBatch {
	if batch.TimeoutNs <= 0 {
		return &pb.ResultBatch{Error: ErrorToProto(dfs.Errorf(dfs.InvalidArgument, "execute batch", "",
			"the batch has no timeout; set it to the time left until the caller's deadline"))}
	}
	inner, cancel := s.h.WithTimeout(ctx, time.Duration(batch.TimeoutNs))
	defer cancel()
	return s.handle(inner, batch)
}
