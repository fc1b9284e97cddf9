package fuseclient

import (
	"context"

	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Session returns the session in which the client opens its writes, or 0 if it has none now.
func (c *Client) Session() dfs.SessionID {
	if current := c.view.Conn.Sessions[session.Batched].Current(); current != nil {
		return dfs.SessionID(current.ID)
	}
	return 0
}

// CloseSession ends the session of a dead client of the same principal, without waiting for its
// expiry.
func (c *Client) CloseSession(ctx context.Context, id dfs.SessionID) error {
	dead := &rpc.Caller{Identity: c.view.Conn.OwnCaller.Identity, Session: uint64(id)}
	end := &pb.Operation{Kind: &pb.Operation_CloseSession{CloseSession: &pb.CloseSession{}}}
	_, _, err := c.view.Conn.Execute(ctx, dead, end, session.Unary)
	if dfs.IsKind(err, dfs.SessionExpired) {
		return nil
	}
	return dfs.Wrap(err, "close session", "")
}

// Masters returns the configured addresses of the masters, followed by those that the client has
// learned. The caller must not modify them.
func (c *Client) Masters() []string { return c.view.Conn.Masters() }
