package state

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/forebay/forebay/fuse/detached"
	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/oracle/filetree"
	"github.com/forebay/forebay/system/dfs"
)

// FUSERoot is the directory that the FUSE mounts show.
const FUSERoot = dfs.Path("/fuse")

// FUSEPath returns the path in the cluster of a path in a FUSE mount.
func FUSEPath(p string) dfs.Path { return FUSERoot + "/" + dfs.Path(detached.ClusterName(p)) }

// The numbers of FUSE mounts and of the files that they share are small, so that operations often
// conflict.
const (
	// GeneralMounts is the number of FUSE mounts with the general profile. One more has the dataset
	// profile.
	GeneralMounts = 3

	replacedFiles = 2
	appendedFiles = 2
	slotCount     = 96
)

// SlotBytes is the size of one slot of FUSE.Slots.
const SlotBytes = 256

// The names of the shared files of which there is only one.
const (
	SlotsName   = "slots"
	CounterName = "counter"
)

const ampleStagingBytes = 1 << 30

// FUSE holds a run's FUSE mounts and the expected state of the files that they share.
type FUSE struct {
	Mounts    []*cluster.FUSEMount // the last one has the dataset profile
	WriteType dfs.WriteType
	Stored    bool // the under store has the shared files
	Created   bool // the leader knows them

	// Replaced holds the files that are replaced as a whole. Only FUSE mount i rewrites file i in
	// place.
	Replaced []*ReplacedFile
	// Logs holds the files that are appended to. FUSE mount i never writes log i.
	Logs []*oracle.AppendLog
	// Slots holds the parts of one file. Slot i is written only through FUSE mount
	// i % GeneralMounts, because writes through a mapping are recognized by the bytes that differ.
	Slots   []*Slot
	Counter Counter

	Trees       []*Tree
	Outcomes    []*Outcome
	Partitioned bool // the operation fuse-expire has cut a FUSE mount off
}

// Outcome says what a file that no process uses any more may hold in the end.
type Outcome struct {
	Name    string
	Allowed [][]byte // nil stands for no file
	// Unsent, if not nil, is the content that FUSE mount number Mount has failed to upload.
	Unsent []byte
	Mount  int
}

// Tree is a directory that one process at a time uses, through one FUSE mount at a time.
type Tree struct {
	*filetree.Tree
	Mount  int
	Open   []*Descriptor
	Closed []*kernel.File // their RELEASE may be in progress
	Busy   bool           // a process is using it
	Rests  time.Duration  // it is not used until then
}

// Descriptor is an open file of a Tree.
type Descriptor struct {
	*kernel.File
	Node      *filetree.Node
	Flags     int
	Temporary bool // it was opened with O_TMPFILE, and has no name yet
}

// ReplacedFile is a file that is only replaced as a whole.
type ReplacedFile struct {
	oracle.WholeValues
	Rewriting bool // a process is rewriting it in place
}

// Slot is a part of a file that one process at a time overwrites.
type Slot struct {
	oracle.WholeValues
	Writing bool
	// Failed is set after a failed write. If that write is applied late, a later one through a
	// mapping may mix with it, so the slot is not written again.
	Failed bool
}

// Counter is a file that holds a number, and is only accessed under flock.
type Counter struct {
	oracle.LockedCounter
	// Idle holds the descriptors that are open but not in use, by FUSE mount.
	Idle [GeneralMounts][]*kernel.File
	// Unfinished counts the increments that have truncated the file, and have failed or not ended.
	Unfinished int
}

// Decode returns the number in the counter's file. If an unfinished increment may have left the
// file empty, that counts as the highest acknowledged value.
func (c *Counter) Decode(data []byte) (value uint64, ok bool) {
	if len(data) == 8 {
		return binary.BigEndian.Uint64(data), true
	}
	return c.Highest(), len(data) == 0 && (c.Unfinished > 0 || c.Highest() == 0)
}

// MountFUSE returns the FUSE mounts, and creates them on the first call.
func (r *State) MountFUSE() *FUSE {
	if r.FUSE != nil {
		return r.FUSE
	}

	f := &FUSE{WriteType: dfs.WriteCacheThrough}
	if name := r.Spec.FUSE.WriteType; name != "" {
		f.WriteType, _ = dfs.ParseWriteType(name) // Scenario.Check has validated the name.
	}

	for i := range GeneralMounts + 1 {
		name := fmt.Sprintf("f%d", i+1)
		f.Mounts = append(f.Mounts, r.Cluster.MountFUSE(name, r.Cluster.NodeConfig(i), cluster.FUSEConfig{
			Root: FUSERoot, Dataset: i == GeneralMounts, Passthrough: r.Spec.FUSE.Passthrough,
			StagingBytes: cmp.Or(int64(r.Spec.FUSE.StagingSize), ampleStagingBytes), WriteType: f.WriteType,
			Leases: r.Spec.FUSE.Leases,
			Violated: func(format string, args ...any) {
				r.Violations.Report("kernel", "%s: %s", name, fmt.Sprintf(format, args...))
			},
		}))
	}

	values := func(format string, i int) oracle.WholeValues {
		return oracle.WholeValues{Log: r.Violations, Name: fmt.Sprintf(format, i)}
	}
	for i := range replacedFiles {
		f.Replaced = append(f.Replaced, &ReplacedFile{WholeValues: values("replaced%d", i)})
	}

	for i := range slotCount {
		f.Slots = append(f.Slots, &Slot{WholeValues: values("slot %d", i)})
	}

	for i := range appendedFiles {
		f.Logs = append(f.Logs, &oracle.AppendLog{Log: r.Violations, Name: fmt.Sprintf("log%d", i)})
	}

	f.Counter.LockedCounter = oracle.LockedCounter{Log: r.Violations, Name: CounterName}
	r.FUSE = f
	return f
}

// Daemons returns the number of FUSE daemons that have started. f may be nil.
func (f *FUSE) Daemons() (count int) {
	if f == nil {
		return 0
	}
	for _, m := range f.Mounts {
		count += m.Starts
	}
	return count
}

// CheckSlots checks the contents of the file of slots. See oracle.WholeValues.Check.
func (f *FUSE) CheckSlots(reader string, opened time.Duration, got []byte) {
	if len(got) != slotCount*SlotBytes {
		f.Slots[0].Log.Report("whole-version", "%s read %d bytes of %s, want %d",
			reader, len(got), SlotsName, slotCount*SlotBytes)
		return
	}
	for i, slot := range f.Slots {
		slot.Check(reader, opened, got[i*SlotBytes:][:SlotBytes])
	}
}

// MayHaveLostNewFile reports whether a file that a FUSE mount had not flushed yet may have been
// removed with the mount's session. Crashes of the daemon alone must not cause that.
func (r *State) MayHaveLostNewFile() bool {
	probes, _ := r.World.HookCounts()
	cutOff := r.FUSE.Partitioned || r.Faults.Injected > r.Faults.DaemonCrashes
	return cutOff && probes["a new file is removed with its session"] > 0
}

// LocksExclude reports whether clocks have been good enough for lock leases to exclude each other.
func (r *State) LocksExclude() bool { return r.Faults.DriftUntil == 0 && r.Faults.JumpUntil == 0 }
