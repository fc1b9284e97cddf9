package namespace_test

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/leadership/leadershiptest"
	"github.com/forebay/forebay/system/proto"
)

// TestPathLocksAreFair checks that overlapping locks in a directory starve neither a lock on the
// directory nor a mutation that takes no lock.
func TestPathLocksAreFair(t *testing.T) {
	for _, hold := range []time.Duration{100 * time.Millisecond, 3 * time.Second} {
		leadershiptest.Run(t, func(e *leadership.Epoch) {
			lookups := host.NewGroup(e.Host, 0)
			stop := e.Host.NewEvent()
			for i, name := range []dfs.Path{"/d/a", "/d/b", "/d/c"} {
				_ = lookups.Go(e.Ctx, "lookup", func() error {
					_ = e.Host.Sleep(e.Ctx, time.Duration(i)*hold/3)
					for !stop.IsSet() {
						lock, _ := e.Evaluator.LockForSync(e.Ctx, name)
						_ = e.Host.Sleep(e.Ctx, hold)
						lock.Unlock()
						_ = e.Host.Sleep(e.Ctx, time.Duration(i)*time.Millisecond)
					}
					return nil
				})
			}

			_ = e.Host.Sleep(e.Ctx, 2*hold)
			ctx, cancel := e.Host.WithTimeout(e.Ctx, 10*hold)
			defer cancel()

			_, err := e.Evaluator.MakeDirectory(ctx, e.SystemRequest(), "/d", &proto.MakeDirectory{}, false)
			if err != nil {
				t.Errorf("mkdir behind locks of %v: %v", hold, err)
			}
			if lock, err := e.Evaluator.LockPaths(ctx, "/d"); err != nil {
				t.Errorf("lock behind locks of %v: %v", hold, err)
			} else {
				lock.Unlock()
			}

			stop.Set()
			_ = lookups.Wait(e.Ctx)
		})
	}
}

// TestStuckWaiterBlocksNoOthers checks that a waiter for the root, which is behind a hung
// operation, does not stop the rest of the namespace.
func TestStuckWaiterBlocksNoOthers(t *testing.T) {
	leadershiptest.Run(t, func(e *leadership.Epoch) {
		hung, _ := e.Evaluator.LockPaths(e.Ctx, "/hung")
		listing := host.NewGroup(e.Host, 0)
		_ = listing.Go(e.Ctx, "list", func() error {
			lock, _ := e.Evaluator.LockForSync(e.Ctx, "/")
			lock.Unlock()
			return nil
		})

		_ = e.Host.Sleep(e.Ctx, time.Millisecond)
		ctx, cancel := e.Host.WithTimeout(e.Ctx, 2*time.Second)
		defer cancel()

		if lock, err := e.Evaluator.LockPaths(ctx, "/other"); err != nil {
			t.Error(err)
		} else {
			lock.Unlock()
		}

		hung.Unlock()
		_ = listing.Wait(e.Ctx)
	})
}
