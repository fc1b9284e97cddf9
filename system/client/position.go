package client

import (
	"context"
	"sync/atomic"

	pb "github.com/forebay/forebay/system/proto"
)

type positionKey struct{}

// NotingPosition gives a context whose mutations store in last where the journal has them: of two that succeeded, the one with the
// lower position took effect first. 0 is stored when the master does not tell, as with refusals and with answers that it gives again.
// It is for checkers of histories, which need not search for an order that they are told.
func NotingPosition(ctx context.Context, last *atomic.Uint64) context.Context {
	return context.WithValue(ctx, positionKey{}, last)
}

// notePosition tells whoever asked by NotingPosition. result may be nil.
func notePosition(ctx context.Context, result *pb.Result) {
	if last, ok := ctx.Value(positionKey{}).(*atomic.Uint64); ok {
		last.Store(result.GetPosition())
	}
}
