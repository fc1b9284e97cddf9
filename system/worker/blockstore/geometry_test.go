package blockstore

import (
	"hash/crc32"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/testenv"
)

// TestPagesTileTheFile checks that pages cover a file without gaps, never cross blocks, and have
// distinct record offsets that do not depend on the file's length.
func TestPagesTileTheFile(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 4))
	for _, blockSize := range []int64{
		1, 1000, chunkBytes, dfs.PageSizeBytes, dfs.PageSizeBytes + 1, 1_500_000, 3*dfs.PageSizeBytes - 1, 64 << 20,
	} {
		for range 20 {
			g := geometry{blockSize, 1 + random.Int64N(min(50*blockSize, 100<<20))}
			longer := geometry{blockSize, g.length + random.Int64N(1<<30)}
			record, pages := int64(0), map[uint32]int{}
			for at := int64(0); at < g.length; {
				block, page := g.locate(at)
				start, end := g.span(block, page)
				blockStart, blockEnd := g.blockSpan(block)
				if start != at || end <= start || end-start > dfs.PageSizeBytes ||
					start < blockStart || end > blockEnd {
					t.Fatalf("%+v: page %d of block %d, [%d,%d), does not start at %d", g, page, block, start, end, at)
				}

				if b, p := g.locate(end - 1); b != block || p != page {
					t.Fatalf("%+v: the last byte of page %d/%d lies in %d/%d", g, block, page, b, p)
				}

				next := g.recordOffset(block, page)
				if next <= record || (next-recordsStart)%recordBytes != 0 || next != longer.recordOffset(block, page) {
					t.Fatalf("%+v: the record of page %d/%d is at %d, the one before at %d",
						g, block, page, next, record)
				}

				record = next
				pages[block]++
				at = end
			}

			for block, n := range pages {
				if g.pagesIn(block) != n || n > g.pagesPerBlock() {
					t.Fatalf("%+v: block %d has %d pages, it says %d of %d",
						g, block, n, g.pagesIn(block), g.pagesPerBlock())
				}
			}
		}
	}
}

// TestGeometryLimits checks that invalid geometries are rejected and that the largest valid ones do
// not overflow.
func TestGeometryLimits(t *testing.T) {
	for _, g := range []geometry{
		{0, 1}, {-1, 1}, {math.MinInt64, 0}, {maxBlockBytes + 1, 0}, {1, -1}, {1, math.MaxUint32 + 1},
		{1 << 30, maxFileBytes + 1}, {1 << 20, math.MaxInt64},
	} {
		if g.valid() {
			t.Errorf("%+v is taken", g)
		}
	}

	for _, blockSize := range []int64{1, 1000, 1 << 20, 64<<20 + 1, maxBlockBytes} {
		g := geometry{blockSize: blockSize}
		g.length = g.maxLength()
		if !g.valid() {
			t.Errorf("%+v is refused", g)
		}

		block, page := g.locate(g.length - 1)
		if int64(block) != (g.length-1)/blockSize {
			t.Errorf("%+v: the last block, %d, does not fit its index", g, (g.length-1)/blockSize)
		}

		if _, end := g.span(block, page); end != g.length || g.recordOffset(block, page) < recordsStart {
			t.Errorf("%+v: the last page ends at %d, its record lies at %d", g, end, g.recordOffset(block, page))
		}
	}
}

// TestBlockAgainstMap compares a block's bitmap, page count, spans and checksums with a map, under
// random insertions and removals.
func TestBlockAgainstMap(t *testing.T) {
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 6))
		pages := 1 + random.IntN(150)
		g := geometry{200 * dfs.PageSizeBytes, 0}
		index := uint32(random.IntN(3))
		g.length = int64(index)*g.blockSize + int64(pages)*dfs.PageSizeBytes - random.Int64N(dfs.PageSizeBytes)
		b, model := &block{index: index}, map[int]pageChecksums{}
		for range 400 {
			page := random.IntN(pages)
			start, end := g.span(index, page)
			if random.IntN(3) == 0 {
				b.clear(g, page)
				delete(model, page)
			} else if _, held := model[page]; !held {
				var checksums pageChecksums
				for i := range (end - start + chunkBytes - 1) / chunkBytes {
					checksums[i] = random.Uint32()
				}
				b.set(g, page, &checksums, end-start)
				model[page] = checksums
			}

			if want := slices.Sorted(maps.Keys(model)); b.pages != len(model) || !slices.Equal(b.pageList(), want) {
				t.Fatalf("seed %d: %d pages %v, want %v", seed, b.pages, b.pageList(), want)
			}
			if _, held := model[page]; b.has(page) != held || b.has(page+pages+64) {
				t.Fatalf("seed %d: page %d is held: %v", seed, page, b.has(page))
			}
		}

		for page, checksums := range model {
			start, end := g.span(index, page)
			stored := b.pageInfo(g, page)
			chunks := int(end-start+chunkBytes-1) / chunkBytes
			if stored.start != start || stored.end != end || len(stored.checksums) < chunks ||
				!slices.Equal(stored.checksums[:chunks], checksums[:chunks]) {
				t.Fatalf("seed %d: page %d is [%d,%d) with %d sums, want [%d,%d) with %d",
					seed, page, stored.start, stored.end, len(stored.checksums), start, end, chunks)
			}
		}

		if _, end := b.span(g, pages-1); b.writtenEnd < end {
			t.Fatalf("seed %d: written up to %d, but writtenEnd is %d", seed, end, b.writtenEnd)
		}
	}
}

// TestCombinedChecksums checks that the checksum combined from chunks equals that of the whole
// data, and that verify detects missing checksums and flipped bits.
func TestCombinedChecksums(t *testing.T) {
	random := rand.New(rand.NewPCG(2, 2))
	data := make([]byte, 5*chunkBytes+17)
	for i := range data {
		data[i] = byte(random.Uint32())
	}

	for _, n := range []int{0, 1, chunkBytes - 1, chunkBytes, chunkBytes + 1, 3 * chunkBytes, len(data)} {
		checksums := checksumPage(data[:n])
		got, ok := verify(data[:n], checksums[:(n+chunkBytes-1)/chunkBytes])
		if want := crc32.Checksum(data[:n], castagnoli); !ok || got != want {
			t.Errorf("%d bytes: %08x, %v, want %08x", n, got, ok, want)
		}
		if n == 0 {
			continue
		}
		if _, ok := verify(data[:n], checksums[:(n-1)/chunkBytes]); ok {
			t.Errorf("%d bytes passed verification with a missing checksum", n)
		}

		at := random.IntN(n)
		data[at] ^= 4
		if _, ok := verify(data[:n], checksums[:]); ok {
			t.Errorf("%d bytes passed verification with a flipped bit at %d", n, at)
		}
		data[at] ^= 4
	}
}

// syncCountingFS counts, and optionally fails, the syncs of meta files below a directory.
type syncCountingFS struct {
	vfs.FS
	below string
	count atomic.Int64
	fail  atomic.Bool
}

func (s *syncCountingFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.OpenReadWrite(name, c, o...)
	if err == nil && strings.HasPrefix(name, s.below) && strings.HasSuffix(name, metaSuffix) {
		f = syncedFile{f, s}
	}
	return f, err
}

type syncedFile struct {
	vfs.File
	s *syncCountingFS
}

func (f syncedFile) Sync() error {
	f.s.count.Add(1)
	if f.s.fail.Load() {
		return syscall.EIO
	}
	return f.File.Sync()
}

// TestErasureIsSynced checks that committing unpersisted data on one tier also syncs the file's
// meta file on the other tiers, so that a crash cannot bring back erased blocks of an earlier write
// attempt. It also checks that the commit fails if that sync fails.
func TestErasureIsSynced(t *testing.T) { testenv.Virtual(t, testErasureIsSynced) }

func testErasureIsSynced(t *testing.T) {
	for _, broken := range []bool{false, true} {
		fs := &syncCountingFS{FS: vfs.NewMem(), below: "/SSD"}
		s := openStore(t, fs, 64<<20, 64<<20)
		ref := smallRef(1, 8*dfs.PageSizeBytes)
		if !s.Fill(t.Context(), ref, 0, pages(1)) || !s.space.evictOne(0, false) || s.TierOf(ref, 0) != 1 {
			t.Fatalf("block 0 lies on tier %d, want it on the lower one", s.TierOf(ref, 0))
		}

		before := fs.count.Load()
		fs.fail.Store(broken)
		w, err := s.NewWriter(*ref)
		if err != nil {
			t.Fatal(err)
		}

		if err := w.Append(t.Context(), ref.BlockSize, pages(4)); err != nil {
			t.Fatal(err)
		}

		_, err = w.Commit(t.Context(), false)
		w.Abort()
		if (err != nil) != broken || s.Has(ref, ref.BlockSize) == broken {
			t.Errorf("the lower tier is broken: %v; commit: %v, held: %v", broken, err, s.Has(ref, ref.BlockSize))
		}
		if fs.count.Load() == before {
			t.Error("the lower tier's records were not synced")
		}
	}
}
