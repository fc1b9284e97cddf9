package ops

import (
	"context"
	"maps"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

const (
	// batchStoreTimeout is how long an operation may delay its batch by waiting for an under store.
	batchStoreTimeout = 500 * time.Millisecond
	// slowPeriod is how long batches then do not wait for that store at all.
	slowPeriod = 10 * time.Second
)

var probeResent = host.NewProbe("an operation on a slow store leaves its batch")

// mountOf returns the under-store mount that contains path, or 0.
func (x *Executor) mountOf(path string) dfs.MountID {
	p, err := dfs.ParsePath(path)
	if err != nil {
		return 0
	}
	if mount, _ := x.State.Mounts().Resolve(p); mount != nil {
		return mount.ID
	}
	return 0
}

// mountOfMutation returns the under-store mount to which the path of op leads, or 0.
func (x *Executor) mountOfMutation(r namespace.Request, s *spec, op *proto.Operation) dfs.MountID {
	return x.mountOf(s.path(x.resolveApplied(r, s, op).op))
}

// withoutDelaying calls run, which may wait for the given mount's store. If the client resends slow
// operations, the wait ends with DeadlineExceeded after batchStoreTimeout. The resent operation
// joins whatever part of the work has continued.
func (b *batch) withoutDelaying(mount dfs.MountID, run func(context.Context) *proto.Result) *proto.Result {
	if mount == 0 || b.req.Client == nil || !b.req.Client.ResendsSlow {
		return run(b.ctx)
	}

	if !b.isSlow(mount) {
		ctx, cancel := b.Host.WithTimeout(b.ctx, batchStoreTimeout)
		defer cancel()

		res := run(ctx)
		if ctx.Err() == nil || b.ctx.Err() != nil || !abandoned(res) {
			return res
		}
		b.markSlow(mount)
	}

	probeResent.Reached(b.Host)
	return errorResult(dfs.Errorf(dfs.DeadlineExceeded, "wait for the under store", "",
		"it is slow: send the operation outside a batch"))
}

func (x *Executor) isSlow(mount dfs.MountID) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.Host.Now().Before(x.slowUntil[mount])
}

func (x *Executor) markSlow(mount dfs.MountID) {
	x.mu.Lock()
	defer x.mu.Unlock()
	now := x.Host.Now()
	maps.DeleteFunc(x.slowUntil, func(_ dfs.MountID, until time.Time) bool { return now.After(until) })
	x.slowUntil[mount] = now.Add(slowPeriod)
}
