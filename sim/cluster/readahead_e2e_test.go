//go:build e2e

package cluster

import (
	"context"
	"fmt"
	"testing"
)

// TestColumnReads checks that reading one column of a wide file, after its footer, fetches at most
// three times the bytes that are read, and that reading it again uses the cache.
func TestColumnReads(t *testing.T) {
	const columns, footerBytes = 20, 64 << 10
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		for _, shape := range []struct{ groups, chunkBytes int64 }{
			{200, 5000}, {30, 110_000}, {8, 400_000}, {4, 1_100_000}, {1, 3_200_000}, {2, 9_000_000},
		} {
			for _, column := range []int64{0, 7} {
				for _, inPieces := range []bool{false, true} {
					name := fmt.Sprintf("%+v,column=%d,pieces=%v", shape, column, inPieces)
					f := s.openNew(ctx, name, shape.groups*columns*shape.chunkBytes+footerBytes)
					read := func() {
						_, err := f.ReadAt(make([]byte, footerBytes), f.Size()-footerBytes)
						s.check(err)

						for group := range shape.groups {
							offset := (group*columns + column) * shape.chunkBytes
							if inPieces {
								s.readInPieces(ctx, f, offset, shape.chunkBytes)
								continue
							}
							_, err := f.ReadAt(make([]byte, shape.chunkBytes), offset)
							s.check(err)
						}
					}

					requests, fetched := s.cost(ctx, read)
					ratio := float64(fetched) / float64(shape.groups*shape.chunkBytes)
					t.Logf("%s: %.2f times, %d requests", name, ratio, requests)
					if ratio > 3 {
						t.Errorf("%s: %.2f times the column was fetched, want at most 3", name, ratio)
					}

					// Pieces in another order may cause readahead that the first read did not.
					if _, again := s.cost(ctx, read); again > 0 && (!inPieces || again > fetched/2) {
						t.Errorf("%s: the second read fetched %d bytes", name, again)
					}
					s.check(f.Close())
				}
			}
		}
	})
}
