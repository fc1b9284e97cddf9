package master

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
)

var pathSmallGarbage = host.NewBuggify("removed directories are purged one inode at a time")

// Pace of the leader's upkeep.
const (
	garbageInterval = 200 * time.Millisecond
	garbageStep     = 1000
	ttlInterval     = time.Second
	ttlStep         = 256
	workerInterval  = time.Second
	sessionDivisor  = 10 // sessions are looked at this often within their timeout
	persistInterval = 200 * time.Millisecond
)

// startUpkeep starts the tasks that a leader does by itself. Each runs alone, so that one that hangs in a store (TTLs)
// does not hold up the others, and none runs twice at a time.
func (l *leadership) startUpkeep() {
	l.every("collect-garbage", garbageInterval, l.collectGarbage)
	l.every("expire-ttls", ttlInterval, l.expireTTLs)
	l.every("expire-workers", workerInterval, l.watchWorkers())
	l.every("maintain-roster", l.m.cfg.WorkerLostAfter/3, l.maintainRoster())
	l.every("expire-claims", l.m.cfg.WorkerLostAfter, l.m.blocks.ExpireClaims)
	l.every("expire-sessions", l.m.cfg.SessionTimeout/sessionDivisor, l.expireSessions)
	l.every("expire-locks", l.lockLease()/sessionDivisor, l.expireLocks)
	l.every("persist", persistInterval, l.persist.schedule)
	l.every("empty-workers", workerInterval, l.leaving.look)
	l.every("look-at-heat", workerInterval, l.heat.look)
	l.every("log-accesses", workerInterval, l.accesses.log)
	l.every("close-stores", workerInterval, func() { l.m.stores.retain(l.m.machine.Mounts()) })
}

// Every calls f periodically in its own goroutine until the epoch ends. A slow call delays the next
// one.
func (l *leadership) every(name string, interval time.Duration, f func()) {
	l.task(name, func() {
		ticker := host.NewTicker(l.m.h, interval)
		for ticker.Wait(l.ctx) == nil {
			f()
		}
	})
}

// Purge deletes the contents of removed directories in steps, so that mutations can interleave. It
// returns when none are left or after an error.
func (l *leadership) collectGarbage() {
	for l.await(l.ctx, l.m.workers.AnyBehind) == nil {
		n, err := l.e.Purge(l.ctx, pathSmallGarbage.Bound(l.m.h, garbageStep, 1), l.forget)
		if err != nil || n == 0 {
			return
		}
	}
}

// backlogPoll is the interval for checking the command backlog of workers.
const behindPause = 20 * time.Millisecond

// waitWhile blocks while behind returns true, or until ctx ends.
func (l *leadership) await(ctx context.Context, behind func() bool) error {
	for ctx.Err() == nil && behind() {
		_ = l.m.h.Sleep(ctx, behindPause)
	}
	return ctx.Err()
}

// AwaitHolders blocks while a worker that holds n has a full command backlog.
func (l *leadership) awaitHolders(ctx context.Context, n *inodestore.Inode) error {
	return l.await(ctx, func() bool {
		return slices.ContainsFunc(l.m.blocks.Holders(fileOf(n, n.Version), blocksOf(n)), l.m.workers.Behind)
	})
}

// FreeFile frees all versions of a removed file on its workers. Losing a FREE command wastes cache
// space but cannot cause a stale read, because version numbers are never reused.
func (l *leadership) forget(n *inodestore.Inode) {
	l.tell(n, n.Version, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID)})
}

// FreeVersion frees n's current version on its workers. The command names the version because, by
// the time it arrives, a worker may hold the only copy of a newer one.
func (l *leadership) dropCopies(n *inodestore.Inode) {
	l.tell(n, n.Version, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID), Version: n.Version})
}

// maxUnreportedBlocks is the longest run of unreported blocks that FreeUnfinished searches past.
const unreported = 64

// FreeUnfinished frees the blocks of a version whose write will never complete. They are not
// evictable, and would otherwise stay until the worker registers again. The version's length is
// unknown, so it searches the block map from the first block on.
func (l *leadership) unfinished(f dfs.FileVersion) {
	var told []dfs.WorkerID
	for index, missing := uint32(0), 0; missing < unreported && index < namespace.MaxFileBlocks; index++ {
		holders := l.m.blocks.Locate(dfs.BlockID{File: f, Index: index})
		if missing++; len(holders) > 0 {
			missing = 0
		}
		for _, w := range holders {
			if !slices.Contains(told, w) {
				told = append(told, w)
				l.m.workers.Tell(w, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(f.Inode), Version: f.Version})
			}
		}
	}
}

// Send queues a command for every live worker that holds a block of the given version of n.
func (l *leadership) tell(n *inodestore.Inode, version uint32, c *proto.WorkerCommand) {
	for _, w := range l.m.blocks.Holders(fileOf(n, version), blocksOf(n)) {
		l.m.workers.Tell(w, c)
	}
}

// FileVersion returns the cache key of a version of n.
func fileOf(n *inodestore.Inode, version uint32) dfs.FileVersion {
	return dfs.FileVersion{Inode: n.ID, Version: version}
}

// BlockCount returns the number of blocks of n, capped at namespace.MaxFileBlocks.
func blocksOf(n *inodestore.Inode) uint32 {
	if n.BlockSize <= 0 {
		return 0
	}
	blocks := n.Length / n.BlockSize // Rounding up by addition could overflow.
	if n.Length%n.BlockSize > 0 {
		blocks++
	}
	return uint32(min(max(blocks, 0), namespace.MaxFileBlocks))
}

// SystemRequest returns a superuser request without a session, for the leader's own mutations.
func (l *leadership) own() namespace.Request {
	return namespace.Request{Identity: dfs.Identity{User: l.m.cfg.Superuser}, Superuser: l.m.cfg.Superuser}
}

// watchWorkers is expireWorkers for a leader that may itself stand still, as in a virtual machine that is moved. It has heard nobody
// then, and would give up every worker at once and tell readers that their data is lost.
func (l *leadership) watchWorkers() func() {
	last := l.m.h.Now()
	return func() {
		now := l.m.h.Now()
		if now.Sub(last) > 2*workerInterval {
			l.m.workers.Excuse(now.Sub(last)-workerInterval, now)
		}
		last = now
		l.expireWorkers()
	}
}

// expireWorkers drops what silent workers held, so that no client is sent to them, and makes what they were persisting
// due again. What has too few copies then is seen at once.
func (l *leadership) expireWorkers() {
	lost := l.m.workers.Expire(l.m.h.Now())
	for _, id := range lost {
		l.m.log.Warn("worker lost", "worker", id, "blocks", l.m.blocks.Blocks(id))
	}
	l.m.blocks.RemoveWorker(lost...)
	for _, id := range lost {
		l.persist.again(id, "the worker that was writing it was lost")
	}
	l.replicas.look()
}

// expireSessions closes sessions that were silent for the session timeout. Silence is counted by this leader alone, so
// that a failover or a jump of the clock before it never ends a session early.
func (l *leadership) expireSessions() {
	now := l.m.h.Now()
	ids := l.m.machine.SessionIDs()
	var expired []dfs.SessionID
	l.mu.Lock()
	known := make(map[dfs.SessionID]time.Time, len(ids))
	for _, id := range ids {
		at, ok := l.lastSeen[id]
		if !ok {
			at = now
		}
		known[id] = at
		if now.Sub(at) > l.m.cfg.SessionTimeout {
			expired = append(expired, id)
		}
	}
	l.lastSeen = known
	l.mu.Unlock()
	for _, id := range expired {
		if err := l.e.CloseSession(l.ctx, id); err != nil {
			return
		}
		l.m.log.Info("session expired", "session", uint64(id))
	}
}
