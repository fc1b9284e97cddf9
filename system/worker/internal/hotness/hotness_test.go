package hotness

import (
	"math/rand/v2"
	"testing"

	"github.com/forebay/forebay/system/proto"
)

// TestSketch checks that hot files are found among many cold ones, in order, and that counts are
// never overestimated.
func TestSketch(t *testing.T) {
	for name, tt := range map[string]struct {
		hot  map[uint64]int
		cold int
		want []uint64
	}{
		"nothing":        {},
		"only cold":      {cold: 10_000},
		"one":            {hot: map[uint64]int{1: 1000}, cold: 20_000, want: []uint64{1}},
		"in order":       {hot: map[uint64]int{1: 1000, 2: 3000, 3: 2000}, cold: 20_000, want: []uint64{2, 3, 1}},
		"without others": {hot: map[uint64]int{1: MinBytes - 1, 2: MinBytes}, want: []uint64{2}},
	} {
		var reads []uint64
		for id, n := range tt.hot {
			for range n {
				reads = append(reads, id)
			}
		}

		for i := range tt.cold {
			reads = append(reads, uint64(1000+i))
		}

		rand.New(rand.NewPCG(1, 2)).Shuffle(len(reads), func(i, j int) { reads[i], reads[j] = reads[j], reads[i] })
		var s Sketch
		for _, id := range reads {
			s.Add(&proto.FileRef{Inode: id, MountId: 7, UfsPath: "f"}, 1)
		}

		got := s.Take()
		if len(got) != len(tt.want) {
			t.Errorf("%s: %v", name, got)
			continue
		}

		for i, h := range got {
			if h.Inode != tt.want[i] || h.Bytes > int64(tt.hot[h.Inode]) || h.Bytes < int64(tt.hot[h.Inode])/3 ||
				h.MountId != 7 || h.UfsPath != "f" {
				t.Errorf("%s: entry %d is %v, but the file had %d reads", name, i, h, tt.hot[h.Inode])
			}
		}

		if again := s.Take(); again != nil {
			t.Errorf("%s: the second Take returned %v", name, again)
		}
	}
}

// TestSketchIsBounded checks the limits Counters and MaxReported.
func TestSketchIsBounded(t *testing.T) {
	var s Sketch
	for i := range 100_000 {
		s.Add(&proto.FileRef{Inode: uint64(i % Counters)}, 1)
	}
	if len(s.counts) != Counters {
		t.Errorf("%d counters", len(s.counts))
	}
	if got := s.Take(); len(got) != MaxReported {
		t.Errorf("Take returned %d files", len(got))
	}
}
