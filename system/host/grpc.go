package host

import (
	"context"
	"fmt"
	"os"
	"runtime/debug"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// unaryInterceptor rejects a call that has no deadline with InvalidArgument, and exits the process
// if the handler panics.
func unaryInterceptor(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	if _, ok := ctx.Deadline(); !ok {
		return nil, status.Errorf(codes.InvalidArgument,
			"%s: the request has no deadline; set one on the caller's context", info.FullMethod)
	}
	defer dieOnPanic(info.FullMethod)
	return handler(ctx, req)
}

// streamInterceptor exits the process if the handler panics. Streams need no deadline, because they
// may last as long as their connection.
func streamInterceptor(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	defer dieOnPanic(info.FullMethod)
	return handler(srv, ss)
}

// dieOnPanic must be deferred directly. It exits without running other deferred calls, which could
// make inconsistent state durable.
func dieOnPanic(method string) {
	if r := recover(); r != nil {
		fmt.Fprintf(os.Stderr, "panic in %s: %v\n%s", method, r, debug.Stack())
		os.Exit(2)
	}
}
