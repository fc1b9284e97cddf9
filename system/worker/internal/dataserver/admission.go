package dataserver

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/security"
)

// admitted is a request that may run.
type admitted struct {
	slot           overload.Slot
	releaseStreams func()
}

// admit waits until an authorized request for the given mount may run, and counts it as weight
// streams of pool. The caller must then call release. Neither a user who leaves streams idle nor an
// under store that hangs can take all of a pool.
func (s *Server) admit(
	ctx context.Context, pool *overload.NestedBulkhead[dfs.MountID], mount uint64, weight int64,
) (admitted, error) {
	user := security.UserOf(ctx)
	release, err := pool.Acquire(ctx, user, dfs.MountID(mount), weight)
	if err != nil {
		return admitted{}, err
	}

	slot, err := s.Gate.Enter(ctx, overload.Request{User: user, Cost: int(weight)})
	if err != nil {
		release()
		return admitted{}, err
	}
	return admitted{slot, release}, nil
}

func (a admitted) release() {
	a.slot.Release()
	a.releaseStreams()
}
