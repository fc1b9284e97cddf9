package replication

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/cachelease"
	"github.com/forebay/forebay/system/master/internal/jobmaster"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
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
type HotFiles struct {
	*leadership.Epoch
	blocks *blockmanager.Manager
	jobs   *jobmaster.Service
	leases *cachelease.Table
	served atomic.Pointer[map[dfs.InodeID]int32] // the replica count of each hot file; the map is immutable
	mu     sync.Mutex
	files  job.Hotness
	held   map[dfs.InodeID]hotHistory // used only by Update
}

// hotHistory has the replica count that a file had before it became hot, and the highest since.
type hotHistory struct {
	before, peak int
}

// NewHotFiles returns a HotFiles. When a file's replica count changes, the HotFiles uses the given
// lease table to invalidate the status that clients have cached.
func NewHotFiles(
	epoch *leadership.Epoch, blocks *blockmanager.Manager, jobs *jobmaster.Service, leases *cachelease.Table,
) *HotFiles {
	return &HotFiles{Epoch: epoch, blocks: blocks, jobs: jobs, leases: leases, held: map[dfs.InodeID]hotHistory{}}
}

// Report adds the read counts of a heartbeat.
func (h *HotFiles) Report(files []*proto.FileReads) {
	if len(files) == 0 {
		return
	}
	h.mu.Lock()
	h.files.Add(h.Host.Now(), files)
	h.mu.Unlock()
}

// Replicas returns the number of workers that serve a hot file, or 0 for other files. It takes no
// lock, because it is called for every status while the state machine is locked.
func (h *HotFiles) Replicas(id dfs.InodeID) int32 {
	if served := h.served.Load(); served != nil {
		return (*served)[id]
	}
	return 0
}

// Update recomputes the replica counts from the read rates and the current policies. The leader
// calls it once a second.
func (h *HotFiles) Update() {
	h.mu.Lock()
	watched := h.files.Len()
	h.mu.Unlock()

	if watched == 0 || h.blocks.Starting() {
		return
	}

	var policies []*proto.Policy
	err := h.jobs.With(h.Ctx, func(_ time.Time, s *job.Scheduler) error {
		policies = s.Policies().Policies
		return nil
	})
	if err != nil {
		return // The next call tries again.
	}

	now := h.Host.Now()
	live := int32(h.blocks.InServiceWorkers())
	minReads := job.MinHotReads(policies)

	h.mu.Lock()
	changed := h.files.Update(now, minReads, func(w job.HotFile) (int32, float64) {
		n, p := h.find(w.FileReads)
		if n == nil || n.Persist != dfs.Persisted {
			// Other workers cannot fetch an unpersisted file.
			return 1, 1
		}
		s := rpc.StatusFromProto(namespace.ToProto(n, p, h.State.Mounts()))
		s.AccessTime = now // The file is being read now.
		limit, each := job.HotRule(policies, s, now)
		return min(limit, live), each
	})

	served := h.files.Replicas()
	h.mu.Unlock()

	if len(changed) == 0 {
		return
	}

	// Publish the new counts before dropping replicas, so that new readers do not make workers
	// fetch them again.
	h.served.Store(&served)

	for _, w := range changed {
		h.change(w)
	}
}

// change applies a hot file's new replica count. When the count falls, the file keeps as many
// replicas as it had before it became hot, and at least its ReplicationMin.
func (h *HotFiles) change(w job.HotFile) {
	n, p := h.find(w.FileReads)
	h.Log.Info("changed the replica count of a hot file", "path", p, "reads_per_second", int(w.PerSecond),
		"workers", w.Replicas)

	if n != nil {
		// The replica count is part of the status that clients cache, but not of the inode. No
		// journal entry will invalidate the status, so do it here.
		h.leases.Invalidate([]cachelease.Change{{Dentry: cachelease.Dentry{Parent: n.Parent, Name: n.Name}}})
	}

	id := dfs.InodeID(w.Inode)
	history, known := h.held[id]
	if !known && n != nil {
		first := &blockmanager.Lookup{
			File: blockmanager.FileVersion(n, n.Version), Count: 1, Ranks: blockmanager.MisplacedRanks,
		}
		h.blocks.Find(h.Ctx, first)
		history.before = len(first.Holders[0])
	}

	if n != nil {
		history.peak = max(history.peak, int(w.Replicas))
		h.held[id] = history
	}

	if w.Replicas == 1 {
		delete(h.held, id)
	}
	if known && n != nil && n.Persist == dfs.Persisted && !n.Pinned {
		h.trim(n, max(int(w.Replicas), int(n.ReplicationMin), history.before), history.peak)
	}
}

// find returns the inode and path of a reported file. The inode is nil if the file no longer exists
// at that path.
func (h *HotFiles) find(f *proto.FileReads) (*inodestore.Inode, dfs.Path) {
	mount := h.State.Mounts().ByID(dfs.MountID(f.MountId))
	if mount == nil {
		return nil, ""
	}

	p, err := dfs.ParsePath(string(mount.Path) + "/" + f.UfsPath)
	if err != nil {
		return nil, ""
	}

	n, _, _, err := h.State.Peek(p)
	if err != nil || n == nil || uint64(n.ID) != f.Inode || n.IsDir() {
		return nil, p
	}
	return n, p
}

// trim reduces a file from peak to copies replicas. It frees the file on every worker that is
// not a preferred worker for any of its blocks. A worker that is preferred for some block keeps its
// other blocks of the file until it evicts them.
func (h *HotFiles) trim(n *inodestore.Inode, copies, peak int) {
	version, encoded := h.blocks.Workers.Placement()
	wanted := map[dfs.WorkerID]bool{}
	for index := range blockmanager.BlockCount(n) {
		b := dfs.BlockID{File: blockmanager.FileVersion(n, n.Version), Index: index}
		first, err := placement.FirstFor(version, encoded, b, copies)
		if err != nil {
			return
		}
		for _, id := range first {
			wanted[id] = true
		}
	}

	found := blockmanager.WholeFile(n, max(peak, blockmanager.MisplacedRanks))
	h.blocks.Find(h.Ctx, found)

	var holders []dfs.WorkerID
	for index := range found.Count {
		holders = append(holders, found.Holders[index]...)
	}
	slices.Sort(holders)

	for _, id := range slices.Compact(holders) {
		if !wanted[id] {
			h.blocks.Workers.Enqueue(id,
				&proto.WorkerCommand{Action: proto.WorkerCommand_FREE, Inode: uint64(n.ID), Version: n.Version})
		}
	}
}
