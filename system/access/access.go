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

	"github.com/cespare/xxhash/v2"

	"github.com/forebay/forebay/system/proto"
)

// Precision of access times.
const (
	Interval    = 6 * time.Hour  // how often a tracker reports the same file
	RecordAfter = 12 * time.Hour // age beyond which a recorded time is updated
	// Slack is the most by which a recorded access time can lag the true one, due to Interval,
	// RecordAfter, rounding to hours and reporting delays. Add it to an age threshold to be sure
	// that a file was not read.
	Slack = 24 * time.Hour
)

// Limits of a Tracker.
const (
	maxQueued = 1 << 17 // queued accesses; about 20 MB
	maxSlots  = 1 << 22 // the largest size of the table of recently reported files, in 8-byte entries
	minSlots  = 1 << 8
	ways      = 4 // the associativity of the table of recently reported files
	// maxOverflowedMounts limits the under-store mounts that are listed as having dropped accesses.
	// Beyond it, all mounts are reported as accessed.
	maxOverflowedMounts = 1 << 10
	// maxMessage limits the total bytes of the paths in one message.
	maxMessage = 1 << 20
)

// Tracker queues file accesses for reporting. The zero value is ready to use. Add is safe for
// concurrent use; Next and Ack must be called by a single reporter.
type Tracker struct {
	mu sync.Mutex
	// reported is a set-associative hash table of recently reported files. An entry combines the
	// file's hash with the period of the report (see roundBits), and 0 marks a free entry. A file
	// that is evicted from the table is merely reported again.
	reported []uint64
	used     int
	queue    []*proto.FileAccess
	// under-store mounts with accesses that were dropped because the queue was full.
	overflowed map[uint64]bool
}

// An entry of Tracker.reported holds the hash of a file in its upper 53 bits. Time is divided into
// periods of length Interval, and the lower roundBits hold the number of the period in which the
// file was reported. The period number wraps after a year and a half. Each file's periods start at
// a different offset, so that files are not all reported again at once.
const roundBits = 11

// hashOf returns a hash of file that has 53 bits. It covers the location, because files with equal
// content can have the same cache key.
func hashOf(file *proto.FileRef) uint64 {
	// Inode IDs are consecutive, so mix twice to spread them evenly over the table.
	mixed := (file.Inode ^ file.Inode>>32) * 0x9e3779b97f4a7c15
	mixed = (mixed ^ mixed>>29 ^ file.MountId) * 0xbf58476d1ce4e5b9
	return (mixed ^ xxhash.Sum64String(file.UfsPath)) >> roundBits
}

// slot returns the entry that n.reported has for a file that was reported at time now, and the
// index at which the file's hash bucket starts.
func (n *Tracker) slot(hash uint64, now time.Time) (value uint64, at int) {
	round := (uint64(now.Unix()) + hash>>29%uint64(Interval/time.Second)) / uint64(Interval/time.Second)
	return hash<<roundBits | round%(1<<roundBits), int(hash>>21) & (len(n.reported) - 1) &^ (ways - 1)
}

// Add records a read of file at time now, and reports whether there is something new to report. It
// does not retain file. It ignores reads in dataset snapshots, which must not cost the leader work.
func (n *Tracker) Add(now time.Time, file *proto.FileRef) bool {
	if file.Snapshot != nil {
		return false
	}

	n.mu.Lock()
	defer n.mu.Unlock()

	if n.reported == nil {
		n.reported = make([]uint64, minSlots)
	}

	value, at := n.slot(hashOf(file), now)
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

// insert stores value in the hash bucket of n.reported that starts at index at. It overwrites the
// same file's earlier entry, or else uses a free entry, or else evicts another file. The caller
// must hold mu.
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

// Next returns up to limit of the oldest queued accesses, and the under-store mounts for which
// accesses were dropped. Both stay queued until Ack.
func (n *Tracker) Next(limit int) (files []*proto.FileAccess, lost []uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()

	bytes := 0
	for i, f := range n.queue[:min(len(n.queue), limit)] {
		bytes += len(f.UfsPath)
		if bytes > maxMessage && i > 0 {
			limit = i
			break
		}
	}
	return slices.Clone(n.queue[:min(len(n.queue), limit)]), slices.Sorted(maps.Keys(n.overflowed))
}

// Ack removes from the queue what the caller has reported since calling Next. The argument files is
// the number of accesses to remove from the front of the queue, and lost lists the mounts to
// remove. Ack reports whether anything is left to report.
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
