//go:build e2e

package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
)

// TestPlanWithUnorderedBatches checks that a plan whose cursor jumps displaces few of the packed
// files that it needs later. The data set has twice the capacity of the cache.
func TestPlanWithUnorderedBatches(t *testing.T) {
	const files, fileBytes, loaders, batch, epochs = 1024, 16 << 10, 8, 32, 16
	onSlowStore(t, files*fileBytes/2, func(ctx context.Context, s *slowStore) {
		paths := s.declareSet(ctx, store.Dataset{Dir: "d/%04d", File: "%06d", Files: files, PerDir: 1, Size: fileBytes})
		fastJob.run(ctx, s, paths)

		_, bytes := s.measure(ctx, func() {
			for range epochs {
				var order []string
				for round := range slices.Chunk(s.announce(ctx, s.shuffled(paths)), loaders*batch) {
					for _, loader := range s.rng.Perm(loaders) {
						order = append(order, round[loader*batch:][:batch]...)
					}
				}
				epochJob{readers: 1, batch: batch, batched: true}.run(ctx, s, order)
			}
		})

		if fetched := bytes / fileBytes / epochs; fetched > 630 {
			t.Errorf("an average epoch fetched %d of %d files", fetched, files)
		}
	})
}

// TestPlanWithLoaders reads a data set of twice the size of the cache in an announced order, with
// loaders that are spread over more than the smallest window.
func TestPlanWithLoaders(t *testing.T) {
	for name, loaders := range map[string]epochJob{
		"batched reads":   {readers: 4, batch: 32, batched: true, think: 4 * time.Millisecond},
		"one fast reader": {readers: 1, think: time.Millisecond},
		"single reads":    {readers: 4, batch: 32, think: 10 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			onCacheFor(t, 1000, func(ctx context.Context, s *slowStore) {
				paths := s.declare(ctx, "planned", 2000, 1) // Only the plan can prefetch these.
				s.expect(ctx, "first epoch", loaders, s.announce(ctx, s.shuffled(paths)), 85, 2000)
				s.expect(ctx, "second epoch", loaders, s.announce(ctx, s.shuffled(paths)), 90, 1100)
			})
		})
	}
}

// TestPrefetchOfLargeDataSet reads long epochs of a data set of twice the size of the cache.
// Without prefetching, the first epoch fetches each file once, and the others fetch a little more
// than half.
func TestPrefetchOfLargeDataSet(t *testing.T) {
	for _, shuffle := range []bool{true, false} {
		onCacheFor(t, 500, func(ctx context.Context, s *slowStore) {
			paths := s.declare(ctx, "large", 10, 100)
			for _, limit := range []int{1000, 600, 600} {
				if shuffle {
					paths = s.shuffled(paths)
				}
				s.expect(ctx, "epoch", slowJob, paths, 0, limit)
			}

			if wasted := s.Worker(0).Store().Counters.WastedBytes.Load(); wasted > 0 {
				t.Errorf("%d prefetched bytes were evicted before they were read", wasted)
			}
		})
	}
}

// TestPrefetchSparesDataInUse checks that prefetching does not displace the files of a job that
// reads each of them only once in several minutes, whatever its order and its directories.
func TestPrefetchSparesDataInUse(t *testing.T) {
	for name, test := range map[string]struct {
		dirs     int
		shuffled bool
	}{"one directory": {1, false}, "classes in order": {50, false}, "a directory for each file": {600, true}} {
		t.Run(name, func(t *testing.T) {
			onCacheFor(t, 600, func(ctx context.Context, s *slowStore) {
				used, other := s.declare(ctx, "used", test.dirs, 600/test.dirs), s.declare(ctx, "other", 1, 600)
				if test.shuffled {
					used = s.shuffled(used)
				}
				fastJob.run(ctx, s, used)

				const fetched = 40 + 1 // The file /ready is idle, so one prefetch can replace it.
				s.together(ctx, func() {
					s.expect(ctx, "the job", epochJob{readers: 1, think: time.Second}, used[:300], 100, fetched)
				}, func() {
					s.check(s.node.Sleep(ctx, 3*time.Minute))
					s.expect(ctx, "the other job", fastJob, s.shuffled(other)[:40], 0, fetched)
				})
			})
		})
	}
}

// TestPrefetchDisplacesIdleData reads a data set of many small directories on a cache that is full
// of idle data, except for a few hot files in the same directories.
func TestPrefetchDisplacesIdleData(t *testing.T) {
	onCacheFor(t, 1400, func(ctx context.Context, s *slowStore) {
		old, train := s.declare(ctx, "old", 1, 1600), s.declare(ctx, "new", 40, 30)
		epochJob{readers: 64}.run(ctx, s, old)

		hot := old[:20]
		slowJob.run(ctx, s, slices.Repeat(hot, 25))
		s.together(ctx,
			func() { s.expect(ctx, "hot files", slowJob, slices.Repeat(hot, 3), 100, len(train)) },
			func() { s.expect(ctx, "first epoch", fastJob, s.shuffled(train), 70, len(train)) })
		s.expect(ctx, "second epoch", fastJob, s.shuffled(train), 100, 0)
	})
}

// TestTwoPlans checks that two jobs that read the same files in different orders do not advance
// each other's plans.
func TestTwoPlans(t *testing.T) {
	onCacheFor(t, 1000, func(ctx context.Context, s *slowStore) {
		paths := s.declare(ctx, "planned", 2000, 1)
		first, second := s.announce(ctx, s.shuffled(paths)), s.announce(ctx, s.shuffled(paths))
		loader := epochJob{readers: 1, think: 20 * time.Millisecond}
		s.together(ctx,
			func() { s.expect(ctx, "one job", loader, first, 90, 2400) },
			func() { s.expect(ctx, "the other", loader, second, 90, 2400) })
	})
}

// TestPlanSparesDataInUse checks that a plan reuses the space of the files that it has read,
// instead of displacing another job's files, and that a job may start in the middle of its plan.
func TestPlanSparesDataInUse(t *testing.T) {
	onCacheFor(t, 1000, func(ctx context.Context, s *slowStore) {
		used, paths := s.declare(ctx, "used", 1, 700), s.declare(ctx, "planned", 2000, 1)
		fastJob.run(ctx, s, used)

		loaders := epochJob{readers: 2, batch: 16, batched: true, think: 5 * time.Millisecond}
		firstWindow := int(cacheFor(1000)/16/sampleBytes) + 1 // is fetched before the job's first read
		s.expect(ctx, "the plan", loaders, s.announce(ctx, s.shuffled(paths))[800:], 90, 1200+firstWindow)
		s.expect(ctx, "the other job", fastJob, used, 100, 0)
	})
}
