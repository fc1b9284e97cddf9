package readahead

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// hungCluster counts prefetches, and completes none.
type hungCluster struct{ prefetches atomic.Int64 }

func (c *hungCluster) CacheBytes() int64 { return 0 }

func (c *hungCluster) Prefetch(ctx context.Context, _ *dfs.FileStatus, _, _ int64) (int64, error) {
	c.prefetches.Add(1)
	<-ctx.Done()
	return 0, ctx.Err()
}

// TestLimitIsPerStore checks that prefetches that hang do not stop the readahead in another store.
func TestLimitIsPerStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const length = 2 * maxPrefetches * rangeBytes
		d := New(t.Context(), &host.Real{}, length)
		for i := range 2 {
			c := new(hungCluster)
			file := &dfs.FileStatus{ID: dfs.InodeID(i), MountID: dfs.MountID(i), Length: length, BlockSize: length}
			d.Begin(file, 0, length).Delivered(c, dfs.PageSizeBytes, false)

			synctest.Wait()
			if got := c.prefetches.Load(); got != maxPrefetches {
				t.Errorf("store %d has %d prefetches, want %d", i, got, maxPrefetches)
			}
		}
	})
}
