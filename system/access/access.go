// Package access tracks file reads so that the masters know each file's last access time to within
// about a day. Workers and clients collect reads in a Tracker and report them. The leader records
// them in the journal (package namespace), and policies use the recorded times (package job).
//
// Most reads are of files that were read recently. A file is therefore reported at most once per
// Interval, and recorded only if its recorded time is older than RecordAfter. A billion reads per
// day of a million files cause a few million short messages and two million journal records.
//
// The recorded time is never more than Slack before the true last access, except that a crash loses
// the reads of the last few seconds. If a tracker's queue overflows, it reports the whole
// under-store mount as accessed, so that no file wrongly appears unused.
package access

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/proto"
)

// Precision of access times.
const (
	Interval    = 6 * time.Hour  // how often a tracker reports the same file
	RecordAfter = 12 * time.Hour // age beyond which a recorded time is updated
	// Slack is the maximum total error from Interval, RecordAfter, rounding to hours and reporting
	// delays. Add it to an age threshold to be sure that a file was not read.
	Slack = 24 * time.Hour
)

// Limits of a Tracker.
const (
	maxQueued           = 1 << 17 // queued accesses; about 20 MB
	maxSlots            = 1 << 22 // slots in the table of reported files, 8 bytes each
	minSlots            = 1 << 8
	ways                = 4       // associativity of that table
	maxOverflowedMounts = 1 << 10 // beyond this many overflowed mounts, all count as overflowed
	// maxMessage limits the total bytes of the paths in one message.
	maxMessage = 1 << 20
)

// Tracker queues file accesses for reporting. The zero value is ready to use. Add is safe for
// concurrent use; Next and Ack must be called by a single reporter.
type Tracker struct {
	mu         sync.Mutex
	reported   []uint64 // set-associative table of inode ID and round; 0 is free; evicted files are reported again
	used       int
	queue      []*proto.FileAccess
	overflowed map[uint64]bool // mounts with accesses that were dropped
}

// A slot holds an inode ID, for which 53 bits suffice until 2038, and the round in which the file
// was reported. Rounds last Interval and wrap after a year and a half. Each file has its own phase,
// so that files are not all reported again at once.
const roundBits = 11

// slot returns the table value for a file at time now, and the index of the first slot of its set.
func (n *Tracker) slot(inode uint64, now time.Time) (value uint64, at int) {
	// IDs are consecutive, so one multiplication would cluster them.
	mixed := (inode ^ inode>>32) * 0x9e3779b97f4a7c15
	mixed = (mixed ^ mixed>>29) * 0xbf58476d1ce4e5b9
	round := (uint64(now.Unix()) + mixed>>40%uint64(Interval/time.Second)) / uint64(Interval/time.Second)
	return inode<<roundBits | round%(1<<roundBits), int(mixed>>32) & (len(n.reported) - 1) &^ (ways - 1)
}

// Add records a read of file at time now, and reports whether there is something new to report. It
// does not retain file.
func (n *Tracker) Add(now time.Time, file *proto.FileRef) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.reported == nil {
		n.reported = make([]uint64, minSlots)
	}
	value, at := n.slot(file.Inode, now)
	if slices.Contains(n.reported[at:at+ways], value) {
		return false
	}
	if len(n.queue) >= maxQueued {
		n.markOverflow(file.MountId)
		return true
	}
	n.queue = append(n.queue, &proto.FileAccess{Inode: file.Inode, MountId: file.MountId, UfsPath: file.UfsPath})
	n.insert(value, at)
	return true
}

// markOverflow records that an access in a mount was dropped. The caller must hold mu.
func (n *Tracker) markOverflow(mount uint64) {
	if n.overflowed == nil {
		n.overflowed = map[uint64]bool{}
	}
	if len(n.overflowed) >= maxOverflowedMounts {
		mount = 0 // 0 stands for all mounts
	}
	n.overflowed[mount] = true
}

// insert stores value in the set at index at. It uses the file's slot from an earlier round, or
// else a free slot, or else evicts another file. The caller must hold mu.
func (n *Tracker) insert(value uint64, at int) {
	own := slices.IndexFunc(n.reported[at:at+ways], func(v uint64) bool { return v>>roundBits == value>>roundBits })
	if own < 0 {
		own = slices.Index(n.reported[at:at+ways], 0)
		if own >= 0 {
			n.used++
		}
	}
	if own < 0 {
		own = int(value>>roundBits) % ways
	}
	n.reported[at+own] = value
	if n.used > len(n.reported)/2 && len(n.reported) < maxSlots {
		n.grow()
	}
}

// grow doubles the table. The caller must hold mu.
func (n *Tracker) grow() {
	before := n.reported
	n.reported, n.used = make([]uint64, 2*len(before)), 0
	for _, v := range before {
		if v == 0 {
			continue
		}
		_, at := n.slot(v>>roundBits, time.Time{})
		if free := slices.Index(n.reported[at:at+ways], 0); free >= 0 {
			n.reported[at+free] = v
			n.used++
		}
	}
}

// Next returns up to limit of the oldest queued accesses, and the mounts that overflowed. They stay
// queued until Ack.
func (n *Tracker) Next(limit int) (files []*proto.FileAccess, lost []uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	bytes := 0
	for i, f := range n.queue[:min(len(n.queue), limit)] {
		if bytes += len(f.UfsPath); bytes > maxMessage && i > 0 {
			limit = i
			break
		}
	}
	return slices.Clone(n.queue[:min(len(n.queue), limit)]), slices.Sorted(maps.Keys(n.overflowed))
}

// Ack removes the first files accesses and the given mounts, as returned by Next, and reports
// whether anything is left.
func (n *Tracker) Ack(files int, lost []uint64) (more bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.queue = n.queue[min(max(files, 0), len(n.queue)):]
	if len(n.queue) == 0 {
		n.queue = nil // Release the backing array.
	}
	for _, mount := range lost {
		delete(n.overflowed, mount)
	}
	return len(n.queue)+len(n.overflowed) > 0
}
