package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/workloads"
)

// openNew puts a file into the store, and opens it.
func (s *slowStore) openNew(ctx context.Context, name string, size int64) *client.File {
	s.check(s.Store.Put(name, 1, size))
	f, err := s.client.Open(ctx, "/"+name, client.WithSyncInterval(0))
	s.check(err)
	return f
}

// cost returns the requests and bytes that work causes at the store.
func (s *slowStore) cost(ctx context.Context, work func()) (requests, fetched int64) {
	before := s.Store.Counts().Requests
	_, fetched = s.measure(ctx, work)
	return int64(s.Store.Counts().Requests - before), fetched
}

// readInPieces reads a range as a kernel does: four requests at a time, which may overtake each
// other.
func (s *slowStore) readInPieces(ctx context.Context, f *client.File, offset, length int64) {
	const pieceBytes, atOnce = 256 << 10, 4
	for end := offset + length; offset < end; offset += atOnce * pieceBytes {
		read := func(piece int) error {
			at := offset + int64(piece)*pieceBytes
			_, err := f.ReadAt(make([]byte, max(min(pieceBytes, end-at), 0)), at)
			return err
		}

		order := s.rng.Perm(atOnce)
		if offset == 0 { // The kernel waits for the first request.
			s.check(read(0))
			order = []int{1, 2, 3}
		}

		s.check(workloads.Parallel(ctx, s.node, len(order), len(order), func(_ context.Context, i int) error {
			return read(order[i])
		}))
	}
}

// TestSequentialRequests checks that a cold sequential read costs one request for its first page
// and one for each 4 MiB, however it is made, and that it leaves the file cached.
func TestSequentialRequests(t *testing.T) {
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		drain := func(r io.Reader, bufferBytes int) {
			_, err := io.CopyBuffer(struct{ io.Writer }{io.Discard}, struct{ io.Reader }{r}, make([]byte, bufferBytes))
			s.check(err)
		}
		methods := []struct {
			name string
			read func(*client.File)
		}{
			{"Read", func(f *client.File) { drain(f, 32<<10) }},
			{"ReadAt", func(f *client.File) { drain(io.NewSectionReader(f, 0, f.Size()), 100_000) }},
			{"WriteTo", func(f *client.File) { _, err := f.WriteTo(io.Discard); s.check(err) }},
			{"one ReadAt", func(f *client.File) { _, err := f.ReadAt(make([]byte, f.Size()), 0); s.check(err) }},
			{"out of order", func(f *client.File) { s.readInPieces(ctx, f, 0, f.Size()) }},
		}

		for _, size := range []int64{3 << 20, 40 << 20} {
			for _, m := range methods {
				f := s.openNew(ctx, fmt.Sprint(m.name, size), size)
				requests, fetched := s.cost(ctx, func() { m.read(f) })
				t.Logf("%s of %d MiB: %d requests", m.name, size>>20, requests)

				most := 1 + (size+4<<20-1)/(4<<20)
				if m.name == "out of order" { // The count depends on the order in which requests arrive.
					most++
				}
				if requests > most || fetched != size {
					t.Errorf("%s: %d requests for %d bytes, want at most %d for %d",
						m.name, requests, fetched, most, size)
				}
				s.check(f.Close())
			}
		}
	})
}

// TestReadersOfOneFile checks that readers of different parts of one open file each get readahead,
// and together leave the file cached.
func TestReadersOfOneFile(t *testing.T) {
	const readers, part = 4, 32 << 20
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		f := s.openNew(ctx, "shared", readers*part)
		requests, fetched := s.cost(ctx, func() {
			s.check(workloads.Parallel(ctx, s.node, readers, readers, func(ctx context.Context, i int) error {
				s.readInPieces(ctx, f, int64(i)*part, part)
				return nil
			}))
		})

		t.Logf("%d requests, %d bytes", requests, fetched)
		if most := int64(readers * (8 + part/(4<<20))); requests > most || fetched > f.Size()+readers<<20 {
			t.Errorf("%d requests for %d bytes, want at most %d for %d", requests, fetched, most, f.Size())
		}

		status, err := s.client.Stat(ctx, "/shared", client.WithLocations())
		s.check(err)
		if status.CachedBytes != f.Size() {
			t.Errorf("%d bytes of %d are cached", status.CachedBytes, f.Size())
		}
	})
}

// TestShortJumps checks that small reads that lie close together soon fetch whole pages, which are
// then cached.
func TestShortJumps(t *testing.T) {
	const pages, readBytes = 16, 8192
	const size = pages * dfs.PageSizeBytes
	onSlowStore(t, 512<<20, func(ctx context.Context, s *slowStore) {
		for _, c := range []struct {
			name        string
			first, step int64
		}{
			{"tar", 0, 115_000}, {"from the middle", 3 << 20, 300_000}, {"tac", size - readBytes, -readBytes},
		} {
			f := s.openNew(ctx, c.name, size)
			requests, _ := s.cost(ctx, func() {
				for at := c.first; 0 <= at && at+readBytes <= size; at += c.step {
					_, err := f.ReadAt(make([]byte, readBytes), at)
					s.check(err)
				}
			})

			_, missing := s.cost(ctx, func() { _, err := f.WriteTo(io.Discard); s.check(err) })
			if requests > pages+10 || missing > size/2 {
				t.Errorf("%s: %d requests for %d pages left %d bytes uncached", c.name, requests, pages, missing)
			}
			s.check(f.Close())
		}

		// At two reads for each page, whole pages would save too few requests.
		f := s.openNew(ctx, "wide", size)
		_, fetched := s.cost(ctx, func() {
			for at := int64(3 << 20); at+readBytes <= size; at += 500_000 {
				_, err := f.ReadAt(make([]byte, readBytes), at)
				s.check(err)
			}
		})
		if fetched > size/8 {
			t.Errorf("wide jumps fetched %d bytes", fetched)
		}
		s.check(f.Close())
	})
}

// TestHeadersEarnNoPrefetch checks that reading the first parts of files fetches no other files.
func TestHeadersEarnNoPrefetch(t *testing.T) {
	onSlowStore(t, 64<<20, func(ctx context.Context, s *slowStore) {
		names := s.shuffle()[:100]
		_, fetched := s.cost(ctx, func() {
			for _, name := range names {
				f, err := s.client.Open(ctx, name)
				s.check(err)
				_, err = f.ReadAt(make([]byte, trainingSet.Size/2), 0)
				s.check(err)
				s.check(f.Close())
			}
		})

		if want := int64(len(names)) * trainingSet.Size; fetched != want {
			t.Errorf("%d bytes were fetched, want %d", fetched, want)
		}
	})
}

// TestIdleFileHoldsNoBuffers checks that a file that stays open gives up its streams, and that
// reading can continue afterwards.
func TestIdleFileHoldsNoBuffers(t *testing.T) {
	onSlowStore(t, 64<<20, func(ctx context.Context, s *slowStore) {
		f := s.openNew(ctx, "idle", 8<<20)
		for range 2 {
			_, err := io.CopyN(io.Discard, f, 1500_000)
			s.check(err)
			active := s.client.Stats().ReadBufferBytes

			s.check(s.node.Sleep(ctx, time.Minute))
			if idle := s.client.Stats().ReadBufferBytes; active == 0 || idle != 0 {
				t.Errorf("%d bytes are held while reading and %d when idle, want some and none", active, idle)
			}
		}
	})
}

// TestCopyOfCachedFile checks that Copy fetches only what is not cached, and needs no access to the
// object of a cached file.
func TestCopyOfCachedFile(t *testing.T) {
	const size = 4 << 20
	for _, workers := range []int{1, 3} {
		onSlowCluster(t, workers, 64<<20, func(ctx context.Context, s *slowStore) {
			copyTo := func(target string, wantFetched int64) {
				_, fetched := s.cost(ctx, func() {
					s.check(s.client.Copy(ctx, "/source", "/"+target, client.WithWriteType(dfs.WriteThrough)))
				})
				if fetched > wantFetched || !s.Store.HasContent(target, 1, size) {
					t.Errorf("%d workers: %s has the wrong content, or fetched %d bytes", workers, target, fetched)
				}
			}

			f := s.openNew(ctx, "source", size)
			s.cost(ctx, func() { _, err := f.ReadAt(make([]byte, 100), 0); s.check(err) })
			if workers == 1 {
				copyTo("partly", size-dfs.PageSizeBytes)
			}

			s.cost(ctx, func() { _, err := f.WriteTo(io.Discard); s.check(err) })
			defer s.Store.Break("source", dfs.Unavailable)()
			for i := range 4 {
				copyTo(fmt.Sprint("copy", i), 0)
			}
		})
	}
}

// TestCopyBypassesClient checks that Copy reads no data, even if only the cache has the source.
func TestCopyBypassesClient(t *testing.T) {
	onSlowStore(t, 64<<20, func(ctx context.Context, s *slowStore) {
		data := bytes.Repeat([]byte("forebay"), 500_000)
		s.check(s.client.WriteFile(ctx, "/source", data, client.WithWriteType(dfs.WriteCacheThrough)))

		copyTo := func(target string) {
			before := s.client.Stats().BytesRead
			s.check(s.client.Copy(ctx, "/source", target, client.WithWriteType(dfs.WriteCacheThrough)))
			if read := s.client.Stats().BytesRead - before; read != 0 {
				t.Errorf("copying to %s read %d bytes, want 0", target, read)
			}
			if got, err := s.client.ReadFile(ctx, target); err != nil || !bytes.Equal(got, data) {
				t.Errorf("%s has %d bytes that differ from the source: %v", target, len(got), err)
			}
		}

		copyTo("/copy")
		s.check(admin.For(s.client).UpdateMount(ctx, "/", admin.MountUpdate{SyncInterval: new(time.Minute)}))
		copyTo("/synced")
		s.check(s.Store.On(s.node).Remove(ctx, "source"))
		copyTo("/rescued")
	})
}
