// Package blockmanager finds the workers that hold blocks, and sends commands to them.
//
// The block map tracks only the blocks that are unpersisted or have replication bounds. It is not
// logged. A new leader rebuilds it from the workers' registrations and keeps it current from their
// heartbeats, whose responses carry the commands.
//
// The leader keeps nothing about other cached blocks. It asks workers when a caller wants their
// locations (find.go), and broadcasts the commands that concern them.
package blockmanager

import (
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmap"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/workerregistry"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Config configures a Manager.
type Config struct {
	// Map and Workers belong to the master, which reads them for metrics even when it is not the
	// leader. The master must clear them before it creates a new Manager.
	Map     *blockmap.Map
	Workers *workerregistry.Registry
	// WorkerLostAfter is how long a worker may be silent.
	WorkerLostAfter time.Duration
	// SafeStart is how long after the start of a leadership epoch the block map counts as
	// incomplete.
	SafeStart time.Duration
	// AwaitWorkers is how long an unregistered worker is waited for before its blocks count as
	// lost.
	AwaitWorkers time.Duration
}

// Manager is the leader's view of workers and their blocks. It is safe for concurrent use.
type Manager struct {
	*leadership.Epoch
	Config
	// awaitedFrom is the last time that a client completed a file with a block on an unregistered
	// worker, as a duration since the leadership epoch began.
	awaitedFrom atomic.Int64
	filter      reportFilter
	conns       connections
	shares      shares
}

// New returns a Manager for a leadership epoch. The caller must call Recover and, at last, Close.
func New(epoch *leadership.Epoch, cfg Config) *Manager {
	return &Manager{
		Epoch: epoch, Config: cfg, shares: shares{usage: map[dfs.WorkerID][]*proto.ShareUsage{}},
		conns: connections{
			commits: rpc.NewPool(epoch.Host, 0), lookups: rpc.NewPool(epoch.Host, 0),
			timedOutAt: map[string]time.Time{},
		},
	}
}

// Recover reads what workers and clients need from the applied state. It must precede any request.
func (m *Manager) Recover() error {
	if err := m.expectRoster(); err != nil {
		return err
	}
	return m.filter.rebuild(m.State.NextListed)
}

// MaxLocateBlocks limits the blocks in one request or response.
const MaxLocateBlocks = 16_384

// TrackedBytes returns how many bytes of n the block map has a location for. Its cost is
// proportional to the number of blocks.
func (m *Manager) TrackedBytes(n *inodestore.Inode) int64 {
	total := int64(0)
	for i := range BlockCount(n) {
		if len(m.Map.Locate(dfs.BlockID{File: FileVersion(n, n.Version), Index: i})) > 0 {
			total += min(n.BlockSize, n.Length-int64(i)*n.BlockSize)
		}
	}
	return total
}

// Starting reports whether the block map is still incomplete, because the leadership epoch is
// younger than SafeStart or a live worker is still registering.
func (m *Manager) Starting() bool {
	return m.inSafeStart() || !m.Workers.AllReported()
}

// Awaiting reports whether it is too early to declare a block lost, because its worker may not have
// registered yet. Workers get AwaitWorkers to register. That period starts with the leadership
// epoch, and restarts whenever a client completes a file with a block on an unregistered worker.
func (m *Manager) Awaiting() bool {
	return m.Starting() || m.Host.Now().Sub(m.Began) < time.Duration(m.awaitedFrom.Load())+m.AwaitWorkers
}
