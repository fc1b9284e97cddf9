package cluster

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/forebay/forebay/sim/store"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/workloads"
)

// These tests check prefetching on caches that are full, shared, or smaller than the data set, and
// over times that are longer than the one after which data is idle.

const sampleBytes = 4 << 10

// cacheFor returns the capacity of a cache that holds a number of samples below its low watermark.
// Segments take up to 512 KiB more than their records, which matters in so small a cache.
func cacheFor(samples int64) int64 { return (samples*sampleBytes + 512<<10) * 100 / 85 }

// onCacheFor runs a test on a cache of the size that cacheFor returns.
func onCacheFor(t *testing.T, samples int64, test func(context.Context, *slowStore)) {
	if testing.Short() {
		t.Skip("simulates thousands of reads")
	}
	onSlowStore(t, cacheFor(samples), test)
}

// declare adds a data set to the store, and returns its paths.
func (s *slowStore) declare(ctx context.Context, name string, dirs, filesPerDir int) []string {
	return s.declareSet(ctx, store.Dataset{
		Dir: name + "/%04d", File: "%06d", Files: dirs * filesPerDir, PerDir: filesPerDir, Size: sampleBytes,
	})
}

func (s *slowStore) declareSet(ctx context.Context, set store.Dataset) (paths []string) {
	s.check(s.Store.Declare(set))
	for i := range set.Files {
		paths = append(paths, "/"+set.Path(i))
	}

	s.check(s.node.Sleep(ctx, 2*time.Minute)) // The master may then notice the new directory.
	_, err := s.client.LoadMetadata(ctx, "/", true)
	s.check(err)
	return paths
}

func (s *slowStore) shuffled(paths []string) []string {
	paths = slices.Clone(paths)
	s.rng.Shuffle(len(paths), func(i, j int) { paths[i], paths[j] = paths[j], paths[i] })
	return paths
}

// epochJob reads files with its own client.
type epochJob struct {
	readers int
	batch   int           // consecutive files that one reader takes; 0 means 1
	batched bool          // whether a batch is read with ReadFiles
	think   time.Duration // after each file
}

// run reads the files, and returns the percentage that was cached.
func (j epochJob) run(ctx context.Context, s *slowStore, paths []string) (hitPercent int) {
	c, err := s.Client(s.node)
	s.check(err)
	defer func() { s.check(c.Close()) }()

	batches := slices.Collect(slices.Chunk(paths, max(j.batch, 1)))
	s.check(workloads.Parallel(ctx, s.node, j.readers, len(batches), func(ctx context.Context, i int) error {
		var statuses []*dfs.FileStatus
		for _, path := range batches[i] {
			if j.batched {
				status, err := c.Stat(ctx, path)
				s.check(err)
				statuses = append(statuses, status)
				continue
			}

			_, err := c.ReadFile(ctx, path)
			s.check(err)
			s.check(s.node.Sleep(ctx, j.think))
		}

		for _, file := range c.ReadFiles(ctx, statuses) {
			s.check(file.Err)
			s.check(s.node.Sleep(ctx, j.think))
		}
		return nil
	}))

	stats := c.Stats()
	return int(100 * stats.BytesFromCache / stats.BytesRead)
}

// expect runs a job, and checks its hit ratio and the number of samples fetched meanwhile.
func (s *slowStore) expect(
	ctx context.Context, what string, j epochJob, paths []string, minHitPercent, maxFetched int,
) {
	s.Helper()
	hits := 0
	_, bytes := s.measure(ctx, func() { hits = j.run(ctx, s, paths) })
	fetched := int(bytes / sampleBytes)

	s.Logf("%s: %d%% of %d reads hit, and %d files were fetched", what, hits, len(paths), fetched)
	if hits < minHitPercent || fetched > maxFetched {
		s.Errorf("%s: want at least %d%% and at most %d files", what, minHitPercent, maxFetched)
	}
}

func (s *slowStore) announce(ctx context.Context, paths []string) []string {
	_, err := s.client.Prefetch(ctx, slices.Values(paths))
	s.check(err)
	return paths
}

// together runs two functions concurrently.
func (s *slowStore) together(ctx context.Context, a, b func()) {
	g := host.NewGroup(s.node, 0)
	s.check(g.Go(ctx, "other-job", func() error { a(); return nil }))
	b()
	s.check(g.Wait(ctx))
}

var (
	fastJob = epochJob{readers: trainingReaders}
	slowJob = epochJob{readers: 1, think: 200 * time.Millisecond} // takes minutes for an epoch
)

// TestPrefetchFollowsReads checks that only directories that are being read are prefetched, in
// proportion to the bytes read, and that what is never read is counted and evicted first.
func TestPrefetchFollowsReads(t *testing.T) {
	onCacheFor(t, 600, func(ctx context.Context, s *slowStore) {
		paths := s.declare(ctx, "set", 20, 100)
		s.expect(ctx, "two of the directories", fastJob, append(paths[:1:1], s.shuffled(paths[500:700])...), 50, 201)

		_, fetched := s.measure(ctx, func() {
			for _, path := range paths[1000:1030] {
				f, err := s.client.Open(ctx, path)
				s.check(err)
				_, err = f.ReadAt(make([]byte, 8), 0)
				s.check(err)
				s.check(f.Close())
			}
		})
		if fetched != 30*sampleBytes {
			t.Errorf("reading the headers of 30 files fetched %d bytes", fetched)
		}

		s.expect(ctx, "a sample", fastJob, paths[1980:], 0, 100)
		counters := &s.Worker(0).Store().Counters
		unread := counters.UnreadBytes.Load()
		if unread == 0 || counters.WastedBytes.Load() != 0 {
			t.Errorf("the sample left %d bytes unread, and %d were wasted", unread, counters.WastedBytes.Load())
		}

		s.check(s.node.Sleep(ctx, 2*time.Minute))
		fastJob.run(ctx, s, s.shuffled(paths[:500]))
		if left, wasted := counters.UnreadBytes.Load(), counters.WastedBytes.Load(); left != 0 || wasted != unread {
			t.Errorf("%d bytes are still unread and %d were wasted, want 0 and %d", left, wasted, unread)
		}
	})
}
