package blockmanager

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// OnComplete returns the function to call when a CompleteFile has been applied. That function adds
// the block locations reported by the writing client to the block map, without waiting for the
// workers to confirm them, and makes the file's previous version evictable. It runs before the
// client gets its reply, so any reader that sees the new version can find its blocks.
func (m *Manager) OnComplete(op *proto.CompleteFile) func(before, after *inodestore.Inode) {
	return func(before, after *inodestore.Inode) {
		for _, b := range op.Blocks {
			for _, w := range b.Workers {
				if b.Index >= BlockCount(after) || FileVersion(after, after.Version) != namespace.VersionWritten(op) {
					continue
				}
				if !m.Workers.Live(dfs.WorkerID(w)) { // The worker will report the block when it registers.
					m.awaitedFrom.Store(int64(m.Host.Now().Sub(m.Began)))
					continue
				}
				m.Map.AddProvisional(dfs.WorkerID(w),
					dfs.BlockID{File: FileVersion(after, after.Version), Index: b.Index})
			}
		}

		if before.Version != 0 && before.Persist != dfs.Persisted {
			// Make the old version evictable instead of freeing it, so that readers that have it
			// open can continue.
			m.Send(before, before.Version, &proto.WorkerCommand{
				Action: proto.WorkerCommand_SET_PERSISTED, Inode: uint64(before.ID), Version: before.Version,
			})
		}
	}
}

// backlogPoll is the interval for checking the command backlog of workers.
const backlogPoll = 20 * time.Millisecond

// waitWhile blocks while behind returns true, or until ctx ends.
func (m *Manager) waitWhile(ctx context.Context, behind func() bool) error {
	for ctx.Err() == nil && behind() {
		_ = m.Host.Sleep(ctx, backlogPoll)
	}
	return ctx.Err()
}

// AwaitHolders blocks while a worker that holds n has a full command backlog.
func (m *Manager) AwaitHolders(ctx context.Context, n *inodestore.Inode) error {
	if n.Pinned {
		return m.AwaitBacklog(ctx) // See sendFree.
	}
	return m.waitWhile(ctx, func() bool {
		return slices.ContainsFunc(m.Map.Holders(FileVersion(n, n.Version), BlockCount(n)), m.Workers.Backlogged)
	})
}

// FreeFile frees all versions of a removed file on its workers. Losing a FREE command wastes cache
// space but cannot cause a stale read, because version numbers are never reused.
func (m *Manager) FreeFile(n *inodestore.Inode) {
	m.sendFree(n, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID)})
}

// FreeVersion frees n's current version on its workers. The command names the version because, by
// the time it arrives, a worker may hold the only copy of a newer one.
func (m *Manager) FreeVersion(n *inodestore.Inode) {
	m.sendFree(n, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID), Version: n.Version})
}

// sendFree queues a FREE command for n's workers. For a pinned file it tells all workers, because
// pages that the block map does not list would never be evicted.
func (m *Manager) sendFree(n *inodestore.Inode, c *proto.WorkerCommand) {
	if n.Pinned && !n.IsDir() {
		m.Workers.Broadcast(c)
		return
	}
	m.Send(n, n.Version, c)
}

// maxUnreportedBlocks is the number of consecutive blocks without a location after which
// FreeUnfinished assumes that it has passed the end of the file.
const maxUnreportedBlocks = 64

// FreeUnfinished frees the blocks of a file version whose write will never complete. Workers cannot
// evict such blocks, and would otherwise keep them until they register again. The version's length
// is unknown, so FreeUnfinished probes the block map for consecutive block indexes from 0.
func (m *Manager) FreeUnfinished(f dfs.FileVersion) {
	var notified []dfs.WorkerID
	for index, missing := uint32(0), 0; missing < maxUnreportedBlocks && index < namespace.MaxFileBlocks; index++ {
		holders := m.Map.Locate(dfs.BlockID{File: f, Index: index})
		missing++
		if len(holders) > 0 {
			missing = 0
		}

		for _, w := range holders {
			if !slices.Contains(notified, w) {
				notified = append(notified, w)
				m.Workers.Enqueue(w,
					&proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(f.Inode), Version: f.Version})
			}
		}
	}
}

// Send queues a command for every live worker that holds a block of the given version of n.
func (m *Manager) Send(n *inodestore.Inode, version uint32, c *proto.WorkerCommand) {
	for _, w := range m.Map.Holders(FileVersion(n, version), BlockCount(n)) {
		m.Workers.Enqueue(w, c)
	}
}

// FileVersion returns the cache key of a version of n.
func FileVersion(n *inodestore.Inode, version uint32) dfs.FileVersion {
	return dfs.FileVersion{Inode: n.ID, Version: version}
}

// BlockCount returns the number of blocks of n, capped at namespace.MaxFileBlocks.
func BlockCount(n *inodestore.Inode) uint32 {
	if n.BlockSize <= 0 {
		return 0
	}
	blocks := n.Length / n.BlockSize // Rounding up by addition could overflow.
	if n.Length%n.BlockSize > 0 {
		blocks++
	}
	return uint32(min(max(blocks, 0), namespace.MaxFileBlocks))
}

// AwaitBacklog blocks while any worker has a full command backlog.
func (m *Manager) AwaitBacklog(ctx context.Context) error {
	return m.waitWhile(ctx, m.Workers.AnyBacklogged)
}
