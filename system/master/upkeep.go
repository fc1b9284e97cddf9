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

var pathSmallGarbage = host.NewBuggify("a step of collecting garbage has one inode")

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

// every runs f again and again until the leadership ends. A run that takes longer than the interval delays the next;
// it is never made up for.
func (l *leadership) every(name string, interval time.Duration, f func()) {
	l.task(name, func() {
		ticker := host.NewTicker(l.m.h, interval)
		for ticker.Wait(l.ctx) == nil {
			f()
		}
	})
}

// collectGarbage empties removed directories until none are left, in steps that let mutations in between. An error
// ends the round: the next one goes on, or the leadership is over.
func (l *leadership) collectGarbage() {
	for l.await(l.ctx, l.m.workers.AnyBehind) == nil {
		n, err := l.e.CollectGarbage(l.ctx, pathSmallGarbage.Bound(l.m.h, garbageStep, 1), l.forget)
		if err != nil || n == 0 {
			return
		}
	}
}

// behindPause is between two looks at workers that have much to hear.
const behindPause = 20 * time.Millisecond

// await returns when workers are not behind, or with ctx's error.
func (l *leadership) await(ctx context.Context, behind func() bool) error {
	for ctx.Err() == nil && behind() {
		_ = l.m.h.Sleep(ctx, behindPause) // its error is ctx's
	}
	return ctx.Err()
}

// awaitHolders is await for those who hold a file.
func (l *leadership) awaitHolders(ctx context.Context, n *inodestore.Inode) error {
	return l.await(ctx, func() bool {
		return slices.ContainsFunc(l.m.blocks.Holders(fileOf(n, n.Version), blocksOf(n)), l.m.workers.Behind)
	})
}

// forget tells the workers that hold a removed file to drop it.
// The command goes with the worker's next heartbeat. Losing it does no harm: nobody asks for a version that the
// namespace does not name, and eviction takes it.
func (l *leadership) forget(n *inodestore.Inode) {
	l.tell(n, n.Version, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID)})
}

// dropCopies tells the workers that hold a file's version to drop it. The file stays, and may have a newer version by the time
// that they hear of it, of which theirs may be the only copies: so it is the version that is named.
func (l *leadership) dropCopies(n *inodestore.Inode) {
	l.tell(n, n.Version, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID), Version: n.Version})
}

// unreported bounds the blocks in a row that no worker has told of yet while one behind them is known: a writer goes from worker
// to worker, and each tells within a heartbeat.
const unreported = 64

// unfinished has workers drop what they hold of a version that was being written and never will be complete. They keep what is
// not persisted from eviction, so it would take their room until they register anew. How many blocks there are no inode says.
// Those that are told of later may be evicted by then (reconcile).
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

// tell queues a command for every worker that holds a block of the file's version.
// Workers that hold none of it hear nothing; those that are lost are not in the block map.
func (l *leadership) tell(n *inodestore.Inode, version uint32, c *proto.WorkerCommand) {
	for _, w := range l.m.blocks.Holders(fileOf(n, version), blocksOf(n)) {
		l.m.workers.Tell(w, c)
	}
}

// fileOf names one version of a file, as workers and the block map know it.
func fileOf(n *inodestore.Inode, version uint32) dfs.FileVersion {
	return dfs.FileVersion{Inode: n.ID, Version: version}
}

// blocksOf is how many blocks a file has; the last may be short. It is within MaxFileBlocks whatever the inode says,
// since callers loop over it.
func blocksOf(n *inodestore.Inode) uint32 {
	if n.BlockSize <= 0 {
		return 0
	}
	blocks := n.Length / n.BlockSize // no sum with the length: a hostile one would overflow
	if n.Length%n.BlockSize > 0 {
		blocks++
	}
	return uint32(min(max(blocks, 0), namespace.MaxFileBlocks))
}

// own is the leader's own authority.
// It carries no session, so nothing of it is remembered: what upkeep does is done again if need be.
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
