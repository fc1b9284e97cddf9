package master

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// HotFiles raises the number of workers that serve frequently read files, within the limits of the
// policies, and lowers it again when they cool down. A file's status carries that number. Each
// reader picks one of the workers at random, and the worker fetches the file on first use.
//
// Nothing is logged, so a new leader starts with no hot files. mu is acquired before the state
// machine's lock.
type heat struct {
	l      *leadership
	served atomic.Pointer[map[dfs.InodeID]int32] // the replica count of each hot file; the map is immutable
	mu     sync.Mutex
	files  job.Hotness
	held   map[dfs.InodeID]int // the replica count that each file had before it became hot
}

// Report adds the read counts of a heartbeat.
func (h *heat) reported(files []*proto.FileReads) {
	if len(files) == 0 {
		return
	}
	h.mu.Lock()
	h.files.Add(h.l.m.h.Now(), files)
	h.mu.Unlock()
}

// Replicas returns the number of workers that serve a hot file, or 0 for other files. It takes no
// lock, because it is called for every status while the state machine is locked.
func (h *heat) copies(id dfs.InodeID) int32 {
	if served := h.served.Load(); served != nil {
		return (*served)[id]
	}
	return 0
}

// Update recomputes the replica counts from the read rates and the current policies. The leader
// calls it once a second.
func (h *heat) look() {
	h.mu.Lock()
	watched := h.files.Len()
	h.mu.Unlock()
	if watched == 0 || h.l.starting() {
		return
	}
	var policies []*proto.Policy
	err := h.l.jobs.with(h.l.ctx, func(_ time.Time, s *job.Scheduler) error {
		policies = s.Policies().Policies
		return nil
	})
	if err != nil {
		return // The next call tries again.
	}
	now, live := h.l.m.h.Now(), int32(h.l.m.stayingWorkers())
	least := job.MinHotReads(policies)
	h.mu.Lock()
	defer h.mu.Unlock()
	changed := h.files.Update(now, least, func(w job.HotFile) (int32, float64) {
		n, p := h.find(w.FileReads)
		if n == nil || n.Persist != dfs.Persisted {
			// Other workers cannot fetch an unpersisted file.
			return 1, 1
		}
		s := rpc.StatusFromProto(namespace.ToProto(n, p, h.l.m.machine.Mounts()))
		s.AccessTime = now // The file is being read now.
		most, each := job.HotRule(policies, s, now)
		return min(most, live), each
	})
	if len(changed) == 0 {
		return
	}
	served := h.files.Replicas()
	h.served.Store(&served) // Store first, so that new readers do not refetch dropped replicas.
	for _, w := range changed {
		h.change(w)
	}
}

// change applies a new replica count. A cooling file keeps the replicas that it had before it
// became hot, and at least its ReplicationMin. The caller holds mu.
func (h *heat) change(w job.HotFile) {
	n, p := h.find(w.FileReads)
	h.l.m.log.Info("changed the replica count of a hot file", "path", p, "reads_per_second", int(w.PerSecond), "workers", w.Replicas)
	if n != nil {
		h.l.hotter(n)
	}
	id := dfs.InodeID(w.Inode)
	before, known := h.held[id]
	if !known && n != nil {
		if h.held == nil {
			h.held = map[dfs.InodeID]int{}
		}
		before = len(h.l.m.blocks.Locate(dfs.BlockID{File: fileOf(n, n.Version)}))
		h.held[id] = before
	}
	if w.Replicas == 1 {
		delete(h.held, id)
	}
	if known && n != nil && n.Persist == dfs.Persisted && !n.Pinned {
		h.trim(n, max(int(w.Replicas), int(n.ReplicationMin), before))
	}
}

// find returns the inode and path of a reported file. The inode is nil if the file no longer exists
// at that path.
func (h *heat) find(f *proto.FileReads) (*inodestore.Inode, dfs.Path) {
	mount := h.l.m.machine.Mounts().ByID(dfs.MountID(f.MountId))
	if mount == nil {
		return nil, ""
	}
	p, err := dfs.ParsePath(string(mount.Path) + "/" + f.UfsPath)
	if err != nil {
		return nil, ""
	}
	n, _, _, err := h.l.m.machine.Peek(p)
	if err != nil || n == nil || uint64(n.ID) != f.Inode || n.IsDir() {
		return nil, p
	}
	return n, p
}

// trim frees the file on every worker that is not among the first copies preferred workers of any
// of its blocks. Other extra blocks are left to eviction.
func (h *heat) trim(n *inodestore.Inode, copies int) {
	version, encoded := h.l.m.workers.Placement()
	wanted := map[dfs.WorkerID]bool{}
	for index := range blocksOf(n) {
		b := dfs.BlockID{File: fileOf(n, n.Version), Index: index}
		first, err := placement.FirstFor(version, encoded, b, copies)
		if err != nil {
			return
		}
		for _, id := range first {
			wanted[id] = true
		}
	}
	for _, id := range h.l.m.blocks.Holders(fileOf(n, n.Version), blocksOf(n)) {
		if !wanted[id] {
			h.l.m.workers.Tell(id, &proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID), Version: n.Version})
		}
	}
}
