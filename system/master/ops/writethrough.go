package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

// withLock calls f while holding a lock on paths, which excludes mutations and syncs at, above and
// below them. f must evaluate with the request that it is given, or it deadlocks on its own lock.
func (c *call) withLock(
	ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path,
) (*proto.Result, error) {
	lock, err := c.Evaluator.LockPaths(ctx, paths...)
	if err != nil {
		return nil, err
	}
	r.Lock = lock
	defer c.unlock(r)
	return f(r)
}

// loadAndLock is withLock for paths that may be unknown. It loads them first, because loading takes
// path locks of its own.
func (c *call) loadAndLock(
	ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path,
) (*proto.Result, error) {
	if r.Lock != nil { // A resumed intent already has its lock.
		return f(r)
	}
	for _, p := range paths {
		if err := c.Stores.LoadIfUnknown(ctx, p); err != nil {
			return nil, err
		}
	}
	return c.withLock(ctx, r, f, paths...)
}

// changeStore logs an intent and then calls change. If the store definitely rejects the change, the
// intent is dropped. If the outcome is unknown, it stays for the retry.
func (c *call) changeStore(ctx context.Context, r *namespace.Request, change func() error) error {
	plan, err := c.redoRecordOf(r)
	if err != nil {
		return err
	}
	if err := c.Evaluator.LogIntent(ctx, r, plan); err != nil {
		return err
	}
	err = change()
	switch dfs.KindOf(err) {
	case dfs.DeadlineExceeded, dfs.Canceled, dfs.Unavailable, dfs.Unknown:
		return err
	}
	if err != nil {
		c.Evaluator.DropIntent(c.Ctx, *r)
		r.HasIntent = false
	}
	return err
}
