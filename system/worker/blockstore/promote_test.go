package blockstore

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/system/testenv"
)

// TestMoveLimiter checks how many bytes moveLimiter admits in 100 seconds, including for blocks
// larger than one second's allowance.
func TestMoveLimiter(t *testing.T) {
	for _, tt := range []struct{ rate, block, want int64 }{
		{10, 1, 1000}, {10, 10, 1000}, {10, 50, 1000}, {10, 4, 800}, {-1, 1, 0},
	} {
		var m moveLimiter
		moved := int64(0)
		for tick := range int64(1000) {
			for m.allows(time.UnixMilli(tick*100), tt.rate, tt.block) {
				m.spent += tt.block
				moved += tt.block
			}
		}

		if moved != tt.want {
			t.Errorf("%+v: %d bytes moved", tt, moved)
		}
	}
}

// TestHotness checks after how many reads a block becomes hot.
func TestHotness(t *testing.T) {
	for name, tt := range map[string]struct {
		size, read int64
		pause      time.Duration
		want       int // number of reads until the block is hot, or 0 for never
	}{
		"a small file":       {100, 100, 0, 3},
		"page by page":       {64 << 20, 1 << 20, 0, 3 * 64},
		"small reads":        {64 << 20, 1, 0, hotThreshold},
		"a pass each minute": {1 << 20, 1 << 20, time.Minute, 0},
		"a pass each hour":   {1 << 20, 1 << 20, time.Hour, 0},
	} {
		b, got := &block{used: diskUsage(tt.size)}, 0
		for i := 1; i < 5000 && got == 0; i++ {
			if b.addHotness(time.Unix(0, 0).Add(time.Duration(i)*tt.pause), tt.read) {
				got = i
			}
		}
		if got != tt.want {
			t.Errorf("%s: hot by read %d, want %d", name, got, tt.want)
		}
	}
}

// onSlowTier returns a store with an empty fast tier and one page on the slow tier.
func onSlowTier(t *testing.T) (*Store, *Ref) {
	s := openStore(t, vfs.NewMem(), 4<<20, 64<<20)
	ref := smallRef(1, 1<<20)
	if !s.tiers[0].Reserve(4<<20) || !s.Fill(t.Context(), ref, 0, pages(1)) || s.TierOf(ref, 0) != 1 {
		t.Fatal("the page is not on the slow tier")
	}
	s.tiers[0].Release(4 << 20)
	return s, ref
}

// TestPromotionDeferred checks that a hot block that cannot be moved is not charged to the rate
// limit, and is promoted once it can be.
func TestPromotionDeferred(t *testing.T) { testenv.Virtual(t, testPromotionDeferred) }

func testPromotionDeferred(t *testing.T) {
	for name, hold := range map[string]func(f *file, n int){
		"being read":     func(f *file, n int) { f.blocks.get(0).refs = n },
		"in passthrough": func(f *file, n int) { f.pairs[1].passthroughGrants = n },
		"not persisted":  func(f *file, n int) { f.persisted = n == 0 },
	} {
		s, ref := onSlowTier(t)
		f := s.fileOf(1)
		set := func(n int) { s.index.mu.Lock(); defer s.index.mu.Unlock(); hold(f, n) }
		set(1)

		for range 5 {
			if s.RecordRead(ref, 0, ref.Length) || s.Promote(ref, 0) || s.space.promoteLimiter.spent != 0 {
				t.Fatalf("%s: the block was promoted or charged", name)
			}
		}

		set(0)
		hot := s.RecordRead(ref, 0, ref.Length)
		hot = hot || s.RecordRead(ref, 0, ref.Length)
		if !hot || !s.Promote(ref, 0) {
			// The condition reads a second time because the block's hotness may just have been
			// halved at a minute boundary.
			t.Errorf("%s: the block was not promoted afterwards", name)
		}

		if s.RecordRead(ref, 0, ref.Length) || f.blocks.get(0).hotness != 0 {
			t.Errorf("%s: hotness was not reset by the promotion", name)
		}
	}
}

// TestPromoteUnknownBlocks checks that references to uncached blocks cause no promotion.
func TestPromoteUnknownBlocks(t *testing.T) { testenv.Virtual(t, testPromoteUnknownBlocks) }

func testPromoteUnknownBlocks(t *testing.T) {
	s, ref := onSlowTier(t)
	otherBlocks := *ref
	otherBlocks.BlockSize *= 2
	for unknown, offset := range map[*Ref]int64{smallRef(2, 1<<20): 0, &otherBlocks: 0, smallRef(1, 8<<20): 4 << 20} {
		for range 5 {
			if s.RecordRead(unknown, offset, 1<<20) || s.Promote(unknown, offset) {
				t.Errorf("%+v at %d", unknown, offset)
			}
		}
	}
}

// TestPromotionWithoutDemotion checks that disabling demotion does not disable promotion.
func TestPromotionWithoutDemotion(t *testing.T) { testenv.Virtual(t, testPromotionWithoutDemotion) }

func testPromotionWithoutDemotion(t *testing.T) {
	s, ref := onSlowTier(t)
	s.index.mu.Lock()
	s.config.DemoteBytesPerSecond = -1
	s.index.mu.Unlock()
	if !s.Promote(ref, 0) {
		t.Fatal("the block was not promoted")
	}
	if !s.space.evictOne(0, false) || s.Has(ref, 0) {
		t.Error("the victim was not dropped")
	}
}
