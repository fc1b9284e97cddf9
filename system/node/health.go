package node

import (
	"errors"
	"os"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/config"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/disk"
	"github.com/forebay/forebay/system/master/inodestore"
)

// minFreeBytes is the free space below which a master's disk counts as full. Free space is checked
// directly because write errors come too late: the journal preallocates its segments, and the inode
// store writes in the background.
const minFreeBytes = 1 << 20

// diskProbeInterval is how often a master writes to its disks to find out whether they hang.
const diskProbeInterval = 5 * time.Second

// The sizes of a master's reserves. Half of the journal's is enough for some 50,000 removals.
const (
	journalReserveBytes  = 32 << 20
	metadataReserveBytes = 8 << 20
)

// masterDisks watches the disks of a master, and keeps its reserves filled.
type masterDisks struct {
	h      host.Host
	config *config.Master
	// private makes the master accept all changes until its reserve runs low. It shares its disk
	// with the user's programs, and no other master can take over.
	private bool

	journalReserve, metadataReserve *disk.Reserve

	probed     time.Time
	full       atomic.Bool
	reserveLow atomic.Bool
}

func newMasterDisks(h host.Host, c *config.Master, private bool) *masterDisks {
	return &masterDisks{
		h: h, config: c, private: private, probed: h.Now(),
		journalReserve:  disk.NewReserve(disk.Of(h), c.Journal.Dir, journalReserveBytes),
		metadataReserve: disk.NewReserve(disk.Of(h), c.Metadata.Dir, metadataReserveBytes),
	}
}

// IsFull implements master.Config.Disk.
func (d *masterDisks) IsFull() bool { return d.full.Load() }

// CheckReserve implements master.Config.Disk.
func (d *masterDisks) CheckReserve() error {
	if d.reserveLow.Load() {
		return fullDiskError(d.config.Journal.Dir)
	}
	return nil
}

// check returns the fault of a full or failing disk, and blocks while a disk hangs. It must not be
// called concurrently.
func (d *masterDisks) check(store inodestore.Store) error {
	var fault error
	if reporter, ok := store.(inodestore.FaultReporter); ok {
		fault = reporter.Fault()
	}
	if errors.Is(fault, disk.ErrLockLost) {
		return fault
	}

	dirs := []string{d.config.Journal.Dir, d.config.Metadata.Dir}
	if now := d.h.Now(); now.Sub(d.probed).Abs() >= diskProbeInterval {
		d.probed = now
		for _, dir := range dirs {
			touch(dir, now)
		}
	}

	d.reserveLow.Store(d.journalReserve.Refill())
	d.metadataReserve.Refill()

	for _, dir := range dirs {
		usage, err := disk.Of(d.h).GetDiskUsage(dir)
		if err == nil && usage.TotalBytes > 0 && usage.AvailBytes < minFreeBytes {
			fault = fullDiskError(dir)
			break
		}
	}

	full := dfs.IsKind(fault, dfs.NoSpace)
	d.full.Store(full)
	if fault == nil || (full && d.private) {
		return d.CheckReserve()
	}
	return fault
}

func fullDiskError(dir string) error {
	return dfs.Errorf(dfs.NoSpace, "check disk", dir,
		"the disk is full: free space on it, and the master continues by itself")
}

// touch durably sets the access time of dir, which needs a working disk but no free space. Only the
// time that this takes matters, so errors are ignored.
func touch(dir string, now time.Time) {
	_ = os.Chtimes(dir, now, time.Time{})
	if d, err := os.Open(dir); err == nil {
		_ = d.Sync()
		_ = d.Close()
	}
}
