package node

import (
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

// diskHealth returns a function that reports a full or failing disk of a master.
func diskHealth(h host.Host, c *config.Master, store inodestore.Store) func() error {
	return func() error {
		for _, dir := range []string{c.Journal.Dir, c.Metadata.Dir} {
			if usage, err := disk.Of(h).GetDiskUsage(dir); err == nil && usage.TotalBytes > 0 &&
				usage.AvailBytes < minFreeBytes {
				return dfs.Errorf(dfs.NoSpace, "check disk", dir, "the disk is full: free space on it, and the master "+
					"continues by itself")
			}
		}

		if reporter, ok := store.(inodestore.FaultReporter); ok {
			return reporter.Fault()
		}
		return nil
	}
}
