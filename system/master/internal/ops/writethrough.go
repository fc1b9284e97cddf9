package ops

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// withLock calls f while holding a lock on paths, which excludes mutations and syncs at, above and
// below them. f must pass the request that it receives to the evaluator, because that request
// carries the lock. Any other request would wait for the lock forever.
func (c *call) withLock(
	ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path,
) (*proto.Result, error) {
	lock, err := c.Evaluator.LockVia(ctx, r.Via(), paths...)
	if err != nil {
		return nil, err
	}
	r.Lock = lock
	defer c.unlock(r)

	if err := c.Evaluator.CheckResolutions(r); err != nil {
		return nil, err
	}

	if r.Sequence != 0 { // A dataset snapshot may have been added since the request was checked.
		if err := c.Evaluator.CheckOutsideSnapshots("change", paths...); err != nil {
			return nil, err
		}
	}
	return f(r)
}

// loadAndLock is like withLock, but first loads the paths from the under store if the namespace
// does not have them. Loading must come before locking, because it takes path locks of its own.
func (c *call) loadAndLock(
	ctx context.Context, r namespace.Request, f func(namespace.Request) (*proto.Result, error), paths ...dfs.Path,
) (*proto.Result, error) {
	if r.Lock != nil { // A mutation that a new leader resumes already has its lock.
		return f(r)
	}
	for _, p := range paths {
		if err := c.Stores.LoadIfUnknown(ctx, p); err != nil {
			return nil, err
		}
	}
	return c.withLock(ctx, r, f, paths...)
}

// changeStore logs an intent, the journal record that a mutation is about to change the under
// store, and then calls change. If the store definitely rejects the change, the intent is dropped.
// If the outcome is unknown, the intent stays so that a retry can find it.
func (c *call) changeStore(ctx context.Context, r *namespace.Request, change func() error) error {
	plan, err := c.redoRecordOf(r)
	if err != nil {
		return err
	}

	resumed := r.HasIntent
	if err := c.Evaluator.LogIntent(ctx, r, plan); err != nil {
		return err
	}

	err = change()
	switch dfs.KindOf(err) {
	case dfs.DeadlineExceeded, dfs.Canceled, dfs.Unavailable, dfs.Unknown:
		return err
	case dfs.StoreUnavailable: // The outcome of this attempt is known, unlike that of an earlier one.
		if resumed {
			return err
		}
	}

	if err != nil {
		c.Evaluator.DropIntent(c.Ctx, *r)
		r.HasIntent = false
	}
	return err
}
