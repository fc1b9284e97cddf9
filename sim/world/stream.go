package world

import (
	"context"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// clientStream implements grpc.ClientStream. As in gRPC, one goroutine may send while another
// receives.
type clientStream struct {
	k    *call
	desc *grpc.StreamDesc
}

// Header implements grpc.ClientStream. It blocks until the header arrives or the call ends.
func (s *clientStream) Header() (metadata.MD, error) {
	k := s.k
	for !k.gotHeader && !k.finished {
		if k.headerReady == nil {
			k.headerReady = k.x.client.NewEvent()
		}
		// This wait needs no context, because the end of the call also signals the event.
		_ = k.headerReady.Wait(context.Background())
	}
	return k.clientHeader, nil
}

// Trailer implements grpc.ClientStream.
func (s *clientStream) Trailer() metadata.MD { return s.k.clientTrailer }

// Context implements grpc.ClientStream.
func (s *clientStream) Context() context.Context { return s.k.ctx }

// CloseSend implements grpc.ClientStream. It never blocks or fails.
func (s *clientStream) CloseSend() error {
	k := s.k
	k.x.c2s.send(frameBytes, func() {
		k.fromClient.closed = true
		set(&k.fromClient.ready)
	})
	return nil
}

// SendMsg implements grpc.ClientStream. It returns io.EOF if the stream has ended; RecvMsg returns
// the status.
func (s *clientStream) SendMsg(m any) error {
	k := s.k
	f, err := k.codec.encode(m)
	if err != nil {
		s.end(err)
		return err
	}
	k.charge(false, true, m, f.size)
	err = k.push(k.ctx, k.x.client, &k.fromClient, &k.x.c2s, f, func() bool { return k.finished })
	k.message(CallSent, false, m, err)
	return err
}

// RecvMsg implements grpc.ClientStream. Any error, including io.EOF, ends the call and releases its
// context. If the server sends a single response, RecvMsg also waits for the status.
func (s *clientStream) RecvMsg(m any) error {
	k := s.k
	err := k.receive(k.ctx, false, &k.fromServer, &k.x.c2s, m)
	k.message(CallReceived, false, m, err)
	if err == nil && s.desc.ServerStreams {
		return nil
	}

	if err == nil { // the single response is followed by the status
		err = s.status()
	} else if errors.Is(err, io.EOF) && !s.desc.ServerStreams {
		err = status.Error(codes.Internal,
			"cardinality violation: received no response message from non-server-streaming RPC")
	}

	k.fillCallOptions()
	k.release()
	return err
}

// status waits for the status of a call with a single response.
func (s *clientStream) status() error {
	k := s.k
	for !k.fromServer.closed {
		if k.fromServer.ready == nil {
			k.fromServer.ready = k.x.client.NewEvent()
		}
		// This wait needs no context, because the end of the call also signals the event.
		_ = k.fromServer.ready.Wait(context.Background())
	}
	return k.fromServer.err
}

// end fails the call at the client and sends a cancellation to the server.
func (s *clientStream) end(err error) {
	k := s.k
	if k.finished {
		return
	}
	k.finish(err, nil)
	k.x.c2s.send(frameBytes, k.cancelServer)
	k.release()
}

// serverStream implements grpc.ServerStream.
type serverStream struct{ k *call }

// SetHeader implements grpc.ServerStream.
func (s *serverStream) SetHeader(md metadata.MD) error { return transport{s.k}.SetHeader(md) }

// SendHeader implements grpc.ServerStream.
func (s *serverStream) SendHeader(md metadata.MD) error { return transport{s.k}.SendHeader(md) }

// SetTrailer implements grpc.ServerStream.
func (s *serverStream) SetTrailer(md metadata.MD) { _ = transport{s.k}.SetTrailer(md) }

// Context implements grpc.ServerStream.
func (s *serverStream) Context() context.Context { return s.k.server }

// SendMsg implements grpc.ServerStream. It blocks on flow control, and fails once the call's
// context has ended.
func (s *serverStream) SendMsg(m any) error {
	k := s.k
	if !k.headerSent {
		_ = transport{k}.SendHeader(nil)
	}

	f, err := k.codec.encodeResponse(m)
	if err != nil {
		return err
	}

	k.charge(true, true, m, f.size)
	err = k.push(k.server, k.x.server.node, &k.fromServer, &k.x.s2c, f, func() bool { return k.server.Err() != nil })
	if errors.Is(err, io.EOF) {
		return status.FromContextError(k.server.Err()).Err()
	}

	k.message(CallSent, true, m, err)
	return err
}

// RecvMsg implements grpc.ServerStream. It returns io.EOF after the client's CloseSend.
func (s *serverStream) RecvMsg(m any) error {
	k := s.k
	if err := k.receive(k.server, true, &k.fromClient, &k.x.s2c, m); err != nil {
		return err
	}
	k.message(CallReceived, true, m, nil)
	return asStatus(k.chargeMessage())
}

// transport makes grpc.SetHeader, SendHeader and SetTrailer work in handlers.
type transport struct{ k *call }

// Method implements grpc.ServerTransportStream.
func (t transport) Method() string { return t.k.method }

// SetHeader implements grpc.ServerTransportStream. It fails once the header has been sent.
func (t transport) SetHeader(md metadata.MD) error {
	if t.k.headerSent {
		return status.Error(codes.Internal, "transport: SendHeader called multiple times")
	}
	t.k.header = metadata.Join(t.k.header, md)
	return nil
}

// SendHeader implements grpc.ServerTransportStream. It sends a copy of the header.
func (t transport) SendHeader(md metadata.MD) error {
	if err := t.SetHeader(md); err != nil {
		return err
	}
	k := t.k
	k.headerSent = true
	header := k.header.Copy()
	k.x.s2c.send(headerBytes, func() { k.arriveHeader(header) })
	return nil
}

// SetTrailer implements grpc.ServerTransportStream.
func (t transport) SetTrailer(md metadata.MD) error {
	t.k.trailer = metadata.Join(t.k.trailer, md)
	return nil
}
