package client_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/jobclient"
	"github.com/forebay/forebay/system/dfs"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
	"github.com/forebay/forebay/system/testenv"
)

// Prefetch caches the blocks that contain the ranges. Paths that end in "bad" fail with Stale.
func (w *memWorker) Prefetch(ctx context.Context, r *pb.PrefetchRequest) (*pb.PrefetchResponse, error) {
	w.with(func() { w.prefetches++ })
	if err := w.fails("keep"); err != nil {
		return nil, rpc.ToStatus(err)
	}

	response := &pb.PrefetchResponse{}
	for _, m := range r.Ranges {
		result, err := w.prefetchOne(ctx, m)
		result.Error = rpc.ErrorToProto(err)
		response.Results = append(response.Results, result)
	}
	return response, nil
}

func (w *memWorker) prefetchOne(ctx context.Context, r *pb.PrefetchRange) (*pb.PrefetchResult, error) {
	if strings.HasSuffix(r.File.UfsPath, "bad") {
		return &pb.PrefetchResult{}, dfs.Errorf(dfs.Stale, "keep", r.File.UfsPath, "simulated change")
	}
	data, cached, err := w.block(ctx, r.File, r.Offset)
	if err != nil || cached {
		return &pb.PrefetchResult{}, err
	}
	return &pb.PrefetchResult{FetchedBytes: int64(len(data))}, nil
}

// copies returns the number of replicas of each block.
func (c *cluster) copies(s *dfs.FileStatus) (each []int) {
	each = make([]int, s.Blocks())
	for _, w := range c.workers {
		w.with(func() {
			for b := range w.blocks {
				if b.File == s.File() {
					each[b.Index]++
				}
			}
		})
	}
	return each
}

// TestCache checks the number of replicas, that a second call fetches nothing, and that a retry
// avoids a failed worker.
func TestCache(t *testing.T) { testenv.Virtual(t, testCache) }

func testCache(t *testing.T) {
	c := newCluster(t, 3)
	want := content(8, 5*blockBytes+100)
	c.ok(c.client.WriteFile(c.ctx, "/f", want, client.WithWriteType(dfs.WriteThrough)))
	s, err := c.client.Stat(c.ctx, "/f")
	c.ok(err)

	for _, test := range []struct {
		copies  int
		fetched int
	}{{0, len(want)}, {1, 0}, {2, len(want)}, {3, len(want)}, {3, 0}} {
		n, err := jobclient.For(c.client).Cache(c.ctx, s, test.copies, nil)
		if err != nil || n != int64(test.fetched) {
			t.Errorf("%d replicas: fetched %d bytes, want %d; err = %v", test.copies, n, test.fetched, err)
		}
		for i, have := range c.copies(s) {
			if have != max(test.copies, 1) {
				t.Errorf("%d replicas requested: block %d has %d", test.copies, i, have)
			}
		}
	}

	if _, err := jobclient.For(c.client).Cache(c.ctx, s, 4, nil); !dfs.IsKind(err, dfs.ResourceExhausted) {
		t.Errorf("Cache with more replicas than workers = %v, want ResourceExhausted", err)
	}

	c.ok(c.client.WriteFile(c.ctx, "/g", want[:100], client.WithWriteType(dfs.WriteThrough)))
	s, err = c.client.Stat(c.ctx, "/g")
	c.ok(err)

	away := dfs.Errorf(dfs.Unavailable, "keep", "", "simulated outage")
	failures := 0
	for _, w := range c.workers {
		w.with(func() {
			w.fault = func(*memWorker, string) error {
				failures++
				if failures == 1 {
					return away
				}
				return nil
			}
		})
	}

	if _, err := jobclient.For(c.client).Cache(c.ctx, s, 1, nil); !dfs.IsKind(err, dfs.Unavailable) {
		t.Errorf("Cache with an unavailable worker = %v, want Unavailable", err)
	}
	if n, err := jobclient.For(c.client).Cache(c.ctx, s, 1, nil); err != nil || n != 100 {
		t.Errorf("retried Cache = %d, %v; want 100, nil", n, err)
	}
}

// TestCacheRefuses checks the errors for files that cannot be cached.
func TestCacheRefuses(t *testing.T) { testenv.Virtual(t, testCacheRefuses) }

func testCacheRefuses(t *testing.T) {
	c := newCluster(t, 2)
	c.ok(c.client.Mkdir(c.ctx, "/d"))
	c.ok(c.client.WriteFile(c.ctx, "/only", []byte("x"), client.WithWriteType(dfs.WriteMustCache)))
	w, err := c.client.Create(c.ctx, "/writing")
	c.ok(err)
	defer w.Abort()

	for _, test := range []struct {
		path   dfs.Path
		copies int
		want   dfs.Kind // dfs.Unknown means that no error is expected
	}{{"/d", 1, dfs.IsDirectory}, {"/writing", 1, dfs.Incomplete}, {"/only", 1, dfs.Unknown},
		{"/only", 2, dfs.Incomplete}} {
		s, err := c.client.Stat(c.ctx, string(test.path))
		c.ok(err)
		_, err = jobclient.For(c.client).Cache(c.ctx, s, test.copies, nil)
		if (err != nil || test.want != dfs.Unknown) && !dfs.IsKind(err, test.want) {
			t.Errorf("%s: %v", test.path, err)
		}
	}

	c.ok(c.client.SetAttr(c.ctx, "/only", client.Attributes{Mode: new(uint32(0o600))}))
	other := c.client.As(dfs.Identity{User: "other"})
	s, err := other.Stat(c.ctx, "/only")
	c.ok(err)
	if _, err := jobclient.For(other).Cache(c.ctx, s, 1, nil); !dfs.IsKind(err, dfs.PermissionDenied) {
		t.Errorf("Cache without read permission = %v, want PermissionDenied", err)
	}
}

// TestCacheBatchesSmallFiles checks that concurrent small files share calls and still get
// individual results.
func TestCacheBatchesSmallFiles(t *testing.T) {
	const files = 100
	for name, tt := range map[string]struct {
		fails int // number of calls that fail
	}{"together": {}, "lost call": {fails: 2}} {
		testenv.RunVirtual(t, name, func(t *testing.T) {
			c := newCluster(t, 1)
			w := c.workers[0]
			all := make([]*dfs.FileStatus, files)
			for i := range all {
				path := dfs.Path(fmt.Sprintf("/%03d", i))
				if i%10 == 3 {
					path += "bad"
				}
				c.ok(c.client.WriteFile(c.ctx, string(path), content(uint64(i), i+1),
					client.WithWriteType(dfs.WriteThrough)))
				s, err := c.client.Stat(c.ctx, string(path))
				c.ok(err)
				all[i] = s
			}

			w.with(func() {
				w.fault = func(w *memWorker, _ string) error {
					if w.prefetches > 1 && w.prefetches <= 1+tt.fails {
						return dfs.Errorf(dfs.Unknown, "keep", "", "simulated loss of the response")
					}
					return nil
				}
			})

			var wg sync.WaitGroup
			failed := make([]error, files)
			for i, s := range all {
				wg.Go(func() {
					n, err := jobclient.For(c.client).Cache(c.ctx, s, 1, nil)
					failed[i] = err
					if err == nil && n != s.Length {
						t.Errorf("%s: %d bytes fetched, want %d", s.Path, n, s.Length)
					}
				})
			}

			wg.Wait()
			lost := 0
			for i, err := range failed {
				switch bad := i%10 == 3; {
				case tt.fails > 0 && err != nil && dfs.IsKind(err, dfs.Unknown):
					// The injected loss can also hit a file that would have failed with Stale.
					lost++
				case bad && !dfs.IsKind(err, dfs.Stale), !bad && err != nil:
					t.Errorf("%s: %v", all[i].Path, err)
				}
			}

			if lost > tt.fails {
				t.Errorf("%d files failed with %d lost calls; want each file of a lost call retried individually",
					lost, tt.fails)
			}

			w.with(func() {
				if name == "together" && w.prefetches > files/2 {
					t.Errorf("%d Prefetch calls for %d files, want at most half as many", w.prefetches, files)
				}
			})
		})
	}
}

// TestCachePaced checks that Cache calls the throttle before each request, reports the fetched
// bytes to it only after a successful request, and stops if the throttle returns an error.
func TestCachePaced(t *testing.T) { testenv.Virtual(t, testCachePaced) }

func testCachePaced(t *testing.T) {
	c := newCluster(t, 2)
	const blocks = 3
	c.ok(c.client.WriteFile(c.ctx, "/f", content(5, blocks*blockBytes-10), client.WithWriteType(dfs.WriteThrough)))
	s, err := c.client.Stat(c.ctx, "/f")
	c.ok(err)

	for _, test := range []struct {
		name    string
		copies  int
		faults  []dfs.Kind
		refuses int // the throttle call that fails; 0 for none
		turns   int // expected throttle calls; -1 to skip the check
		got     int // expected calls of the function that the throttle returns
		fetched int64
		fails   dfs.Kind
	}{
		{"throttle rejects the first request", 1, nil, 1, -1, -1, -1, dfs.Canceled},
		{"under store fails", 2, []dfs.Kind{dfs.UnderStore, dfs.UnderStore, dfs.UnderStore}, 0, 3, 0,
			0, dfs.UnderStore},
		{"all", 1, nil, 0, blocks, blocks, -1, dfs.Unknown},
		{"already cached", 1, nil, 0, blocks, blocks, 0, dfs.Unknown},
		{"second replica", 2, nil, 0, 2 * blocks, 2 * blocks, s.Length, dfs.Unknown},
	} {
		c.fail(test.faults...)
		var mu sync.Mutex
		var turns, got int
		var asked, took int64
		n, err := jobclient.For(c.client).Cache(c.ctx, s, test.copies, func(
			_ context.Context, bytes int64,
		) (func(int64), error) {
			mu.Lock()
			defer mu.Unlock()

			turns++
			if turns == test.refuses {
				return nil, dfs.Errorf(dfs.Canceled, "wait", "", "no turn")
			}

			asked += bytes
			return func(fetched int64) {
				mu.Lock()
				defer mu.Unlock()
				got++
				took += fetched
			}, nil
		})
		if (err != nil) != (test.fails != dfs.Unknown) || (err != nil && !dfs.IsKind(err, test.fails)) || took != n ||
			(test.fetched >= 0 && n != test.fetched) {
			t.Errorf("%s: fetched %d bytes, reported %d to the throttle, err = %v", test.name, n, took, err)
		}
		if (test.turns >= 0 && (turns != test.turns || got != test.got)) ||
			(err == nil && asked != int64(test.copies)*s.Length) {
			t.Errorf("%s: %d throttle calls for %d bytes, %d calls of spent", test.name, turns, asked, got)
		}
	}
}
