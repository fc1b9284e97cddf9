package client_test

import (
	"bytes"
	"context"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	pb "github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

const localChunk = 64 << 10

// localFile returns an open file that can be read by short-circuit reads. Its worker describes the
// cache file in extents of partBytes bytes.
func localFile(
	t *testing.T, h host.Host, ctx context.Context, size, partBytes int,
) (*cluster, *client.Client, *client.File, []byte) {
	t.Helper()
	c := newCluster(t, 1)
	cl := c.newClientOn(h, c.address)
	data := content(9, size)
	if err := cl.WriteFile(c.ctx, "/f", data, client.WithBlockSize(8<<20),
		client.WithWriteType(dfs.WriteCacheThrough)); err != nil {
		t.Fatal(err)
	}

	path := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}

	c.workers[0].setExtents(func(q *pb.OpenLocalRequest) *pb.OpenLocalResponse {
		from := int(q.Offset) / partBytes * partBytes
		part := data[from:min(from+partBytes, size)]
		got := &pb.OpenLocalResponse{Path: path, Offset: int64(from), Length: int64(len(part)), ChunkBytes: localChunk}
		for at := 0; at < len(part); at += localChunk {
			got.Checksums = append(got.Checksums,
				crc32.Checksum(part[at:min(at+localChunk, len(part))], crc32.MakeTable(crc32.Castagnoli)))
		}
		return got
	})

	f, err := cl.Open(ctx, "/f")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	return c, cl, f, data
}

// TestShortCircuitClose checks that a cache file that is opened during Close is not leaked.
func TestShortCircuitClose(t *testing.T) { testenv.Virtual(t, testShortCircuitClose) }

func testShortCircuitClose(t *testing.T) {
	c, cl, f, data := localFile(t, host.NewReal(), t.Context(), 1<<20, 256<<10)
	tell := c.workers[0].here
	var asked atomic.Int32
	c.workers[0].setExtents(func(q *pb.OpenLocalRequest) *pb.OpenLocalResponse {
		if asked.Add(1) == 2 {
			if err := f.Close(); err != nil {
				t.Error(err)
			}
		}
		return tell(q)
	})

	p := make([]byte, len(data))
	if n, err := f.ReadRange(c.ctx, p, 0); err != nil || !bytes.Equal(p[:n], data) {
		t.Errorf("ReadRange during Close: wrong data (%d bytes), err = %v", n, err)
	}
	if n := client.OpenParts(cl); n != 0 || asked.Load() < 2 {
		t.Errorf("%d cache files are open after Close; %d lookups", n, asked.Load())
	}
}

// TestShortCircuitCancel checks that short-circuit reads end with their context.
func TestShortCircuitCancel(t *testing.T) { testenv.Virtual(t, testShortCircuitCancel) }

func testShortCircuitCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	_, _, f, data := localFile(t, host.NewReal(), ctx, 8<<20, 8<<20)
	p := make([]byte, 10)
	if _, err := f.ReadAt(p, 5); err != nil {
		t.Fatal(err)
	}

	ended, end := context.WithCancel(t.Context())
	end()
	if _, err := f.ReadRange(ended, p, 5); !dfs.IsKind(err, dfs.Canceled) {
		t.Errorf("ReadRange with a canceled context = %v, want Canceled", err)
	}

	written := 0
	n, err := f.WriteTo(writerFunc(func(b []byte) (int, error) {
		written += len(b)
		cancel()
		return len(b), nil
	}))
	if !dfs.IsKind(err, dfs.Canceled) || n != int64(written) || written > len(data)/2 {
		t.Errorf("WriteTo wrote %d bytes and returned %d, %v; want an early Canceled", written, n, err)
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }

// slowDisk calls a hook during each read.
type slowDisk struct {
	*host.Real
	during func(offset int64)
}

func (d *slowDisk) OpenFile(name string) (host.ReadOnlyFile, error) {
	f, err := d.Real.OpenFile(name)
	return slowFile{f, d}, err
}

type slowFile struct {
	host.ReadOnlyFile
	d *slowDisk
}

func (f slowFile) ReadAt(p []byte, offset int64) (int, error) {
	f.d.during(offset)
	return f.ReadOnlyFile.ReadAt(p, offset)
}

// TestShortCircuitConcurrent checks that readers of different extents do not close each other's
// files.
func TestShortCircuitConcurrent(t *testing.T) { testenv.Virtual(t, testShortCircuitConcurrent) }

func testShortCircuitConcurrent(t *testing.T) {
	d := &slowDisk{Real: host.NewReal(), during: func(int64) {}}
	_, cl, f, data := localFile(t, d, t.Context(), 1<<20, 256<<10)
	var once sync.Once
	read := func(at int) {
		p := make([]byte, 1000)
		if n, err := f.ReadAt(p, int64(at)); err != nil || !bytes.Equal(p[:n], data[at:at+len(p)]) {
			t.Errorf("at %d: %d bytes, %v", at, n, err)
		}
	}

	d.during = func(offset int64) {
		if offset == 0 {
			once.Do(func() { read(600_000) })
		}
	}

	read(0)
	read(600_000)
	if s := cl.Stats(); s.BytesLocal != 3000 {
		t.Errorf("BytesLocal = %d, want 3000", s.BytesLocal)
	}
	if n := client.OpenParts(cl); n != 1 {
		t.Errorf("%d cache files are open, want 1", n)
	}
}

// TestScatteredReadsAskOncePerBlock checks that a file keeps the places of all its blocks, with one
// descriptor.
func TestScatteredReadsAskOncePerBlock(t *testing.T) {
	testenv.Virtual(t, testScatteredReadsAskOncePerBlock)
}

func testScatteredReadsAskOncePerBlock(t *testing.T) {
	const blocks, blockBytes = 3, 8 << 20
	c, cl, f, data := localFile(t, host.NewReal(), t.Context(), blocks*blockBytes, blockBytes)
	tell := c.workers[0].here
	var asked atomic.Int32
	c.workers[0].setExtents(func(q *pb.OpenLocalRequest) *pb.OpenLocalResponse {
		asked.Add(1)
		return tell(q)
	})

	p := make([]byte, 4096)
	for i := range 100 {
		at := i * 2711 * len(p) % len(data)
		if _, err := f.ReadAt(p, int64(at)); err != nil || !bytes.Equal(p, data[at:at+len(p)]) {
			t.Fatalf("wrong bytes at %d, error %v", at, err)
		}
	}
	if asked.Load() != blocks || cl.Stats().BytesLocal != 100*4096 || client.OpenParts(cl) != 1 {
		t.Errorf("%d calls, %d local bytes, %d open files", asked.Load(), cl.Stats().BytesLocal, client.OpenParts(cl))
	}
}

// TestShortCircuitInvalidExtents checks that an inconsistent extent causes a fallback to streaming.
func TestShortCircuitInvalidExtents(t *testing.T) {
	testenv.Virtual(t, testShortCircuitInvalidExtents)
}

func testShortCircuitInvalidExtents(t *testing.T) {
	c, cl, _, data := localFile(t, host.NewReal(), t.Context(), 300_000, 1<<20)
	tell := c.workers[0].here
	for name, change := range map[string]func(*pb.OpenLocalResponse){
		"huge chunks":       func(r *pb.OpenLocalResponse) { r.ChunkBytes, r.Checksums = 1<<60, r.Checksums[:1] },
		"no chunks":         func(r *pb.OpenLocalResponse) { r.ChunkBytes = 0 },
		"too few checksums": func(r *pb.OpenLocalResponse) { r.Checksums = r.Checksums[1:] },
		"starts too late":   func(r *pb.OpenLocalResponse) { r.Offset += localChunk },
		"unaligned offset":  func(r *pb.OpenLocalResponse) { r.Offset += 5 },
		"negative length":   func(r *pb.OpenLocalResponse) { r.Length = -1 },
		"maximum length":    func(r *pb.OpenLocalResponse) { r.Length = 1<<63 - 1 },
		"directory":         func(r *pb.OpenLocalResponse) { r.Path = filepath.Dir(r.Path) },
		"missing file":      func(r *pb.OpenLocalResponse) { r.Path += "x" },
		"more than there is": func(r *pb.OpenLocalResponse) {
			r.Length += localChunk
			r.Checksums = append(r.Checksums, 1)
		},
	} {
		var asked atomic.Bool
		read := func(change func(*pb.OpenLocalResponse)) {
			c.workers[0].setExtents(func(q *pb.OpenLocalRequest) *pb.OpenLocalResponse {
				r := tell(q)
				change(r)
				asked.Store(true)
				return r
			})

			f, err := cl.Open(c.ctx, "/f")
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()

			p := make([]byte, 1000)
			if n, err := f.ReadAt(p, 77); err != nil || !bytes.Equal(p[:n], data[77:1077]) {
				t.Errorf("%s: %d bytes, %v", name, n, err)
			}
		}

		cl = c.newClientOn(host.NewReal(), c.address) // After a failure, a client asks for no place for a while.

		asked.Store(false)
		before := cl.Stats().BytesLocal
		read(change)

		if !asked.Load() || (cl.Stats().BytesLocal != before) != (name == "more than there is") {
			// Of the invalid extents, only the one that is too long may still be read locally,
			// because its first chunks are valid.
			t.Errorf("%s: place requested = %v, %d bytes read locally",
				name, asked.Load(), cl.Stats().BytesLocal-before)
		}
	}
}
