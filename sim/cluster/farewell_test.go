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
func TestFarewellIsRepeated(t *testing.T) {
	b := newBed(t, 1, Config{Masters: 1, Workers: 1})
	var w *client.Writer
	b.step("create", func(ctx context.Context) (err error) {
		w, err = b.k.Create(ctx, "/f")
		return err
	})
	b.c.CrashMaster(0)
	b.step("give up", func(context.Context) error {
		w.Abort()
		return nil
	})
	b.pass(time.Minute) // longer than one background attempt
	b.restart(0)
	b.pass(15 * time.Second)
	b.step("look", func(ctx context.Context) error {
		if s, err := b.k.Stat(ctx, "/f"); !dfs.IsKind(err, dfs.NotFound) {
			return fmt.Errorf("the aborted file still exists: %+v, %v", s, err)
		}
		return nil
	})
}
