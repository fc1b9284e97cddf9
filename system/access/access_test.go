package access

import (
	"testing"
	"time"

	"github.com/forebay/forebay/system/proto"
)

var began = time.Unix(1_700_000_000, 0)

func file(id uint64) *proto.FileRef {
	return &proto.FileRef{Inode: id, MountId: 1 + id%2, UfsPath: "f"}
}

// drain acknowledges all queued accesses and returns how often each file was reported.
func drain(n *Tracker) (reported map[uint64]int, lost []uint64) {
	reported = map[uint64]int{}
	for more := true; more; {
		var files []*proto.FileAccess
		files, lost = n.Next(1000)
		if len(files) == 0 && len(lost) == 0 {
			return reported, lost
		}
		for _, f := range files {
			reported[f.Inode]++
		}
		more = n.Ack(len(files), lost)
	}
	return reported, lost
}

// TestTracker checks that a file that is read continuously is reported about once per Interval,
// even among many files.
func TestTracker(t *testing.T) {
	for _, files := range []uint64{1, 100, 50_000} {
		var n Tracker
		total := 0
		for step := range 12 { // two reads per Interval
			for id := range files {
				n.Add(began.Add(time.Duration(step)*Interval/2), file(id+1))
			}
			reported, lost := drain(&n)
			if (step == 0 && len(reported) != int(files)) || len(lost) > 0 {
				t.Errorf("%d of %d files were reported initially, overflowed %v", len(reported), files, lost)
			}
			total += len(reported)
		}

		if limit := int(files) * 8; total < int(files)*6 || total > limit {
			t.Errorf("%d files were reported %d times in 6 rounds", files, total)
		}
	}
}

// TestFilesWithOneKey checks that files that share cached content are each reported.
func TestFilesWithOneKey(t *testing.T) {
	var n Tracker
	n.Add(began, &proto.FileRef{Inode: 7, MountId: 1, UfsPath: "a"})
	n.Add(began, &proto.FileRef{Inode: 7, MountId: 1, UfsPath: "b"})
	n.Add(began, &proto.FileRef{Inode: 7, MountId: 2, UfsPath: "a"})
	if reported, _ := drain(&n); reported[7] != 3 {
		t.Errorf("%d of 3 files were reported", reported[7])
	}
}

// TestUnacknowledgedAreKept checks that unacknowledged accesses are returned again, in order.
func TestUnacknowledgedAreKept(t *testing.T) {
	var n Tracker
	for id := range uint64(10) {
		n.Add(began, file(id+1))
	}

	n.Next(10)
	if !n.Ack(4, nil) {
		t.Error("nothing is left")
	}
	if files, _ := n.Next(3); len(files) != 3 || files[0].Inode != 5 || files[0].MountId != 2 ||
		files[0].UfsPath != "f" {
		t.Errorf("next are %v", files)
	}
}

// TestOverflow checks that an access that is dropped from a full queue marks its under-store mount
// as accessed, and that the file is reported when it is read again.
func TestOverflow(t *testing.T) {
	var n Tracker
	for id := range uint64(maxQueued) {
		n.Add(began, file(2*id+2)) // Even IDs belong to mount 1.
	}

	if _, lost := n.Next(1); len(lost) != 0 {
		t.Errorf("mounts %v overflowed before the queue was full", lost)
	}

	late := file(1)
	n.Add(began, late)
	if len(n.queue) != maxQueued {
		t.Errorf("%d accesses are queued", len(n.queue))
	}

	reported, _ := drain(&n)
	n.Add(began, late)
	if reported[1] != 0 || len(n.queue) != 1 {
		t.Error("a dropped file was not reported when it was read again")
	}

	n = Tracker{queue: make([]*proto.FileAccess, maxQueued)}
	n.Add(began, late)
	if _, lost := n.Next(0); len(lost) != 1 || lost[0] != late.MountId {
		t.Errorf("lost %v, want mount %d", lost, late.MountId)
	}
	if n.Ack(maxQueued, []uint64{late.MountId}) {
		t.Error("the overflow was not cleared by Ack")
	}
}
