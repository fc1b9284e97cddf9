package client

import (
	"context"
	"testing"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// TestWithConsistency checks that the reads of a client from WithConsistency carry its level, in
// both batched and unary calls, and that the original client is unaffected.
func TestWithConsistency(t *testing.T) {
	script := func(context.Context, *pb.OperationBatch) (*pb.ResultBatch, error) {
		return clienttest.Respond(&pb.Result{}, nil)
	}
	for _, route := range []session.Route{session.Batched, session.Unary} {
		inVirtualTime(t, Config{}, clienttest.Scripts{script}, func(
			_ host.Host, c *Client, masters []*clienttest.FakeMaster,
		) {
			stale := c.WithConsistency(Stale)
			for i, tt := range []struct {
				c    *Client
				want pb.Consistency
			}{
				{c, pb.Consistency_LINEARIZABLE},
				{stale, pb.Consistency_STALE},
				{stale.As(dfs.Identity{User: "ann"}), pb.Consistency_LINEARIZABLE},
				{stale.WithConsistency(Linearizable), pb.Consistency_LINEARIZABLE},
			} {
				if _, err := tt.c.p.View.Read(context.Background(), clienttest.ARead(), route); err != nil {
					t.Fatal(err)
				}
				if got := masters[0].Requests[i].Consistency; got != tt.want {
					t.Errorf("route %d, read %d: consistency = %v, want %v", route, i, got, tt.want)
				}
			}
		})
	}
}
