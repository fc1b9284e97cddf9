package replication

import (
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/blockmap"
	"github.com/forebay/forebay/system/master/internal/jobmaster"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/workerregistry"
	"github.com/forebay/forebay/system/proto"
)

// Pacing of the decommissioning scan.
const (
	scanBudget = 100 * time.Millisecond // the scan's time budget per second
	idlePause  = 10 * time.Second       // the minimum pause after a full scan that found nothing to copy
)

// Decommissioner drains workers. It repeatedly scans the block map, and re-replicates each
// unpersisted block until workers that remain in service hold ReplicationDurable replicas of it.
//
// A worker is ready to stop once a complete scan has found nothing to copy. The scan must have
// begun after the worker stopped accepting writes, and no worker may have registered or been lost
// since. The worker must also have offered its persisted blocks to the others, which it does by
// itself. A decommissioning worker keeps its blocks and serves reads until it is stopped.
type Decommissioner struct {
	systemJob
	round *drainRound // used only by Scan
	// The worker registry's generation, which counts membership changes, at the last Scan.
	seenGeneration uint64

	mu         sync.Mutex
	generation uint64                        // the worker registry's generation when the results in found were computed
	found      map[dfs.WorkerID]*drainStatus // the results of the last complete scan of the block map
	working    uint64                        // the ID of the running evacuation job, or 0
	problem    string                        // why the last job failed
}

// NewDecommissioner returns a Decommissioner for a leadership epoch.
func NewDecommissioner(epoch *leadership.Epoch, blocks *blockmanager.Manager, jobs *jobmaster.Service) *Decommissioner {
	return &Decommissioner{systemJob: systemJob{Epoch: epoch, blocks: blocks, jobs: jobs, kind: job.Evacuate}}
}

// drainStatus is the result of one scan of the block map for one decommissioning worker. A scan
// counts each file only once, at the first of the file's blocks that it finds. The file is counted
// for the workers that hold that block.
type drainStatus struct {
	ready          bool
	files, writing int64
}

// drainRound is a scan of the block map that is in progress. It is discarded when the set of
// workers changes, because its results may no longer hold.
type drainRound struct {
	began           time.Time
	generation      uint64
	workers         []dfs.WorkerID
	found           map[dfs.WorkerID]*drainStatus
	part            int
	underReplicated []namespace.File
	bytes           int                  // the total length of the paths in underReplicated
	seen            map[dfs.InodeID]bool // files already counted
}

// Scan continues scanning the block map for at most scanBudget, and starts a job that copies the
// files that it found off the decommissioning workers. It does nothing while that job runs. The
// leader calls it once a second.
func (d *Decommissioner) Scan() {
	workers, generation := d.blocks.Workers.Decommissioning()
	if d.round != nil && d.round.generation != generation {
		d.round = nil
	}
	if d.seenGeneration != generation { // New workers may have free space, so end the backoff.
		d.seenGeneration, d.notBefore = generation, time.Time{}
	}

	now := d.Host.Now()
	if len(workers) == 0 || d.blocks.Starting() {
		return
	}

	busy := d.busy(now)
	d.mu.Lock()
	d.working, d.problem = d.job, d.lastErr
	d.mu.Unlock()

	if busy {
		return
	}
	if d.round == nil {
		d.round = newDrainRound(now, workers, generation)
	}

	r := d.round
	for r.part < blockmap.Parts && len(r.underReplicated) < maxJobFiles.On(d.Host) && r.bytes < maxJobPathBytes {
		if d.Ctx.Err() != nil || d.Host.Now().Sub(now) > scanBudget {
			return
		}
		for _, b := range d.blocks.Map.HeldBy(r.part, r.workers) {
			if err := d.checkBlock(r, b); err != nil {
				d.Log.Warn("cannot scan the blocks of decommissioning workers", "error", err)
				return
			}
		}
		r.part++
	}

	if len(r.underReplicated) > 0 {
		d.submit(r.underReplicated)
		r.underReplicated, r.bytes = nil, 0
	}
	if r.part == blockmap.Parts {
		d.finishRound(r)
	}
}

// newDrainRound starts a scan of the block map. The scan cannot declare a worker ready to stop if
// the worker still accepts writes when the scan begins.
func newDrainRound(now time.Time, workers []workerregistry.DecommissionStatus, generation uint64) *drainRound {
	r := &drainRound{
		began: now, generation: generation, found: map[dfs.WorkerID]*drainStatus{}, seen: map[dfs.InodeID]bool{},
	}
	for _, w := range workers {
		r.workers = append(r.workers, w.ID)
		r.found[w.ID] = &drainStatus{ready: w.WritesStopped}
	}
	return r
}

// checkBlock records whether block b prevents the decommissioning workers that hold it from
// stopping. An unpersisted block does so until enough other workers have it. A block of a write in
// progress always does, and cannot be copied until the write completes. Blocks of persisted,
// replaced and removed files never do.
func (d *Decommissioner) checkBlock(r *drainRound, b dfs.BlockID) error {
	p, n, err := d.State.PathOf(b.File.Inode)
	if dfs.IsKind(err, dfs.NotFound) { // The file is persisted or removed.
		return nil
	}
	if err != nil {
		return err
	}

	writing := n.Writing && b.File.Version == n.LastVersion
	if !writing && (b.File.Version != n.Version || n.Persist == dfs.Persisted) {
		return nil
	}

	holders := d.blocks.Map.Locate(b)
	stay := d.blocks.CountInService(holders)
	if !writing && stay >= max(int(n.ReplicationDurable), 1) {
		return nil
	}

	for _, w := range holders {
		f := r.found[w]
		if f == nil {
			continue
		}

		f.ready = false
		if r.seen[n.ID] {
			continue
		}

		if writing {
			f.writing++
		} else {
			f.files++
		}
	}

	if !r.seen[n.ID] && !writing {
		r.underReplicated = append(r.underReplicated, namespace.File{Path: p, Inode: n})
		r.bytes += len(p)
	}

	r.seen[n.ID] = true
	return nil
}

// finishRound publishes the results of the complete scan r and schedules the next scan. Scans
// continue even after all workers are ready to stop, because a disk that holds the new replicas may
// still fail.
func (d *Decommissioner) finishRound(r *drainRound) {
	now := d.Host.Now()
	took := now.Sub(r.began)
	idle := true
	for id, f := range r.found {
		idle = idle && f.ready
		if f.ready && d.blocks.Workers.Handover(id).GetDone() {
			d.Log.Info("decommissioned worker can be stopped", "worker", id)
		}
	}

	if idle {
		d.notBefore = now.Add(max(idlePause, 10*took))
	} else if d.job == 0 {
		d.notBefore = now.Add(took)
	}

	d.mu.Lock()
	defer d.mu.Unlock()

	d.generation = r.generation
	d.found = r.found
	d.round = nil
}

// Workers returns the live workers that are being decommissioned.
func (d *Decommissioner) Workers() (all []*proto.DecommissioningWorker) {
	for _, w := range d.blocks.Workers.List() {
		if w.Live && w.Decommissioning {
			all = append(all, &proto.DecommissioningWorker{Id: w.Id, Address: w.Address})
		}
	}
	return all
}

// Status returns a copy of the given workers with each one's decommissioning progress. If the set
// of workers has changed since the last complete scan of the block map, no worker is reported as
// ready to stop.
func (d *Decommissioner) Status(all []*proto.DecommissioningWorker) []*proto.DecommissioningWorker {
	_, generation := d.blocks.Workers.Decommissioning()
	d.mu.Lock()
	defer d.mu.Unlock()

	out := make([]*proto.DecommissioningWorker, len(all))
	for i, w := range all {
		out[i] = &proto.DecommissioningWorker{Id: w.Id, Address: w.Address, Since: w.Since}
		out[i].Handover = d.blocks.Workers.Handover(dfs.WorkerID(w.Id))
		if f := d.found[dfs.WorkerID(w.Id)]; f != nil && d.generation == generation {
			out[i].Ready = f.ready && out[i].Handover.GetDone()
			out[i].Files = f.files
			out[i].Writing = f.writing
		}
		if !out[i].Ready {
			out[i].Job, out[i].Problem = d.working, d.problem
		}
	}
	return out
}
