package blockmanager

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/proto"
)

// OnComplete returns the function to call when a CompleteFile has been applied. If the file is
// tracked, that function adds the block locations reported by the writing client to the block map,
// without waiting for the workers to confirm them. It also makes the previous version evictable. It
// runs before the client gets its reply, so a reader that sees the new version can find its blocks.
func (m *Manager) OnComplete(op *proto.CompleteFile) func(before, after *inodestore.Inode) {
	return func(before, after *inodestore.Inode) {
		wanted := tracked(after) && FileVersion(after, after.Version) == namespace.VersionWritten(op)
		for _, b := range op.Blocks {
			for _, w := range b.Workers {
				if !wanted || b.Index >= BlockCount(after) {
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

// FreeFile frees all versions of a removed file on its workers. Losing a FREE command wastes cache
// space but cannot cause a stale read, because version numbers are never reused.
func (m *Manager) FreeFile(n *inodestore.Inode) {
	if n.Pinned || namespace.ReplicatedVersion(n) != 0 {
		m.filter.shrinkable.Store(true)
	}
	if tracked(n) {
		m.untrack(n)
	}
	m.sendFree(n, 0)
}

// FreeVersion frees n's current version on its workers. The command names the version because, by
// the time it arrives, a worker may hold the only copy of a newer one.
func (m *Manager) FreeVersion(n *inodestore.Inode) {
	m.sendFree(n, n.Version)
}

// sendFree broadcasts a FREE command, because any worker may have a copy.
func (m *Manager) sendFree(n *inodestore.Inode, version uint64) {
	if !n.IsDir() && (n.Length > 0 || n.Pinned) {
		m.release(proto.WorkerCommand_FREE, FileVersion(n, version), n.Version)
	}
}

// FreeUnfinished frees the blocks of a file version whose write will never complete. Workers cannot
// evict such blocks, and would otherwise keep them until they register again.
func (m *Manager) FreeUnfinished(f dfs.FileVersion) {
	if f.Version != 0 { // That would stand for all versions.
		m.Workers.Broadcast(proto.WorkerCommand_FREE, f)
	}
}

// Send queues a command for every worker that the block map lists for the given version of n.
func (m *Manager) Send(n *inodestore.Inode, version uint64, c *proto.WorkerCommand) {
	for _, w := range m.Map.Holders(FileVersion(n, version), BlockCount(n)) {
		m.Workers.Enqueue(w, c)
	}
}

// FileVersion returns n's own cache key for a version. See also namespace.CacheKey.
func FileVersion(n *inodestore.Inode, version uint64) dfs.FileVersion {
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
	for ctx.Err() == nil && m.Workers.AnyBacklogged() {
		_ = m.Host.Sleep(ctx, backlogPoll)
	}
	return ctx.Err()
}
