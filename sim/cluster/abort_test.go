package cluster

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestAbortIsRetried checks that a write that is aborted while no master is reachable leaves no
// incomplete file, even though the client's session stays alive.
func TestAbortIsRetried(t *testing.T) {
	b := newTestCluster(t, 1, Config{Masters: 1, Workers: 1})
	var w *client.Writer
	b.step("create", func(ctx context.Context) (err error) {
		w, err = b.client.Create(ctx, "/f")
		return err
	})
	b.c.CrashMaster(0)
	b.step("give up", func(context.Context) error {
		w.Abort()
		return nil
	})
	b.advance(time.Minute) // Outlast the client's first attempt to abort the write.
	b.restart(0)
	b.advance(15 * time.Second)

	b.step("look", func(ctx context.Context) error {
		if s, err := b.client.Stat(ctx, "/f"); !dfs.IsKind(err, dfs.NotFound) {
			return fmt.Errorf("the aborted file still exists: %+v, %v", s, err)
		}
		return nil
	})
}
