package rpc

import (
	"context"

	pb "github.com/forebay/forebay/system/proto"
)

// This file is for clients that ask seldom. A stream would be opened for each of their operations, and wait at the master for IdleStream
// after it: with tens of thousands of them, that is most of its memory. So an operation that follows a pause is a call of its own, and only
// one that comes soon after it, or beside it, opens a stream.

// beginLone gives the context of such a call, which Close ends, and doLone must follow; nil: the operation takes the stream.
func (c *Coalescer) beginLone(ctx context.Context) context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idleSince.IsZero() || c.closed || c.endLone != nil || c.stream != nil || c.h.Now().Sub(c.idleSince) < c.cfg.IdleStream {
		return nil
	}
	if _, bounded := ctx.Deadline(); bounded {
		ctx, c.endLone = c.h.WithCancel(ctx)
	} else {
		ctx, c.endLone = c.h.WithTimeout(ctx, c.cfg.CallTimeout)
	}
	return ctx
}

// doLone is Do from there on, with the same errors.
func (c *Coalescer) doLone(ctx, inner context.Context, caller *Caller, operation *pb.Operation) (*pb.Result, error) {
	defer c.room.Release(1)
	deadline, _ := inner.Deadline()
	answer, err := c.call(inner, c.message(0, &callBatch{caller: caller, operations: []*pb.Operation{operation}, deadline: deadline}), &c.patience)
	c.mu.Lock()
	end := c.endLone
	c.endLone, c.idleSince = nil, c.h.Now()
	c.mu.Unlock()
	end()
	switch {
	case err != nil && ctx.Err() != nil:
		return nil, FromStatus(ctx.Err())
	case err != nil:
		return nil, c.breakage(err)
	}
	c.adapt(&c.patience, 7./8)
	if err := batchError(answer, 1); err != nil {
		return nil, err
	}
	return answer.Results[0], ErrorFromProto(answer.Results[0].Error)
}
