package rpc

import (
	"cmp"
	"context"
	"reflect"
	"slices"

	"google.golang.org/grpc"

	pb "github.com/forebay/forebay/system/proto"
)

// Observer is called when an RPC begins, with the method's name, such as "Read". It returns the
// context for the handler, and a function to call with the handler's error.
type Observer func(ctx context.Context, service, method string) (_ context.Context, done func(error))

// Observe returns a registrar that registers services with s, and reports their RPCs to o.
func Observe(s grpc.ServiceRegistrar, o Observer) grpc.ServiceRegistrar {
	return observedRegistrar{s, o}
}

type observedRegistrar struct {
	inner   grpc.ServiceRegistrar
	observe Observer
}

// RegisterService implements grpc.ServiceRegistrar.
func (r observedRegistrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	observed := *desc
	observed.Methods, observed.Streams = slices.Clone(desc.Methods), slices.Clone(desc.Streams)
	for i, m := range desc.Methods {
		observed.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error,
			interceptor grpc.UnaryServerInterceptor) (any, error) {
			ctx, done := r.observe(ctx, desc.ServiceName, m.MethodName)
			reply, err := m.Handler(srv, ctx, decode, interceptor)
			done(FromStatus(err))
			return reply, err
		}
	}

	for i, s := range desc.Streams {
		observed.Streams[i].Handler = func(srv any, stream grpc.ServerStream) error {
			ctx, done := r.observe(stream.Context(), desc.ServiceName, s.StreamName)
			err := s.Handler(srv, streamWithContext{stream, ctx})
			done(FromStatus(err))
			return err
		}
	}
	r.inner.RegisterService(&observed, impl)
}

type streamWithContext struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (s streamWithContext) Context() context.Context { return s.ctx }

// operationNames maps the dynamic types of Operation.Kind to their field names.
var operationNames = func() map[reflect.Type]string {
	names := map[reflect.Type]string{}
	kinds := new(pb.Operation).ProtoReflect().Descriptor().Oneofs().ByName("kind").Fields()
	for i := range kinds.Len() {
		op := new(pb.Operation)
		op.ProtoReflect().Mutable(kinds.Get(i))
		names[reflect.TypeOf(op.Kind)] = string(kinds.Get(i).Name())
	}
	return names
}()

// OperationName returns a name such as "get_status", or "other" for an unknown operation.
func OperationName(op *pb.Operation) string {
	return cmp.Or(operationNames[reflect.TypeOf(op.GetKind())], "other")
}
