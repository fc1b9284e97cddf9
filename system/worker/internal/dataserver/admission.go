package dataserver

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/security"
)

// streamKey identifies the streams that share a limit. Neither a user who leaves streams idle nor
// an under store that hangs can then take all of a pool.
type streamKey struct {
	caller string
	mount  dfs.MountID
}

// admitted is a request that may run.
type admitted struct {
	slot   overload.Slot
	pool   *overload.Bulkhead[streamKey]
	key    streamKey
	weight int64
}

// admit waits until an authorized request for the given mount may run, and counts it as weight
// streams of pool. The caller must then call release.
func (s *Server) admit(
	ctx context.Context, pool *overload.Bulkhead[streamKey], mount uint64, weight int64,
) (admitted, error) {
	key := streamKey{security.PrincipalOf(ctx).Name, dfs.MountID(mount)}
	if err := pool.Acquire(ctx, key, weight); err != nil {
		return admitted{}, err
	}

	slot, err := s.Gate.Enter(ctx, overload.Request{User: key.caller, Cost: int(weight)})
	if err != nil {
		pool.Release(key, weight)
		return admitted{}, err
	}
	return admitted{slot, pool, key, weight}, nil
}

func (a admitted) release() {
	a.slot.Release()
	a.pool.Release(a.key, a.weight)
}
