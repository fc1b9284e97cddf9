package cluster

import (
	"context"
	"fmt"
	"io"
	"testing"
)

const streamBytesPerSecond = 20e6 // of a slowStore

// TestOneFileKeepsManyStreamsBusy checks that a reader is not held to a few streams.
func TestOneFileKeepsManyStreamsBusy(t *testing.T) {
	const size, leastStreams = 1 << 30, 15
	onSlowStore(t, 8*size, func(ctx context.Context, s *slowStore) {
		f := s.openNew(ctx, "read", size)
		seconds, fetched := s.measure(ctx, func() {
			_, err := io.Copy(io.Discard, f)
			s.check(err)
		})
		if streams := size / seconds / streamBytesPerSecond; fetched != size || streams < leastStreams {
			t.Errorf("a reader kept %.0f streams busy, and fetched %d bytes", streams, fetched)
		}
	})
}

func TestShardsAreFetchedAhead(t *testing.T) {
	const size, shards = 16 << 20, 3
	for _, c := range []struct {
		format      string
		shard       int
		read        int64
		wantFetched bool
	}{
		{"model-%05d-of-00003.safetensors", 1, size, true},
		{"pytorch_model-%05d-of-00003.bin", 1, size / 2, true},
		{"model-%05d-of-00003.safetensors", 1, 1 << 10, false},
		{"model-%05d-of-00003.safetensors", 2, size, false},
		{"train-%05d-of-00003.parquet", 1, size, false},
	} {
		onSlowStore(t, 1<<30, func(ctx context.Context, s *slowStore) {
			s.check(s.Store.Put(fmt.Sprintf("model-%05d-of-00004.safetensors", 2), 1, size))
			for i := range shards {
				s.check(s.Store.Put(fmt.Sprintf(c.format, i+1), 1, size)) // The namespace does not know them.
			}

			read := func(shard int, length int64) (fetched int64) {
				_, fetched = s.measure(ctx, func() {
					f, err := s.client.Open(ctx, "/"+fmt.Sprintf(c.format, shard))
					s.check(err)
					_, err = io.CopyN(io.Discard, f, length)
					s.check(err)
					s.check(f.Close())
				})
				return fetched
			}

			first, last := read(c.shard, c.read), read(shards, size)
			fetched, leftAlone := first == shards*size && last == 0, first <= size && last == size
			if c.wantFetched && !fetched || !c.wantFetched && !leftAlone {
				t.Errorf("%+v: the reads fetched %d and %d bytes", c, first, last)
			}
		})
	}
}
