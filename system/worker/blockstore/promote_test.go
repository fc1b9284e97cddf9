package blockstore

import (
	"testing"
	"time"
)

// TestMeter: over 100 seconds the rate holds, also for blocks that are larger than a second's worth.
func TestMeter(t *testing.T) {
	for _, tt := range []struct{ rate, block, want int64 }{{10, 1, 1000}, {10, 10, 1000}, {10, 50, 1000}, {10, 4, 800}, {-1, 1, 0}} {
		var m meter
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

// TestHeat: which read makes a block hot.
func TestHeat(t *testing.T) {
	for name, tt := range map[string]struct {
		size, read int64
		pause      time.Duration
		want       int // 0: none
	}{
		"a small file":       {100, 100, 0, 3},
		"page by page":       {64 << 20, 1 << 20, 0, 3 * 64},
		"small reads":        {64 << 20, 1, 0, hotHeat},
		"a pass each minute": {1 << 20, 1 << 20, time.Minute, 0},
		"a pass each hour":   {1 << 20, 1 << 20, time.Hour, 0},
	} {
		b, got := &block{used: cost(tt.size)}, 0
		for i := 1; i < 5000 && got == 0; i++ {
			if b.warm(time.Unix(0, 0).Add(time.Duration(i)*tt.pause), tt.read) {
				got = i
			}
		}
		if got != tt.want {
			t.Errorf("%s: hot by read %d, want %d", name, got, tt.want)
		}
	}
}
