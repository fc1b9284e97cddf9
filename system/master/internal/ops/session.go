package ops

import (
	"context"

	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// openSession opens a session. The request has no session of its own, so a retry is recognized by
// its nonce.
func openSession(ctx context.Context, c *call, r namespace.Request, op *proto.OpenSession) (*proto.Result, error) {
	proposal, id, err := c.Evaluator.OpenSession(ctx, r.Principal(), op.Nonce, op.Client)
	if err != nil {
		return nil, err
	}
	return c.await(ctx, proposal, func(*namespace.Proposal) *proto.Result {
		c.Sessions.Touch(id)
		return &proto.Result{Session: uint64(id)}
	})
}

// keepAlive extends the caller's session.
func keepAlive(ctx context.Context, c *call, r namespace.Request, _ *proto.KeepAlive) (*proto.Result, error) {
	if err := c.Sessions.KeepAlive(ctx, r.Session); err != nil {
		return nil, err
	}
	return &proto.Result{Session: uint64(r.Session)}, nil
}

// closeSession ends the caller's session.
func closeSession(ctx context.Context, c *call, r namespace.Request, _ *proto.CloseSession) (*proto.Result, error) {
	return &proto.Result{}, c.Evaluator.CloseSession(ctx, r.Session)
}
