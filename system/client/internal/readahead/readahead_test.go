package readahead

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
)

// hungCluster counts prefetches, and completes none.
type hungCluster struct{ prefetches atomic.Int64 }

func (c *hungCluster) CacheBytes() int64 { return 0 }

func (c *hungCluster) Prefetch(ctx context.Context, _ *dfs.FileStatus, _, _ int64, _ pb.PrefetchReason) (int64, error) {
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

// coldCluster has nothing cached, and counts the prefetches of the second page.
type coldCluster struct{ secondPage atomic.Int64 }

func (c *coldCluster) CacheBytes() int64 { return 1 << 30 }

func (c *coldCluster) Prefetch(_ context.Context, _ *dfs.FileStatus, at, n int64, _ pb.PrefetchReason) (int64, error) {
	if at == dfs.PageSizeBytes {
		c.secondPage.Add(1)
	}
	return n, nil
}

// TestSparsePagesAreCompleted checks that the page of a random read is fetched once, and only after
// most of its file.
func TestSparsePagesAreCompleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const page = dfs.PageSizeBytes
		d := New(t.Context(), &host.Real{}, firstWindowBytes)
		c := new(coldCluster)
		file := &dfs.FileStatus{Length: 100 * page, BlockSize: 100 * page}
		d.Begin(file, 2*page-100, 100).Delivered(c, 2*page, false)

		for at := int64(10 * page); at < file.Length; at += page {
			d.Begin(file, at, page).Delivered(c, at+page, false)
			synctest.Wait()
			if at < file.Length/2 && c.secondPage.Load() > 0 {
				t.Fatalf("the page was fetched at offset %d", at)
			}
		}

		if got := c.secondPage.Load(); got != 1 {
			t.Errorf("the page was fetched %d times", got)
		}
	})
}
