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

// TestFooter checks which reads count as those of a footer.
func TestFooter(t *testing.T) {
	const mib, length = 1 << 20, 100 << 20
	for name, c := range map[string]struct {
		offsets []int64
		footer  bool
	}{
		"split by a kernel": {[]int64{0, length - 260<<10}, true},
		"shuffled":          {[]int64{50 * mib, 10 * mib, 70 * mib, 30 * mib, length - 128<<10}, false},
	} {
		d := New(t.Context(), &host.Real{}, length)
		file := &dfs.FileStatus{Length: length, BlockSize: length}
		for _, offset := range c.offsets {
			d.Begin(file, offset, 128<<10)
		}

		if got := d.Begin(file, 20*mib, 4096).AfterFooter; got != c.footer {
			t.Errorf("%s: AfterFooter is %v", name, got)
		}
	}
}
