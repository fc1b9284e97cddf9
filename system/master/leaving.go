package master

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/blockmap"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/master/workerregistry"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// Pacing of the decommissioning scan.
const (
	leavingStep  = 100 * time.Millisecond // the scan's time budget per second
	leavingPause = 10 * time.Second       // the minimum pause after a round that found nothing to do
)

// Decommissioner drains workers. It scans the block map in rounds, and re-replicates unpersisted
// blocks to in-service workers until each has ReplicationDurable replicas there.
//
// A worker is ready to stop only after a complete round that began after it stopped accepting
// writes and found nothing to copy, and only while no worker has registered or been lost since. A
// decommissioning worker keeps its blocks and serves reads until it is stopped.
type leaving struct {
	chore
	round *leavingRound // used only by Scan
	met   uint64        // the registry's generation at the last Scan

	mu      sync.Mutex
	moves   uint64                           // the registry's generation to which found applies
	found   map[dfs.WorkerID]*leavingFinding // the results of the last complete round
	working uint64                           // the running job, or 0
	problem string                           // why the last job failed
}

// drainStatus is the result of a round for one worker. A file is counted for the holders of the
// first of its blocks that the round found.
type leavingFinding struct {
	ready          bool
	files, writing int64
}

// drainRound is a round in progress. It is discarded when the set of workers changes, because its
// results may no longer hold.
type leavingRound struct {
	began   time.Time
	moves   uint64
	workers []dfs.WorkerID
	found   map[dfs.WorkerID]*leavingFinding
	part    int
	short   []namespace.File
	bytes   int                  // the total length of the paths in underReplicated
	seen    map[dfs.InodeID]bool // files already counted
}

// Scan continues the current round for at most scanBudget, and starts a job for the files that it
// found. It does nothing while that job runs. The leader calls it once a second.
func (v *leaving) look() {
	workers, moves := v.l.m.workers.LeavingNow()
	if v.round != nil && v.round.moves != moves {
		v.round = nil
	}
	if v.met != moves { // New workers may have free space, so end the backoff.
		v.met, v.rest = moves, time.Time{}
	}
	now := v.l.m.h.Now()
	if len(workers) == 0 || v.l.starting() {
		return
	}
	busy := v.busy(now)
	v.mu.Lock()
	v.working, v.problem = v.job, v.why
	v.mu.Unlock()
	if busy {
		return
	}
	if v.round == nil {
		v.round = newLeavingRound(now, workers, moves)
	}
	r := v.round
	for r.part < blockmap.Parts && len(r.short) < choreJobFiles && r.bytes < choreJobBytes {
		if v.l.ctx.Err() != nil || v.l.m.h.Now().Sub(now) > leavingStep {
			return
		}
		for _, b := range v.l.m.blocks.HeldBy(r.part, r.workers) {
			if err := v.judge(r, b); err != nil {
				v.l.m.log.Warn("cannot scan the blocks of decommissioning workers", "error", err)
				return
			}
		}
		r.part++
	}
	if len(r.short) > 0 {
		v.begin(r.short)
		r.short, r.bytes = nil, 0
	}
	if r.part == blockmap.Parts {
		v.end(r)
	}
}

// newDrainRound starts a round. A worker that still accepts writes cannot become ready in it.
func newLeavingRound(now time.Time, workers []workerregistry.Leaving, moves uint64) *leavingRound {
	r := &leavingRound{began: now, moves: moves, found: map[dfs.WorkerID]*leavingFinding{}, seen: map[dfs.InodeID]bool{}}
	for _, w := range workers {
		r.workers = append(r.workers, w.ID)
		r.found[w.ID] = &leavingFinding{ready: w.Closed}
	}
	return r
}

// checkBlock records whether b keeps its decommissioning holders from being ready. Blocks of
// persisted, replaced and removed files do not. Blocks of open writes do, but cannot be copied
// until the write completes.
func (v *leaving) judge(r *leavingRound, b dfs.BlockID) error {
	p, n, err := v.l.m.machine.PathOf(b.File.Inode)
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
	holders := v.l.m.blocks.Locate(b)
	stay := v.l.m.staying(holders)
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
		r.short = append(r.short, namespace.File{Path: p, Inode: n})
		r.bytes += len(p)
	}
	r.seen[n.ID] = true
	return nil
}

// finishRound publishes the results of r and schedules the next round. Rounds continue even after
// all workers are ready, because a disk of an in-service worker may still fail.
func (v *leaving) end(r *leavingRound) {
	now := v.l.m.h.Now()
	took, idle := now.Sub(r.began), true
	for id, f := range r.found {
		idle = idle && f.ready
		if f.ready {
			v.l.m.log.Info("decommissioned worker can be stopped", "worker", id)
		}
	}
	if idle {
		v.rest = now.Add(max(leavingPause, 10*took))
	} else if v.job == 0 {
		v.rest = now.Add(took)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.moves, v.found, v.round = r.moves, r.found, nil
}

// CountInService returns how many of workers are not being decommissioned.
func (m *Master) staying(workers []dfs.WorkerID) (n int) {
	for _, id := range workers {
		if !m.workers.IsLeaving(id) {
			n++
		}
	}
	return n
}

// InServiceWorkers returns the number of live, registered workers that are not being
// decommissioned.
func (m *Master) stayingWorkers() (n int) {
	for _, w := range m.workers.List() {
		if w.Live && w.Registered && !w.Decommissioning {
			n++
		}
	}
	return n
}

// Workers returns the live workers that are being decommissioned.
func (v *leaving) all() (all []*proto.DecommissioningWorker) {
	for _, w := range v.l.m.workers.List() {
		if w.Live && w.Decommissioning {
			all = append(all, &proto.DecommissioningWorker{Id: w.Id, Address: w.Address})
		}
	}
	return all
}

// Status returns a copy of all with each worker's progress. If the set of workers has changed since
// the last round, no worker is ready.
func (v *leaving) tell(all []*proto.DecommissioningWorker) []*proto.DecommissioningWorker {
	_, moves := v.l.m.workers.LeavingNow()
	v.mu.Lock()
	defer v.mu.Unlock()
	out := make([]*proto.DecommissioningWorker, len(all))
	for i, w := range all {
		out[i] = &proto.DecommissioningWorker{Id: w.Id, Address: w.Address, Since: w.Since}
		if f := v.found[dfs.WorkerID(w.Id)]; f != nil && v.moves == moves {
			out[i].Ready, out[i].Files, out[i].Writing = f.ready, f.files, f.writing
		}
		if !out[i].Ready {
			out[i].Job, out[i].Problem = v.working, v.problem
		}
	}
	return out
}

// leavingWorkers counts for metrics: all that are to be stopped, or those that can be.
// A master that does not lead has none, so that sums over all masters are right.
func (m *Master) leavingWorkers(ready bool) (n int) {
	l := m.leader.Load()
	if l == nil {
		return 0
	}
	for _, w := range l.leaving.tell(l.leaving.all()) {
		if !ready || w.Ready {
			n++
		}
	}
	return n
}

// Decommission implements proto.JobsServer. Only the superuser may change the list. A request
// without workers only returns it.
func (s *jobsServer) Decommission(ctx context.Context, r *proto.DecommissionRequest) (*proto.DecommissionResponse, error) {
	const op = "decommission"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	if len(r.Workers) > 0 && !rpc.IdentityFromProto(r.Identity).Superuser(s.m.cfg.Superuser) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.PermissionDenied, op, r.Workers[0], "only the superuser may decommission workers"))
	}
	if err := j.l.reads.Wait(ctx); err != nil {
		return nil, rpc.ToStatus(err)
	}
	var all []*proto.DecommissioningWorker
	err = j.with(ctx, func(now time.Time, scheduler *job.Scheduler) error {
		if len(r.Workers) > 0 {
			named, err := s.m.named(op, r.Workers, scheduler.Decommissioning())
			if err != nil {
				return err
			}
			if r.Cancel {
				scheduler.Recommission(idsOf(named))
			} else if err := scheduler.Decommission(now, named); err != nil {
				return err
			}
			// Update the registry under the scheduler's lock, so that the last change wins in both.
			s.m.setLeaving(scheduler.Decommissioning())
		}
		all = scheduler.Decommissioning()
		return nil
	})
	if err != nil {
		return nil, rpc.ToStatus(err)
	}
	return &proto.DecommissionResponse{Workers: j.l.leaving.tell(all)}, nil
}

// idsOf returns the IDs of workers.
func idsOf(workers []*proto.DecommissioningWorker) (ids []string) {
	for _, w := range workers {
		ids = append(ids, w.Id)
	}
	return ids
}

// SetDecommissioning replaces the registry's list of decommissioning workers.
func (m *Master) setLeaving(all []*proto.DecommissioningWorker) {
	var ids []dfs.WorkerID
	for _, w := range all {
		ids = append(ids, dfs.WorkerID(w.Id))
	}
	m.workers.SetLeaving(ids)
}

// FindWorkers looks up workers by ID or address, preferring a live worker if several have the
// address. It also searches the roster and leaving, which may include workers that the registry has
// forgotten. It fails if any name is unknown.
func (m *Master) named(op string, names []string, leaving []*proto.DecommissioningWorker) (found []*proto.DecommissioningWorker, err error) {
	known := m.workers.List()
	absent, err := m.absentWorkers(known)
	if err != nil {
		return nil, err
	}
	for _, e := range absent {
		known = append(known, &proto.WorkerInfo{Id: string(e.ID), Address: e.Address})
	}
	slices.SortStableFunc(known, func(a, b *proto.WorkerInfo) int { return cmp.Compare(btoi(b.Live), btoi(a.Live)) })
	for _, name := range names {
		var one *proto.DecommissioningWorker
		if i := slices.IndexFunc(known, func(w *proto.WorkerInfo) bool { return w.Id == name || w.Address == name }); i >= 0 {
			one = &proto.DecommissioningWorker{Id: known[i].Id, Address: known[i].Address}
		} else if i := slices.IndexFunc(leaving, func(w *proto.DecommissioningWorker) bool { return w.Id == name || w.Address == name }); i >= 0 {
			one = leaving[i]
		} else {
			return nil, dfs.Errorf(dfs.NotFound, op, name, "no worker has this ID or address: see 'forebay worker ls'")
		}
		found = append(found, one)
	}
	return found, nil
}

func btoi(b bool) int {
	if b {
		return 1
	}
	return 0
}
