package server

import (
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/recovery"
)

// opEcho is the opcode of an ordinary request.
const opEcho = 1

// TestReadersComeAndGo checks that a streak of fast replies reduces the number of goroutines that
// read requests to the minimum, and that a slow reply adds one.
func TestReadersComeAndGo(t *testing.T) {
	r := newLoop(nil, nil, nil, nil)
	r.busyReaders = 1
	r.maxReaders = 3
	r.readers = 3
	r.watching = true
	r.parked = maxParked // Pretend that idle goroutines exist, so that adding a reader only signals r.wake.
	all, echo := []*reader{{}, {}, {}}, &fuse.InHeader{Opcode: opEcho}
	for turn := range 1000 {
		i := turn % len(all)
		r.begin(all[i], echo)
		if reads, spare := r.finish(all[i], opEcho, true, nil); spare {
			t.Fatal("more than maxParked goroutines are parked")
		} else if !reads {
			all = append(all[:i], all[i+1:]...)
		}
	}

	if len(all) != 1 || r.readers != 1 || len(r.wake) != 0 {
		t.Errorf("%d readers are left, %d are counted, %d were started", len(all), r.readers, len(r.wake))
	}

	r.begin(all[0], echo)
	r.finish(all[0], opEcho, false, nil)
	r.begin(all[0], echo)
	if len(r.wake) != 1 {
		t.Error("no reader was added after a slow reply")
	}
}

// FuzzRecord checks that decoding a recovery record never panics.
func FuzzRecord(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte("\x02\x05\x01\x00\x00\x00\x00\x00\x01\x01\x01f\x00"))
	f.Add([]byte("\x01\x01\x01\x01\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"))
	f.Fuzz(func(_ *testing.T, data []byte) {
		(&initRequest{}).code(recovery.NewDecoder(data))
	})
}
