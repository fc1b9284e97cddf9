package inprocess

import (
	"context"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
)

// windowMessages is the number of messages that a stream buffers in each direction.
const windowMessages = 4

// codecOf returns the codec that the options of a call select.
func codecOf(options []grpc.CallOption) encoding.CodecV2 {
	name := proto.Name
	for _, o := range options {
		if subtype, ok := o.(grpc.ContentSubtypeCallOption); ok {
			name = subtype.ContentSubtype
		}
	}
	return encoding.GetCodecV2(name)
}

func decode(codec encoding.CodecV2, message mem.BufferSlice, into any) error {
	defer message.Free()
	return codec.Unmarshal(message, into)
}

// Invoke implements grpc.ClientConnInterface.
func (c *conn) Invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	handler := c.server.unary[method]
	if handler == nil {
		return errUnknown(method)
	}
	if ctx.Err() != nil || c.ctx.Err() != nil {
		return c.interruption(ctx)
	}

	codec := codecOf(options)
	message, err := codec.Marshal(request)
	if err != nil {
		return statusOf(err)
	}

	handlerCtx, cancel := c.handlerContext(ctx)
	defer cancel()

	var response any
	var failure error
	done := make(chan struct{})
	err = c.server.start(func() {
		defer close(done)
		response, failure = handler(handlerCtx, func(into any) error { return decode(codec, message, into) })
	})
	if err != nil {
		return err
	}

	select {
	case <-done:
	case <-ctx.Done():
		return c.interruption(ctx)
	case <-handlerCtx.Done():
		return c.interruption(ctx)
	}

	if failure != nil {
		return statusOf(failure)
	}
	encoded, err := codec.Marshal(response)
	if err != nil {
		return statusOf(err)
	}
	return statusOf(decode(codec, encoded, reply))
}

// stream is what the two ends of a streaming call share. Messages that nobody receives are left to
// the garbage collector.
type stream struct {
	conn                *conn
	codec               encoding.CodecV2
	caller, handler     context.Context // the latter also ends with the former
	requests, responses chan mem.BufferSlice
	closeSend           sync.Once

	header     metadata.MD // valid once headerSent is closed
	headerSent chan struct{}
	sendHeader sync.Once

	err  error // the handler's result, which is valid once done is closed
	done chan struct{}
}

// NewStream implements grpc.ClientConnInterface.
func (c *conn) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, method string, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	handler := c.server.streams[method]
	if handler == nil {
		return nil, errUnknown(method)
	}
	if ctx.Err() != nil || c.ctx.Err() != nil {
		return nil, c.interruption(ctx)
	}

	handlerCtx, cancel := c.handlerContext(ctx)
	stop := context.AfterFunc(ctx, cancel)
	s := &stream{
		conn: c, codec: codecOf(options), caller: ctx, handler: handlerCtx,
		requests: make(chan mem.BufferSlice, windowMessages), responses: make(chan mem.BufferSlice, windowMessages),
		headerSent: make(chan struct{}), done: make(chan struct{}),
	}

	err := c.server.start(func() {
		s.err = statusOf(handler(serverStream{s}))
		if handlerCtx.Err() != nil {
			s.err = c.interruption(ctx)
		}

		close(s.done)
		stop()
		cancel()
	})
	if err != nil {
		stop()
		cancel()
		return nil, err
	}
	return clientStream{s}, nil
}

// send queues a message, and reports false if the call has ended.
func (s *stream) send(to chan<- mem.BufferSlice, m any) (sent bool, err error) {
	if s.handler.Err() != nil {
		return false, nil
	}

	message, err := s.codec.Marshal(m)
	if err != nil {
		return false, statusOf(err)
	}

	select {
	case to <- message:
		return true, nil
	case <-s.handler.Done():
		message.Free()
		return false, nil
	}
}

// result returns why a call has ended, which is io.EOF after a success.
func (s *stream) result() error {
	select {
	case <-s.done:
		if s.err == nil {
			return io.EOF
		}
		return s.err
	default:
		return s.conn.interruption(s.caller)
	}
}

type clientStream struct{ *stream }

func (s clientStream) Context() context.Context { return s.caller }
func (clientStream) Trailer() metadata.MD       { return nil }

// SendMsg returns io.EOF if the call has ended. RecvMsg then tells why.
func (s clientStream) SendMsg(m any) error {
	sent, err := s.send(s.requests, m)
	if !sent && err == nil {
		return io.EOF
	}
	return err
}

func (s clientStream) CloseSend() error {
	s.closeSend.Do(func() { close(s.requests) })
	return nil
}

func (s clientStream) RecvMsg(m any) error {
	if s.caller.Err() != nil {
		return s.conn.interruption(s.caller)
	}

	select {
	case message := <-s.responses:
		return statusOf(decode(s.codec, message, m))
	case <-s.handler.Done():
	}

	select {
	case message := <-s.responses: // It was sent before the end.
		return statusOf(decode(s.codec, message, m))
	default:
		return s.result()
	}
}

// Header returns nil if the call has ended without one.
func (s clientStream) Header() (metadata.MD, error) {
	select {
	case <-s.headerSent:
	case <-s.handler.Done():
		s.endHeader(nil)
	}
	return s.header, nil
}

func (s *stream) endHeader(md metadata.MD) {
	s.sendHeader.Do(func() {
		s.header = md
		close(s.headerSent)
	})
}

// serverStream has no trailers, and a header only through SendHeader.
type serverStream struct{ *stream }

func (s serverStream) Context() context.Context  { return s.handler }
func (serverStream) SetHeader(metadata.MD) error { return errUnknown("SetHeader") }
func (serverStream) SetTrailer(metadata.MD)      {}

func (s serverStream) SendHeader(md metadata.MD) error {
	s.endHeader(md)
	return nil
}

func (s serverStream) SendMsg(m any) error {
	s.endHeader(nil)
	sent, err := s.send(s.responses, m)
	if !sent && err == nil {
		return statusOf(s.handler.Err())
	}
	return err
}

func (s serverStream) RecvMsg(m any) error {
	if err := s.handler.Err(); err != nil {
		return statusOf(err)
	}

	select {
	case message, open := <-s.requests:
		if !open {
			return io.EOF
		}
		return statusOf(decode(s.codec, message, m))
	case <-s.handler.Done():
		return statusOf(s.handler.Err())
	}
}
