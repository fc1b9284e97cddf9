package cluster

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/sim/memfs"
	"github.com/forebay/forebay/sim/simjournal"
	"github.com/forebay/forebay/system/dfs"
)

// MasterDirs is a master's journal and inode store. The zero value stands for empty directories.
type MasterDirs struct {
	disk    *memfs.FS
	pebble  *vfs.MemFS
	journal simjournal.Disk
}

// SwapMasterDirs replaces the directories of a crashed master and returns the previous ones.
func (c *Cluster) SwapMasterDirs(i int, dirs MasterDirs) (former MasterDirs) {
	n := c.Masters[i]
	if dirs.disk == nil {
		dirs.disk = memfs.New()
	}
	former = MasterDirs{n.SwapDisk(dirs.disk), c.pebbles.disks[n], c.quorum.SwapDisk(n.Name(), dirs.journal)}
	if c.pebbles.disks != nil {
		c.pebbles.disks[n] = dirs.pebble
	}
	return former
}

// SwapTiers exchanges the tier directories of two crashed workers.
func (c *Cluster) SwapTiers(i, j int) {
	a, b := c.Workers[i].SwapDisk(memfs.New()), c.Workers[j].SwapDisk(memfs.New())
	memfs.Exchange(a, b, tierDir)
	c.Workers[i].SwapDisk(a)
	c.Workers[j].SwapDisk(b)
}

// HasLearner reports whether a master that started on empty directories is still catching up.
func (c *Cluster) HasLearner() bool { return c.quorum.HasLearner() }

// Identity returns the cluster that the clients are bound to, or the zero value if no client has
// received a response yet.
func (c *Cluster) Identity() dfs.Cluster { return c.pin.Cluster() }

// Recover crashes all masters, empties the directories of all but the most advanced one, and starts
// a new generation of the cluster from it. The caller restarts the masters.
func (c *Cluster) Recover() {
	for i := range c.Masters {
		c.CrashMaster(i)
	}
	c.recoveries++
	survivor := c.quorum.Recover(dfs.Cluster{ID: c.Identity().ID, Generation: 1 + c.recoveries})
	for i, n := range c.Masters {
		if n.Name() != survivor {
			c.SwapMasterDirs(i, MasterDirs{journal: c.quorum.SwapDisk(n.Name(), simjournal.Disk{})})
		}
	}
}

// Recovered reports whether Recover has been called.
func (c *Cluster) Recovered() bool { return c.recoveries > 0 }
