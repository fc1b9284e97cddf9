package client

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client/internal/clienttest"
	"github.com/forebay/forebay/system/client/internal/parts"
	"github.com/forebay/forebay/system/client/internal/session"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// TestRenamesShareBatches checks that renames are batched if Coalescer.Linger is set. A rename that
// times out in a batch must be retried as a unary call with the same sequence number, and renames
// must then stay unbatched for BatchedRenamePause.
func TestRenamesShareBatches(t *testing.T) {
	var h host.Host
	var ways []string
	script := func(ctx context.Context, b *pb.OperationBatch) (*pb.ResultBatch, error) {
		op := b.Operations[0]
		ways = append(ways, fmt.Sprint(op.Sequence, " ", b.BatchId != 0))
		if op.GetRename().Source == "/slow" {
			if _ = h.Sleep(ctx, time.Second); b.TimeoutNs < int64(time.Second) {
				// The master reports the timeout late. The client must not retry before it has this
				// response.
				ways = append(ways, "late")
				return clienttest.Respond(nil, dfs.Errorf(dfs.DeadlineExceeded, "rename", "", "scripted"))
			}
		}
		return clienttest.Respond(&pb.Result{}, nil)
	}

	env := parts.Environment{Coalescer: rpc.CoalescerConfig{Linger: rpc.DefaultLinger, IdleStream: time.Hour}}
	inEnvironment(t, Config{}, env, clienttest.Scripts{clienttest.SessionsThen(script)}, func(
		v host.Host, c *Client, _ []*clienttest.FakeMaster,
	) {
		h = v
		ctx := context.Background()
		for _, err := range []error{
			c.Rename(ctx, "/a", "/b"), c.Rename(ctx, "/slow", "/b"), c.Rename(ctx, "/a", "/b"),
			h.Sleep(ctx, session.BatchedRenamePause), c.Rename(ctx, "/a", "/b"),
		} {
			if err != nil {
				t.Error(err)
			}
		}
	})

	if got, want := fmt.Sprint(ways), "[1 true 2 true late 2 false 3 false 4 true]"; got != want {
		t.Errorf("(sequence number, batched) pairs = %s, want %s", got, want)
	}
}
