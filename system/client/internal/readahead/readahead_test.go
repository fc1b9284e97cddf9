package readahead

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// hungCluster counts prefetches, and completes none.
type hungCluster struct{ prefetches atomic.Int64 }

func (c *hungCluster) CacheBytes() int64 { return 0 }

func (c *hungCluster) Prefetch(ctx context.Context, _ *dfs.FileStatus, _, _, _ int64) (int64, error) {
	c.prefetches.Add(1)
	<-ctx.Done()
	return 0, ctx.Err()
}

// TestLimitIsPerStore checks that prefetches that hang do not stop the readahead in another store.
func TestLimitIsPerStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const length = 4 * maxPrefetches * rangeBytes
		d := New(t.Context(), &host.Real{}, length)
		for i := range 2 {
			c := new(hungCluster)
			file := &dfs.FileStatus{ID: dfs.InodeID(i), MountID: dfs.MountID(i), Length: length, BlockSize: length}
			read := d.Begin(file, 0, length)
			for delivered := int64(dfs.PageSizeBytes); delivered < length/2; delivered *= 2 {
				read.Delivered(c, delivered, false)
			}

			synctest.Wait()
			if got := c.prefetches.Load(); got != maxPrefetches {
				t.Errorf("store %d has %d prefetches, want %d", i, got, maxPrefetches)
			}
		}
	})
}

// linkCluster fetches one range after the other, each in rangeTime.
type linkCluster struct {
	rangeTime time.Duration

	mu        sync.Mutex
	free      time.Time
	arrivals  map[int64]time.Time // by the number of the range
	mostAhead int64
}

func (c *linkCluster) CacheBytes() int64 { return 0 }

func (c *linkCluster) Prefetch(_ context.Context, _ *dfs.FileStatus, offset, length, ahead int64) (int64, error) {
	c.mu.Lock()
	arrival := time.Now().Add(max(time.Until(c.free), 0) + c.rangeTime)
	c.free, c.arrivals[offset/rangeBytes] = arrival, arrival
	c.mostAhead = max(c.mostAhead, ahead)
	c.mu.Unlock()

	time.Sleep(time.Until(arrival))
	return length, nil
}

// TestWindowIsNoLargerThanUseful checks that neither a slow link nor a slow reader gets gigabytes of
// readahead.
func TestWindowIsNoLargerThanUseful(t *testing.T) {
	for name, c := range map[string]struct {
		rangeTime, pageTime time.Duration
		least, most         int64
	}{
		"a fast link":   {100 * time.Microsecond, 0, 1 << 30, 2<<30 + rangeBytes},
		"a slow link":   {200 * time.Millisecond, 0, firstWindowBytes, 256 << 20},
		"a slow reader": {time.Millisecond, 10 * time.Millisecond, firstWindowBytes, 32 << 20},
	} {
		synctest.Test(t, func(t *testing.T) {
			const length = 4 << 30
			d := New(t.Context(), &host.Real{}, 2<<30)
			file := &dfs.FileStatus{Length: length, BlockSize: length}
			link := &linkCluster{rangeTime: c.rangeTime, arrivals: map[int64]time.Time{}}
			for at := int64(0); at < length; at += dfs.PageSizeBytes {
				read := d.Begin(file, at, dfs.PageSizeBytes)
				link.mu.Lock()
				wait := time.Until(link.arrivals[at/rangeBytes])
				link.mu.Unlock()

				time.Sleep(max(wait, c.pageTime))
				read.Delivered(link, at+dfs.PageSizeBytes, at > 0 && wait <= 0)
				synctest.Wait()
			}

			time.Sleep(time.Hour)
			if link.mostAhead < c.least || link.mostAhead > c.most {
				t.Errorf("%s: up to %d MiB ahead", name, link.mostAhead>>20)
			}
		})
	}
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
