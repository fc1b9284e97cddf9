package blockstore_test

import (
	"hash/crc32"
	"io"
	"os"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/testenv"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// TestLocate checks that an extent has the right location, data and checksums, and spans the
// adjacent cached pages of its block.
func TestLocate(t *testing.T) { testenv.Virtual(t, testLocate) }

func testLocate(t *testing.T) {
	n := newNode(vfs.NewMem())
	c := tiers(16, 64)
	c.PackBelowBytes = -1
	s := open(t, n, c)
	short, long := ref(1, 100<<10, 4*mib), ref(2, 9*mib+70_000, 4*mib)
	fill(t, s, short, 0, short.Length)
	fill(t, s, long, 0, 3*mib)
	fill(t, s, long, 4*mib, long.Length)
	odd := ref(3, 3*mib, mib+mib/2)
	fill(t, s, odd, 0, odd.Length)

	for _, tt := range []struct {
		name             string
		ref              *blockstore.Ref
		at, offset, size int64 // size is 0 if no extent is expected
	}{
		{"a small file", short, 0, 0, short.Length},
		{"from within a page", short, 70_000, 0, short.Length},
		{"up to a hole", long, 0, 0, 3 * mib},
		{"the hole", long, 3 * mib, 0, 0},
		{"a whole block", long, 5*mib + 1, 4 * mib, 4 * mib},
		{"the last block", long, 9 * mib, 8 * mib, long.Length - 8*mib},
		{"the end", long, long.Length, 0, 0},
		{"before the beginning", long, -1, 0, 0},
		{"different block size", ref(1, short.Length, 8*mib), 0, 0, 0},
		{"length beyond the cached file", ref(1, 200<<10, 4*mib), 0, 0, 0},
		{"block size not a multiple of the page size", odd, 0, 0, 0},
		{"an unknown file", ref(9, mib, 4*mib), 0, 0, 0},
	} {
		part, ok := s.Locate(tt.ref, tt.at)
		if ok != (tt.size > 0) || part.Length != tt.size || part.Offset != tt.offset {
			t.Errorf("%s: %v, %d bytes at %d; want %d at %d", tt.name, ok, part.Length, part.Offset, tt.size, tt.offset)
			continue
		}
		if !ok {
			continue
		}

		f, err := n.fs.Open(part.Path)
		must(t, err)
		got := make([]byte, part.Length)
		if _, err := f.ReadAt(got, part.Offset); err != nil && err != io.EOF {
			t.Errorf("%s: %v", tt.name, err)
		}

		must(t, f.Close())
		if string(got) != string(content(tt.ref.File.Inode, part.Offset, part.Length)) {
			t.Errorf("%s: the extent has the wrong data", tt.name)
		}

		for i, sum := range part.Checksums {
			chunk := got[i*blockstore.ChunkBytes : min((i+1)*blockstore.ChunkBytes, len(got))]
			if crc32.Checksum(chunk, crc32.MakeTable(crc32.Castagnoli)) != sum {
				t.Errorf("%s: wrong checksum of chunk %d", tt.name, i)
			}
		}

		if want := (tt.size + blockstore.ChunkBytes - 1) / blockstore.ChunkBytes; int64(len(part.Checksums)) != want {
			t.Errorf("%s: %d sums, want %d", tt.name, len(part.Checksums), want)
		}
	}
}

// TestFreeWithOpenReader checks that Free releases disk space even while a short-circuit reader has
// the data file open.
func TestFreeWithOpenReader(t *testing.T) { testenv.Virtual(t, testFreeWithOpenReader) }

func testFreeWithOpenReader(t *testing.T) {
	c := tiers(64)
	c.Tiers[0].Dir = t.TempDir()
	s := open(t, host.NewReal(), c)
	for name, r := range map[string]*blockstore.Ref{"a block": ref(1, 3*mib+5, 4*mib), "blocks": ref(2, 9*mib, 4*mib)} {
		fill(t, s, r, 0, r.Length)
		part, ok := s.Locate(r, 0)
		if !ok {
			t.Fatalf("%s: not held", name)
		}

		f, err := os.Open(part.Path)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()

		taken := func() int64 {
			info, err := f.Stat()
			if err != nil {
				t.Fatal(err)
			}
			return info.Sys().(*syscall.Stat_t).Blocks * 512
		}

		before := taken()
		s.Free(r.File.Inode, 0)

		if _, err := os.Stat(part.Path); before < r.Length || taken() > 4096 || !os.IsNotExist(err) {
			// The check allows 4096 bytes because hole punching only zeroes a partial last disk
			// block.
			t.Errorf("%s: %d bytes on the disk, %d after Free; its name: %v", name, before, taken(), err)
		}
	}
}
