// Package tracing passes OpenTelemetry spans along a request, from the client to masters, workers
// and under stores.
//
// The package has no global state. A span is created only below a span that is already being
// recorded, and by that span's provider. Code that is not being traced therefore pays for one
// context lookup, and an application that traces its own calls sees Forebay's spans below them.
package tracing

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/metadata"
)

// Scope is the instrumentation scope of Forebay's spans.
const Scope = "github.com/forebay/forebay"

// Header is the HTTP and gRPC header that names the caller's span; see the W3C Trace Context
// recommendation.
const Header = "traceparent"

// Span is a running span. The zero value records nothing.
type Span struct{ span trace.Span }

// End ends the span, and marks it as failed if err is not nil.
func (s Span) End(err error) {
	if s.span == nil {
		return
	}
	if err != nil {
		s.span.SetStatus(codes.Error, err.Error())
	}
	s.span.End()
}

// SetName renames the span.
func (s Span) SetName(name string) {
	if s.span != nil {
		s.span.SetName(name)
	}
}

// Active reports whether ctx belongs to a sampled trace.
func Active(ctx context.Context) bool { return trace.SpanContextFromContext(ctx).IsSampled() }

// Start starts a span named "component operation" if ctx is Active. path, if not empty, is the file
// or object that the operation concerns.
func Start(ctx context.Context, component, operation, path string) (context.Context, Span) {
	if !Active(ctx) {
		return ctx, Span{}
	}
	ctx, span := trace.SpanFromContext(ctx).TracerProvider().Tracer(Scope).Start(ctx, component+" "+operation)
	if path != "" {
		span.SetAttributes(attribute.String("forebay.path", path))
	}
	return ctx, Span{span}
}

// Continue returns ctx with the span of request. It is for work that a request starts, but that
// must outlive the request's context.
func Continue(ctx, request context.Context) context.Context {
	if !Active(request) {
		return ctx
	}
	return trace.ContextWithSpan(ctx, trace.SpanFromContext(request))
}

// Outgoing adds the span of an Active ctx to the headers of gRPC calls.
func Outgoing(ctx context.Context) context.Context {
	if !Active(ctx) {
		return ctx
	}
	headers := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, headers)
	return metadata.AppendToOutgoingContext(ctx, Header, headers[Header])
}

// Begin starts the first span of a request in this process. parent is the value of the request's
// Header. If it is empty or invalid, the tracer's sampler decides whether a new trace is recorded.
// A nil tracer records nothing.
func Begin(ctx context.Context, tracer trace.Tracer, name, parent string) (context.Context, Span) {
	if tracer == nil {
		return ctx, Span{}
	}
	ctx = propagation.TraceContext{}.Extract(ctx, propagation.MapCarrier{Header: parent})
	ctx, span := tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindServer))
	return ctx, Span{span}
}

// Incoming is like Begin for a gRPC call, but never starts a new trace.
func Incoming(ctx context.Context, tracer trace.Tracer, name string) (context.Context, Span) {
	if tracer != nil {
		if parent := metadata.ValueFromIncomingContext(ctx, Header); len(parent) > 0 {
			return Begin(ctx, tracer, name, parent[0])
		}
	}
	return ctx, Span{}
}
