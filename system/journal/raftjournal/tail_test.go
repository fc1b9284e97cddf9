package raftjournal

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// segmentBuilder builds a segment in raft-wal's format and records where each batch ends.
type segmentBuilder struct {
	data    []byte
	batches []tailEnd
}

// frame appends one frame.
func (w *segmentBuilder) frame(kind byte, length uint32, payload []byte) {
	w.data = append(w.data, kind, 0, 0, 0)
	w.data = binary.LittleEndian.AppendUint32(w.data, length)
	w.data = append(w.data, payload...)
	w.data = append(w.data, make([]byte, (8-len(payload)%8)%8)...)
}

// batch appends entries of the given sizes, an index frame if seals is set, and a commit frame.
func (w *segmentBuilder) batch(seals bool, sizes ...int) {
	if w.data == nil {
		w.data = make([]byte, segmentHeaderBytes)
	}

	end, from := tailEnd{offset: segmentHeaderBytes}, segmentHeaderBytes
	if n := len(w.batches); n > 0 {
		end = w.batches[n-1]
		from = int(end.offset)
	}
	if len(w.batches) == 0 {
		from = 0 // The first checksum includes the segment header.
	}

	for _, size := range sizes {
		w.frame(segment.FrameEntry, uint32(size), bytes.Repeat([]byte{7}, size))
		end.entries++
	}

	if seals {
		end.indexStart = uint64(len(w.data) + frameHeaderBytes)
		w.frame(segment.FrameIndex, uint32(4*end.entries), make([]byte, 4*end.entries))
	}

	w.frame(segment.FrameCommit, crc32.Checksum(w.data[from:], castagnoli), nil)
	end.offset = int64(len(w.data))
	w.batches = append(w.batches, end)
}

// repairBytes runs repairSegment on a file that holds data followed by zeros. It returns the
// position at which the valid batches end, and the file's bytes after the repair.
func repairBytes(t testing.TB, data []byte, keep uint64) (tailEnd, []byte) {
	t.Helper()
	fs := vfs.NewMem()
	f, err := fs.OpenReadWrite("segment", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()

	if _, err := f.WriteAt(append(bytes.Clone(data), make([]byte, 256)...), 0); err != nil {
		t.Fatal(err)
	}

	end, err := repairSegment(f, types.SegmentInfo{BaseIndex: 1}, keep)
	if err != nil {
		t.Fatal(err)
	}

	after := make([]byte, len(data))
	if _, err := f.ReadAt(after, 0); err != nil {
		t.Fatal(err)
	}
	return end, after
}

// TestRepairSegmentTorn checks that repairing a segment with a torn last batch preserves all
// complete batches and is idempotent, and that an unacknowledged batch is zeroed.
func TestRepairSegmentTorn(t *testing.T) {
	rnd := rand.New(rand.NewPCG(5, 6))
	for range 400 {
		var w segmentBuilder
		for range 1 + rnd.IntN(4) {
			w.batch(false, make([]int, 1+rnd.IntN(3))...)
			w.batch(false, rnd.IntN(40), rnd.IntN(40))
		}
		whole := w.batches[len(w.batches)-1]
		w.batch(rnd.IntN(2) == 0, rnd.IntN(30), 9)
		torn := w.data[:whole.offset+rnd.Int64N(int64(len(w.data))-whole.offset)]

		end, after := repairBytes(t, torn, noLimit)
		if !bytes.Equal(after[:whole.offset], w.data[:whole.offset]) || end.indexStart != 0 {
			t.Fatalf("torn at %d: whole batches up to %d were changed, or the end is %+v", len(torn), whole.offset, end)
		}
		if again, twice := repairBytes(t, after, noLimit); again != end || !bytes.Equal(twice, after) {
			t.Fatalf("second repair: %+v, first %+v", again, end)
		}

		end, after = repairBytes(t, w.data, whole.entries) // The last batch was not acknowledged.
		if end != whole || !bytes.Equal(after[:whole.offset], w.data[:whole.offset]) ||
			len(bytes.Trim(after[whole.offset:], "\x00")) > 0 {
			t.Fatalf("an unacknowledged batch survived: end %+v, want %+v", end, whole)
		}
	}
}

// TestRepairSegmentSealed checks that repair keeps a segment's complete final batch, including the
// index frame that seals the segment.
func TestRepairSegmentSealed(t *testing.T) {
	var w segmentBuilder
	w.batch(false, 5)
	w.batch(true, 6, 7)
	want := w.batches[1]
	if end, after := repairBytes(t, w.data, noLimit); end != want || !bytes.Equal(after, w.data) {
		t.Errorf("end %+v, want %+v", end, want)
	}

	// If acknowledged entries are missing, the file must be left unchanged.
	if end, after := repairBytes(t, w.data, 99); end != (tailEnd{}) || !bytes.Equal(after, w.data) {
		t.Errorf("entries are missing: %+v", end)
	}
}

// FuzzRepairSegment checks that repairSegment terminates, does not change the bytes that it reports
// as valid, and reaches a stable result when repeated.
func FuzzRepairSegment(f *testing.F) {
	var w segmentBuilder
	w.batch(false, 3, 0, 17)
	w.batch(true, 1)
	f.Add(w.data, uint64(noLimit))
	f.Add(w.data[:len(w.data)-5], uint64(2))
	f.Add(append(make([]byte, segmentHeaderBytes), segment.FrameEntry, 0, 0, 0, 0xff, 0xff, 0xff, 0xff), uint64(0))
	damaged := segmentBuilder{}
	damaged.batch(false, 3)
	damaged.data[len(damaged.data)-1] ^= 1
	f.Add(append(damaged.data, segment.FrameIndex, 0, 0, 0, 4, 0, 0, 0), uint64(noLimit))

	f.Fuzz(func(t *testing.T, data []byte, keep uint64) {
		if len(data) > 1<<12 {
			return
		}

		end, after := repairBytes(t, data, keep)
		if end.offset < 0 || end.offset > int64(len(data))+256 {
			t.Fatalf("the end is %+v of %d bytes", end, len(data))
		}

		if n := min(end.offset, int64(len(data))); !bytes.Equal(after[:n], data[:n]) {
			t.Errorf("data before offset %d was changed", n)
		}

		// The first repair drops a torn last batch. If the batch before it is damaged too, only the
		// second repair drops that one. So compare the second result with the third.
		again, after := repairBytes(t, after, keep)
		if third, _ := repairBytes(t, after, keep); again.offset > end.offset || third != again {
			t.Errorf("the end is %+v, then %+v, then %+v", end, again, third)
		}
	})
}
