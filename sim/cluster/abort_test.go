package cluster

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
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

// TestKeepEmptyIsRetried checks that a new, empty file reaches the store although no master was
// reachable when its mount closed it.
func TestKeepEmptyIsRetried(t *testing.T) {
	o := newOrderTest(t, 1, false)
	var created *dfs.FileStatus
	o.step("create", func(ctx context.Context) (err error) {
		created, _, err = fuseclient.For(o.client).Create(ctx, "/m/empty", 0o644)
		return err
	})

	o.c.CrashMaster(0)
	o.step("close", func(ctx context.Context) error {
		ctx, cancel := o.n.WithTimeout(ctx, time.Second)
		defer cancel()

		if fuseclient.For(o.client).KeepEmpty(ctx, created) == nil {
			return errors.New("KeepEmpty succeeds without a master")
		}
		return nil
	})

	o.restart(0)
	o.advance(time.Minute)
	o.wantOrder("empty")
}
