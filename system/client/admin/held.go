package admin

import (
	"context"
	"iter"

	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// HeldOrder is work from before a restore or recovery that waits for an operator's review.
type HeldOrder struct {
	Kind   string `json:"kind"`            // job, policy, persist, interrupted or access
	Name   string `json:"name"`            // a job's ID, a policy's name, or a path
	Detail string `json:"detail"`          // what the order would do
	Error  string `json:"error,omitempty"` // why it could not be released or discarded
}

// HeldOrders lists, releases or discards held orders as the caller iterates over them. An empty
// kind or name selects all, and a directory selects the files below it.
func (m *Masters) HeldOrders(
	ctx context.Context, action pb.HeldOrdersRequest_Action, kind, name string,
) iter.Seq2[HeldOrder, error] {
	return func(yield func(HeldOrder, error) bool) {
		request := &pb.HeldOrdersRequest{Action: action, Kind: kind, Name: name}
		for {
			page, err := callLeader(ctx, m, "review held orders",
				func(ctx context.Context, conn host.Conn) (*pb.HeldOrdersResponse, error) {
					return pb.NewAdminClient(conn).HeldOrders(ctx, request)
				})
			if err != nil {
				yield(HeldOrder{}, err)
				return
			}

			for _, o := range page.Orders {
				order := HeldOrder{Kind: o.Kind, Name: o.Name, Detail: o.Detail}
				if err := rpc.ErrorFromProto(o.Error); err != nil {
					order.Error = err.Error()
				}
				if !yield(order, nil) {
					return
				}
			}

			if len(page.Cursor) == 0 {
				return
			}
			request.Cursor = page.Cursor
		}
	}
}
