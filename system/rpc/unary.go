package rpc

import (
	"context"

	pb "github.com/forebay/forebay/system/proto"
)

// This file serves mostly idle clients. If each of their operations opened a stream and kept it for
// IdleStream, tens of thousands of clients would use most of a master's memory. An operation that
// follows a pause is therefore sent as a unary call. A stream is opened only when another operation
// overlaps that call or follows soon after it.

// beginUnary returns the context for a unary call, or nil if the operation should use the stream.
// If the result is not nil, the caller must call doUnary.
func (c *Coalescer) beginUnary(ctx context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.idleSince.IsZero() || c.closed || c.cancelUnary != nil || c.stream != nil ||
		c.h.Now().Sub(c.idleSince) < c.cfg.IdleStream {
		return nil
	}

	if _, bounded := ctx.Deadline(); bounded {
		ctx, c.cancelUnary = c.h.WithCancel(ctx)
	} else {
		ctx, c.cancelUnary = c.h.WithTimeout(ctx, c.cfg.CallTimeout)
	}
	return ctx
}

// doUnary executes operation as a unary call, with the same errors as Do.
func (c *Coalescer) doUnary(ctx, inner context.Context, caller *Caller, operation *pb.Operation) (*pb.Result, error) {
	defer c.slots.Release(1)
	deadline, _ := inner.Deadline()
	response, err := c.call(inner,
		c.message(0, &callBatch{caller: caller, operations: []*pb.Operation{operation}, deadline: deadline}),
		&c.probeScale)

	c.mu.Lock()
	end := c.cancelUnary
	c.cancelUnary, c.idleSince = nil, c.h.Now()
	c.mu.Unlock()

	end()
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, FromStatus(ctx.Err())
	case err != nil:
		return nil, c.streamError(err)
	}

	c.adapt(&c.probeScale, 7./8)
	if err := batchError(response, 1); err != nil {
		return nil, err
	}
	return response.Results[0], ErrorFromProto(response.Results[0].Error)
}
