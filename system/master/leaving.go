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

// Pace of the look at what workers that leave have alone.
const (
	leavingStep  = 100 * time.Millisecond // of each second
	leavingPause = 10 * time.Second       // after a round that found nothing, or as long as ten such rounds
)

// leaving sees to it that workers can be stopped for good: what only workers have gets as many copies on those that stay as its writer has
// asked for. It looks through the block map in rounds, a part at a time.
//
// INV-1: a worker is called ready after a whole round that began when it took no writes any more, and found every block that it holds and
// that the under store does not have on enough others; and only while no worker was lost since, or has registered.
// INV-2: nothing is taken from a worker that leaves. Until it is stopped it serves as the others do, though it is asked last.
type leaving struct {
	chore
	round *leavingRound // of the task that looks, alone, like the next
	met   uint64        // moves at the last look

	mu      sync.Mutex
	moves   uint64                           // that found belongs to
	found   map[dfs.WorkerID]*leavingFinding // by the last whole round
	working uint64                           // the job under way; 0: none
	problem string                           // why the last one failed
}

// leavingFinding is what a round has found of a worker.
// Files count once for each worker that has their first block which was met, and so in sum more than there are.
type leavingFinding struct {
	ready          bool
	files, writing int64
}

// leavingRound is a round under way.
// It is dropped as soon as workers come, go, or are told something else (moves): what it has seen by then may not be so any more, and a worker that is
// called ready is stopped by people who rely on it.
type leavingRound struct {
	began   time.Time
	moves   uint64
	workers []dfs.WorkerID
	found   map[dfs.WorkerID]*leavingFinding
	part    int
	short   []namespace.ToPersist
	bytes   int                  // of paths in short
	seen    map[dfs.InodeID]bool // in short, or being written
}

// look goes on with the round, and has copies made of what it finds. Without a worker that leaves it costs nothing.
// It is called once a second, takes leavingStep of that at most, and goes on where it was. While a job copies what was found it waits: the same files
// would be found again.
func (v *leaving) look() {
	workers, moves := v.l.m.workers.LeavingNow()
	if v.round != nil && v.round.moves != moves {
		v.round = nil
	}
	if v.met != moves { // with other workers there may be room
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
				v.l.m.log.Warn("cannot look at what the workers that leave have", "error", err)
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

// newLeavingRound takes the workers as they are at its beginning. One that has not closed yet cannot come out of it ready, whatever is found: a write may
// be on its way to it.
func newLeavingRound(now time.Time, workers []workerregistry.Leaving, moves uint64) *leavingRound {
	r := &leavingRound{began: now, moves: moves, found: map[dfs.WorkerID]*leavingFinding{}, seen: map[dfs.InodeID]bool{}}
	for _, w := range workers {
		r.workers = append(r.workers, w.ID)
		r.found[w.ID] = &leavingFinding{ready: w.Closed}
	}
	return r
}

// judge looks at one block that a worker holds which leaves. What is still being written has to be waited for: its writer knows where its
// blocks are, and nobody else does.
// Three sorts of blocks do not count: those of files that the under store has, of versions that were replaced, and of files that are gone, which the
// workers have not been told yet. An error is one of reading the state, and ends the look.
func (v *leaving) judge(r *leavingRound, b dfs.BlockID) error {
	p, n, err := v.l.m.machine.PathOf(b.File.Inode)
	if dfs.IsKind(err, dfs.NotFound) { // the under store has it, or it was removed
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
		if r.seen[n.ID] { // counted once, for those that have the first block which was met
			continue
		}
		if writing {
			f.writing++
		} else {
			f.files++
		}
	}
	if !r.seen[n.ID] && !writing {
		r.short = append(r.short, namespace.ToPersist{Path: p, Inode: n})
		r.bytes += len(p)
	}
	r.seen[n.ID] = true
	return nil
}

// end makes a round's findings known. The next one begins soon while there is something to do, and late otherwise: it looks whether copies
// were lost by disks that failed.
// A round that found everything in order is repeated all the same, for as long as the worker is not stopped: a disk of one that stays may fail.
func (v *leaving) end(r *leavingRound) {
	now := v.l.m.h.Now()
	took, idle := now.Sub(r.began), true
	for id, f := range r.found {
		idle = idle && f.ready
		if f.ready {
			v.l.m.log.Info("a worker can be stopped: nothing is lost with it", "worker", id)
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

// staying counts those workers that are not to be stopped.
// It is for workers that hold something. Those of them that are lost are no longer in the block map, and so not in the list.
func (m *Master) staying(workers []dfs.WorkerID) (n int) {
	for _, id := range workers {
		if !m.workers.IsLeaving(id) {
			n++
		}
	}
	return n
}

// stayingWorkers is RegisteredWorkers without those that are to be stopped: on so many a file can have copies.
func (m *Master) stayingWorkers() (n int) {
	for _, w := range m.workers.List() {
		if w.Live && w.Registered && !w.Decommissioning {
			n++
		}
	}
	return n
}

// all lists the live workers that leave, for reports.
// One that was stopped is done with, and no report need name it.
func (v *leaving) all() (all []*proto.DecommissioningWorker) {
	for _, w := range v.l.m.workers.List() {
		if w.Live && w.Decommissioning {
			all = append(all, &proto.DecommissioningWorker{Id: w.Id, Address: w.Address})
		}
	}
	return all
}

// tell adds to the list of workers that leave how far each of them is.
// Findings are told only if no worker has come or gone since, which is the last part of INV-1. Until the next round is through nobody is ready then.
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

// Decommission implements proto.JobsServer.
// Whoever may look at workers may know which of them leave; only the superuser changes it. A worker that is named wrongly keeps the others
// from being changed too.
// A request without names changes nothing, and is how commands look at who leaves.
func (s *jobsServer) Decommission(ctx context.Context, r *proto.DecommissionRequest) (*proto.DecommissionResponse, error) {
	const op = "decommission"
	j, err := s.here(op)
	if err != nil {
		return nil, err
	}
	if len(r.Workers) > 0 && !rpc.IdentityFromProto(r.Identity).Superuser(s.m.cfg.Superuser) {
		return nil, rpc.ToStatus(dfs.Errorf(dfs.PermissionDenied, op, r.Workers[0], "only the superuser may"))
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
			// Under the scheduler's lock, so that the registry has what was decided last.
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

// idsOf is what the scheduler and the registry know workers by; addresses can change.
func idsOf(workers []*proto.DecommissioningWorker) (ids []string) {
	for _, w := range workers {
		ids = append(ids, w.Id)
	}
	return ids
}

// setLeaving tells the registry who leaves.
// It is called with the whole list each time, also by a new leader that has just read it.
func (m *Master) setLeaving(all []*proto.DecommissioningWorker) {
	var ids []dfs.WorkerID
	for _, w := range all {
		ids = append(ids, dfs.WorkerID(w.Id))
	}
	m.workers.SetLeaving(ids)
}

// named finds workers by id or address. Of several at one address the live one is meant. A worker that leaves may be stopped and forgotten
// by the registry, and is found all the same.
// Names come back in the order in which they were given. One that is not found refuses all, so that a slip of the pen changes nothing.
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
			return nil, dfs.Errorf(dfs.NotFound, op, name, "no worker has this id or address: see `forebay worker ls`")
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
