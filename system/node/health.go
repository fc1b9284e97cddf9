package node

import (
	"errors"
	"os"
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

// diskHealth returns a function that reports a full or failing disk of a master, and blocks while a
// disk hangs. It must not be called concurrently.
func diskHealth(h host.Host, c *config.Master, store inodestore.Store) func() error {
	probed := h.Now()
	return func() error {
		var fault error
		if reporter, ok := store.(inodestore.FaultReporter); ok {
			fault = reporter.Fault()
		}
		if errors.Is(fault, disk.ErrLockLost) {
			return fault
		}

		probe := h.Now().Sub(probed).Abs() >= diskProbeInterval
		if probe {
			probed = h.Now()
		}

		for _, dir := range []string{c.Journal.Dir, c.Metadata.Dir} {
			if probe {
				touch(dir, probed)
			}
			if usage, err := disk.Of(h).GetDiskUsage(dir); err == nil && usage.TotalBytes > 0 &&
				usage.AvailBytes < minFreeBytes {
				return dfs.Errorf(dfs.NoSpace, "check disk", dir, "the disk is full: free space on it, and the master "+
					"continues by itself")
			}
		}
		return fault
	}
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
