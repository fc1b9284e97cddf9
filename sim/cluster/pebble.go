package cluster

import (
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
)

// Pebble flushes and compacts on goroutines that the scheduler does not control, so it cannot use a
// simulated disk. Each master's Pebble store instead lives on a private, thread-safe file system in
// memory, which takes no virtual time and loses everything unsynced in a crash.
//
// The layout of Pebble's files depends on the timing of those goroutines, although the stored keys
// and values do not. To keep runs deterministic, Pebble's files never enter the simulation.
// Checkpoints are kept in pebbleStores.checkpoints, and the journal's snapshot contains only an
// index into that slice.

// pebbleStores holds the Pebble stores of a cluster's masters.
type pebbleStores struct {
	disks       map[*world.Node]*vfs.MemFS
	open        map[*world.Node]*pebbleStore
	checkpoints []*vfs.MemFS // Each file system in checkpoints holds one Pebble checkpoint, in checkpointDir.
}

const (
	stateDir       = "state"
	checkpointDir  = "checkpoint"
	checkpointFile = "number"
)

// pebbleStore is an inode store on a private file system.
type pebbleStore struct {
	inodestore.Store
	all  *pebbleStores
	node *world.Node
	fs   *vfs.MemFS
}

// pebbleHost is a node whose file system is replaced by fs.
type pebbleHost struct {
	*world.Node
	fs vfs.FS
}

// FileSystem implements host.Host.
func (h pebbleHost) FileSystem() host.FileSystem { return h.fs }

// openState opens the inode store of the master on n.
func (c *Cluster) openState(n *world.Node) (inodestore.Store, error) {
	if !c.cfg.Pebble {
		return c.stores.Open(n, stateDir)
	}

	p := &c.pebbles
	if p.disks == nil {
		p.disks, p.open = map[*world.Node]*vfs.MemFS{}, map[*world.Node]*pebbleStore{}
	}
	if p.disks[n] == nil {
		p.disks[n] = vfs.NewCrashableMem()
	}

	// The inode cache is small, so that evictions occur. Pebble's log messages are discarded,
	// because they come from goroutines that the simulator does not control.
	opts := inodestore.Options{InodeCacheBytes: 64 << 10, BlockCacheBytes: 1 << 20, Logger: discard}
	s, err := inodestore.OpenPebble(pebbleHost{n, p.disks[n]}, stateDir, opts)
	if err != nil {
		return nil, err
	}

	p.open[n] = &pebbleStore{Store: s, all: p, node: n, fs: p.disks[n]}
	return p.open[n], nil
}

// crash reverts the store of a crashed node to its last synced state.
func (p *pebbleStores) crash(n *world.Node) { p.stop(n, vfs.CrashCloneCfg{}) }

// stop closes the store of a node whose process has died, and keeps the writes that kept selects.
func (p *pebbleStores) stop(n *world.Node, kept vfs.CrashCloneCfg) {
	if s := p.open[n]; s != nil {
		p.disks[n] = s.fs.CrashClone(kept)
		delete(p.open, n)
		_ = s.Store.Close() // stops Pebble's goroutines; its last flush goes to the discarded file system
	}
}

// Close stops all simulated goroutines and releases the Pebble stores.
func (c *Cluster) Close() {
	c.World.Close()
	for _, n := range c.Masters {
		c.pebbles.crash(n)
	}
}

// Checkpoint implements inodestore.Store.
func (s *pebbleStore) Checkpoint(dir string) (uint64, error) {
	if err := s.fs.RemoveAll(checkpointDir); err != nil {
		return 0, err
	}

	index, err := s.Store.Checkpoint(checkpointDir)
	if err != nil {
		return 0, err
	}

	kept := vfs.NewMem()
	if _, err := vfs.Clone(s.fs, kept, checkpointDir, checkpointDir); err != nil {
		return 0, err
	}

	s.all.checkpoints = append(s.all.checkpoints, kept)
	disk := s.node.FS()
	if err := disk.MkdirAll(dir, 0o700); err != nil {
		return 0, err
	}

	f, err := disk.Create(disk.PathJoin(dir, checkpointFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return 0, err
	}

	_, err = fmt.Fprint(f, len(s.all.checkpoints)-1)
	return index, errors.Join(err, f.Sync(), f.Close())
}

// Replace implements inodestore.Store.
func (s *pebbleStore) Replace(dir string) error {
	disk := s.node.FS()
	f, err := disk.Open(disk.PathJoin(dir, checkpointFile))
	if err != nil {
		return err
	}

	text, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close(), disk.RemoveAll(dir), s.fs.RemoveAll(checkpointDir)); err != nil {
		return err
	}

	number, err := strconv.Atoi(string(text))
	if err != nil {
		return err
	}

	if _, err := vfs.Clone(s.all.checkpoints[number], s.fs, checkpointDir, checkpointDir, vfs.CloneSync); err != nil {
		return err
	}
	return s.Store.Replace(checkpointDir)
}
