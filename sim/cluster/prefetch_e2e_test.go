//go:build e2e

package cluster

import (
	"context"
	"io"
	"slices"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// TestKnownOrder reads a training set of twice the size of the cache in an announced order.
// A read counts as a hit unless its file had to be fetched for it.
func TestKnownOrder(t *testing.T) {
	capacity := int64(trainingSet.Files) * trainingSet.Size / 2
	capacity += capacity / 4 // for dead records
	onSlowStore(t, capacity, func(ctx context.Context, s *slowStore) {
		orders := [][]string{s.shuffle(), s.shuffle(), s.shuffle(), s.shuffle()}
		began := s.Store.Counts().ReadBytes
		_, err := s.client.Prefetch(ctx, slices.Values(slices.Concat(orders...)))
		s.check(err)

		for _, names := range orders {
			if speedup, _ := s.epoch(ctx, names); speedup < 3 {
				t.Error("want 3 times the direct rate")
			}
		}

		reads := len(orders) * trainingSet.Files
		hits := 100 - 100*float64(s.Store.Counts().ReadBytes-began)/float64(trainingSet.Size)/float64(reads)
		optimum := 100 * float64(beladyHits(slices.Concat(orders...), trainingSet.Files/2)) / float64(reads)
		t.Logf("the hit ratio is %.1f%%, and Belady's is %.1f%%", hits, optimum)
		if hits < optimum-5 {
			t.Error("want at most 5 points less")
		}
	})
}

// TestReadahead checks that sequential reads keep many requests in flight and fetch nothing twice,
// even if the cache is full, and that random reads fetch only their
// own pages.
func TestReadahead(t *testing.T) {
	const size = 320 << 20
	onSlowStore(t, 256<<20, func(ctx context.Context, s *slowStore) {
		open := func(name string) *client.File {
			s.check(s.Store.Put(name, 1, size))
			f, err := s.client.Open(ctx, "/"+name, client.WithSyncInterval(0))
			s.check(err)
			return f
		}

		page := make([]byte, dfs.PageSizeBytes)
		f := open("random")
		const randomReads = 20
		if _, fetched := s.measure(ctx, func() {
			for _, i := range s.rng.Perm(size / len(page))[:randomReads] {
				_, err := f.ReadAt(page, int64(i*len(page)))
				s.check(err)
			}
		}); fetched > 2*randomReads*dfs.PageSizeBytes {
			t.Errorf("%d random reads of a page fetched %d bytes", randomReads, fetched)
		}

		for _, name := range []string{"Read", "ReadAt"} {
			f := open(name)
			r := map[string]io.Reader{"Read": struct{ io.Reader }{f}, "ReadAt": io.NewSectionReader(f, 0, size)}[name]
			seconds, fetched := s.measure(ctx, func() {
				_, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, r, page)
				s.check(err)
			})
			if rate := size / seconds / 1e6; rate < 100 || fetched > size+size/20 {
				t.Errorf("%s: %.0f MB/s with %d bytes fetched, want 100 MB/s and %d", name, rate, fetched, size)
			}
		}
	})
}

// TestTreePrefetch checks that what is prefetched stays in proportion to what is read.
func TestTreePrefetch(t *testing.T) {
	all := trainingSet.Files
	for reads, limit := range map[int]int{10: 10, all / 100: all / 10, all: all} {
		onSlowStore(t, 1<<30, func(ctx context.Context, s *slowStore) {
			if speedup, fetched := s.epoch(ctx, s.shuffle()[:reads]); fetched > limit || (reads == all && speedup < 3) {
				t.Errorf("%d reads: want at most %d files fetched, and a whole epoch at 3 times the direct rate",
					reads, limit)
			}
		})
	}
}
