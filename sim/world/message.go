package world

import (
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "github.com/forebay/forebay/system/proto"
)

// codec serializes messages with the call's gRPC codec, so that the two endpoints share no memory.
// Large responses are the exception; see encodeResponse.
type codec struct {
	encoding.CodecV2
	copies bool // copies disables passing large responses by reference; see World.CopyMessages.
}

// codecFor returns the codec that opts select. Like gRPC, it returns Internal for an unregistered
// one.
func (w *World) codecFor(opts []grpc.CallOption) (codec, error) {
	name := protocodec.Name
	for _, o := range opts {
		if subtype, ok := o.(grpc.ContentSubtypeCallOption); ok {
			name = subtype.ContentSubtype
		}
	}

	c := encoding.GetCodecV2(name)
	if c == nil {
		return codec{}, status.Errorf(codes.Internal, "no codec %q is registered", name)
	}
	return codec{c, w.CopyMessages}, nil
}

// frame is a message in flight. The code that dequeues or drops it must free its buffers.
type frame struct {
	data  mem.BufferSlice
	whole proto.Message // a response passed by reference, instead of data
	size  int
}

// encode serializes a message.
func (c codec) encode(m any) (frame, error) {
	data, err := c.Marshal(m)
	if err != nil {
		return frame{}, status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
	}
	return frame{data: data, size: data.Len() + frameBytes}, nil
}

// zeroCopyBytes is the minimum size of a response that is passed by reference.
const zeroCopyBytes = 32 << 10

// encodeResponse is like encode, but passes large responses by reference while still charging for
// their size. Otherwise 30,000 clients that each list 3,000 workers would copy 11 GB. Neither
// servers nor clients modify such responses.
func (c codec) encodeResponse(m any) (frame, error) {
	if whole, ok := m.(proto.Message); ok && !c.copies && c.Name() == protocodec.Name && !isPartlyEncoded(whole) {
		if size := (proto.MarshalOptions{UseCachedSize: true}).Size(whole); size >= zeroCopyBytes {
			return frame{whole: whole, size: size + frameBytes}, nil
		}
	}
	return c.encode(m)
}

// isPartlyEncoded reports whether m has a shared page of a listing, whose entries appear only when
// that is decoded.
func isPartlyEncoded(m proto.Message) bool {
	batch, _ := m.(*pb.ResultBatch)
	return slices.ContainsFunc(batch.GetResults(), func(r *pb.Result) bool {
		return len(r.ProtoReflect().GetUnknown()) > 0
	})
}

// decode deserializes a frame and frees its buffers, even on error.
func (c codec) decode(f frame, into any) error {
	if to, ok := into.(proto.Message); ok && f.whole != nil {
		proto.Reset(to)
		f.whole.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			to.ProtoReflect().Set(field, v)
			return true
		})
		return nil
	}
	defer f.data.Free()

	if err := c.Unmarshal(f.data, into); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}
