package oracle

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

// TestExcusedBlocks checks that the loss of a block is acceptable only if faults damaged that very
// block on every disk that held it.
func TestExcusedBlocks(t *testing.T) {
	l := Layout{File: dfs.FileVersion{Inode: 7, Version: 2}, Length: 150, BlockSize: 100}
	const a, b, c Disk = 0, 1, 2
	for name, tt := range map[string]struct {
		fault       func(o *Durability)
		unavailable []Disk
		want        []uint32
	}{
		"no fault":   {fault: func(*Durability) {}},
		"one holder": {fault: func(o *Durability) { o.RecordHit(l.File, a, 0, 150) }},
		"another disk": {fault: func(o *Durability) {
			o.RecordHit(l.File, a, 0, 150)
			o.RecordHit(l.File, c, 0, 150)
		}},
		"distinct blocks": {fault: func(o *Durability) {
			o.RecordHit(l.File, a, 99, 100)
			o.RecordHit(l.File, b, 100, 101)
		}},
		"another version": {fault: func(o *Durability) {
			o.RecordHit(l.File, a, 0, 150)
			o.RecordHit(dfs.FileVersion{Inode: 7}, b, 0, 150)
		}},
		"a retired disk": {fault: func(o *Durability) { o.RecordHit(l.File, a, 0, 150); o.Retire(b) }},
		"both holders": {fault: func(o *Durability) {
			o.RecordHit(l.File, a, 0, 150)
			o.RecordHit(l.File, b, 120, 121)
		}, want: []uint32{1}},
		"one hit, one unavailable": {fault: func(o *Durability) {
			o.RecordHit(l.File, a, 5, 6)
		}, unavailable: []Disk{b}, want: []uint32{0}},
	} {
		var o Durability
		for index := range l.Blocks() {
			o.RecordHolder(dfs.BlockID{File: l.File, Index: index}, a)
			o.RecordHolder(dfs.BlockID{File: l.File, Index: index}, b)
		}
		tt.fault(&o)
		if got := o.ExcusedBlocks(l, 2, tt.unavailable); !slices.Equal(got, tt.want) {
			t.Errorf("%s: blocks %v are excused, want %v", name, got, tt.want)
		}
	}
}
