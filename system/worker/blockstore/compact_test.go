package blockstore

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/testenv"
)

// hookFS calls next, if it is set, before the next read or write, and clears it. It is not safe for
// concurrent use.
type hookFS struct {
	vfs.FS
	next func()
}

func (h *hookFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	f, err := h.FS.OpenReadWrite(name, c, o...)
	return hookFile{f, h}, err
}

func (h *hookFS) callNext() {
	if next := h.next; next != nil {
		h.next = nil
		next()
	}
}

type hookFile struct {
	vfs.File
	fs *hookFS
}

func (f hookFile) ReadAt(p []byte, offset int64) (int, error) {
	f.fs.callNext()
	return f.File.ReadAt(p, offset)
}

func (f hookFile) WriteAt(p []byte, offset int64) (int, error) {
	f.fs.callNext()
	return f.File.WriteAt(p, offset)
}

// withFullTier runs test in virtual time, on a full tier whose evictor has yet to run. The victims
// are scattered over all segments, and the open one, which has the last files, is the sparsest.
func withFullTier(t *testing.T, test func(r *packRig, fs *hookFS, files int)) {
	r := newPackRig(t, 16<<20)
	fs := &hookFS{FS: vfs.NewMem()}
	r.fs = fs
	r.config.Policy = "lru"
	r.config.FillWait = time.Second
	r.config.WriteWait = 5 * time.Second
	r.config.Tiers[0].StallTimeout = disk.DefaultStallTimeout

	r.inVirtualTime(func() {
		// A short first segment makes the last one so long that its copies fill the spare space.
		files := 42
		r.fill(0, files)
		set := &r.index.packed.tiers[0]
		set.seal(set.open[newFiles])
		for ; r.tiers[0].Used()+16<<10 < r.tiers[0].Usable(); files++ {
			r.fill(files, files+1)
		}

		inOpen := set.open[newFiles].live
		if inOpen < 55 || inOpen > 59 {
			t.Fatalf("the open segment has %d files, want it nearly full: adjust the first one", inOpen)
		}

		for _, i := range rand.New(rand.NewPCG(1, 1)).Perm(files - inOpen) {
			r.hits(i, i+1)
		}
		r.hits(files-inOpen, files)
		for i := range inOpen * 3 / 10 {
			r.Free(dfs.InodeID(files-inOpen+i+1), 0)
		}

		test(r, fs, files)
		r.checkAccounts()
	})
}

func (r *packRig) advance(d time.Duration) { r.must(r.h.Sleep(r.t.Context(), d)) }

// TestSlowUserOfCompactedSegment checks that an operation that delays the removal of a compacted
// segment causes no further evictions, and that the evictor continues as soon as it ends.
func TestSlowUserOfCompactedSegment(t *testing.T) {
	testenv.Virtual(t, testSlowUserOfCompactedSegment)
}

func testSlowUserOfCompactedSegment(t *testing.T) {
	var want int
	withFullTier(t, func(r *packRig, _ *hookFS, _ int) {
		r.advance(time.Second)
		want = r.NumBlocks() * 99 / 100
	})

	for name, use := range map[string]func(r *packRig, files int){
		"read": func(r *packRig, files int) { r.hits(files-1, files) },
		"fill": func(r *packRig, files int) { r.fill(files, files+1) },
	} {
		for _, delay := range []time.Duration{evictInterval / 2, 9 * evictInterval / 2} {
			withFullTier(t, func(r *packRig, fs *hookFS, files int) {
				fs.next = func() { r.advance(delay) }
				use(r, files)
				r.advance(time.Millisecond)
				if r.NumBlocks() < want || r.tiers[0].OverHigh() {
					t.Errorf("a %s of %v left %d files, want %d: %v", name, delay, r.NumBlocks(), want, r.Tiers())
				}
			})
		}
	}
}

// TestHungReaderOfCompactedSegment checks that writers wait for a hung reader only for a bounded
// time, that the tier counts as stalled, and that it recovers.
func TestHungReaderOfCompactedSegment(t *testing.T) {
	testenv.Virtual(t, testHungReaderOfCompactedSegment)
}

func testHungReaderOfCompactedSegment(t *testing.T) {
	withFullTier(t, func(r *packRig, fs *hookFS, files int) {
		fs.next = func() {
			r.advance(time.Millisecond)
			began := r.h.Now()
			err := r.write(files, r.content(files), true)
			if took := r.h.Now().Sub(began); took > r.config.FillWait+r.config.WriteWait {
				t.Errorf("a write took %v: %v", took, err)
			}

			r.advance(time.Minute)
			if r.Stalled() == nil {
				t.Error("the tier is not stalled")
			}
		}
		r.hits(files-1, files)

		r.advance(time.Second)
		for i := files; i < 2*files; i++ {
			r.must(r.write(i, r.content(i), true))
		}
	})
}
