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

// heat lets further workers serve the files that are read most, as far as policies allow it, and takes that back when they have cooled. It
// tells readers how many workers there are with the status of such a file; each reader takes one of them by chance, and that worker
// fetches the file when it is first asked. So nothing is copied that nobody reads, and nothing of it is logged.
//
// mu is taken before the namespace's lock, which answers are made under: these look at served.
// A new leader knows of no heat: hot files are served by one worker again until the others' counts have come in, and the copies that were made
// stay for as long as eviction leaves them.
type heat struct {
	l      *leadership
	served atomic.Pointer[map[dfs.InodeID]int32] // workers of each hot file; not changed
	mu     sync.Mutex
	files  job.Hotness
	held   map[dfs.InodeID]int // copies that a hot file had before, which somebody may have wanted
}

// reported takes in what a worker has counted.
// It is called with each heartbeat, and so by many tasks at once. Most workers have nothing to tell.
func (h *heat) reported(files []*proto.FileReads) {
	if len(files) == 0 {
		return
	}
	h.mu.Lock()
	h.files.Add(h.l.m.h.Now(), files)
	h.mu.Unlock()
}

// copies is how many workers serve a file now; 0: as always.
// It is asked for every status that is answered, under the lock that changes are applied under, and so takes none of its own.
func (h *heat) copies(id dfs.InodeID) int32 {
	if served := h.served.Load(); served != nil {
		return (*served)[id]
	}
	return 0
}

// look decides anew. It costs nothing while no file is read much.
// It is called once a second. The policies are read anew each time, so that one that was removed is heeded within that.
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
		return // the leadership is over, or the next look does it
	}
	now, live := h.l.m.h.Now(), int32(h.l.m.stayingWorkers())
	least := job.MinHotReads(policies)
	h.mu.Lock()
	defer h.mu.Unlock()
	changed := h.files.Update(now, least, func(w job.HotFile) (int32, float64) {
		n, p := h.find(w.FileReads)
		if n == nil || n.Persist != dfs.Persisted {
			// A file that only workers have cannot be fetched by others, and one that is gone needs no copies.
			return 1, 1
		}
		s := rpc.StatusFromProto(namespace.ToProto(n, p, h.l.m.machine.Mounts()))
		s.AccessTime = now // else it would not be asked about
		most, each := job.HotRule(policies, s, now)
		return min(most, live), each
	})
	if len(changed) == 0 {
		return
	}
	served := h.files.Replicas()
	h.served.Store(&served) // before copies are dropped, so that new readers do not bring them back
	for _, w := range changed {
		h.change(w)
	}
}

// change does what a new number of workers means for the copies that are there. The caller holds mu.
// A file that cools falls back to what it had before it was hot, and never below the copies that somebody has asked for.
func (h *heat) change(w job.HotFile) {
	n, p := h.find(w.FileReads)
	h.l.m.log.Info("a file is served by another number of workers, since its heat has changed", "path", p, "reads_per_second", int(w.PerSecond), "workers", w.Replicas)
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

// find is the file that a worker has told of, if it is still there. Workers know where its under store has it.
// Where another inode lies at its path by now, the heat was not that one's. A path is given as far as it is known, for the log.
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

// trim has those workers drop a file that are not among the first copies for any of its blocks. What others hold beyond that is left to
// eviction, as everything is that is read no more.
// The command is an advice: a worker that misses it keeps a copy that is as right as before, and takes room until it is evicted.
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
