package blockmanager

import (
	"cmp"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// CountInService returns how many of workers are not being decommissioned.
func (m *Manager) CountInService(workers []dfs.WorkerID) (n int) {
	for _, id := range workers {
		if !m.Workers.IsDecommissioning(id) {
			n++
		}
	}
	return n
}

// SetDecommissioning replaces the registry's list of decommissioning workers.
func (m *Manager) SetDecommissioning(all []*proto.DecommissioningWorker) {
	var ids []dfs.WorkerID
	for _, w := range all {
		ids = append(ids, dfs.WorkerID(w.Id))
	}
	m.Workers.SetDecommissioning(ids)
}

// FindWorkers looks up workers by ID or address, preferring a live worker if several have the
// address. Besides the registry, it searches the journaled list of workers and the decommissioning
// workers passed in leaving, because the registry may have forgotten a dead worker. It fails if any
// name is unknown.
func (m *Manager) FindWorkers(
	op string, names []string, decommissioning []*proto.DecommissioningWorker,
) (found []*proto.DecommissioningWorker, err error) {
	known := m.Workers.List()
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
		if i := slices.IndexFunc(known, func(w *proto.WorkerInfo) bool {
			return w.Id == name || w.Address == name
		}); i >= 0 {
			one = &proto.DecommissioningWorker{Id: known[i].Id, Address: known[i].Address}
		} else if i := slices.IndexFunc(decommissioning, func(w *proto.DecommissioningWorker) bool {
			return w.Id == name || w.Address == name
		}); i >= 0 {
			one = decommissioning[i]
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

// ListWorkers returns either the details of all workers or the placement, the compact worker list
// from which clients choose workers for a block. It omits the placement if the caller has the
// current version.
func (m *Manager) ListWorkers(op *proto.ListWorkers) *proto.Result {
	if !op.Placement {
		return &proto.Result{Workers: m.Workers.List(), WorkersVersion: m.Workers.Version()}
	}
	version, placement := m.Workers.Placement()
	if op.KnownVersion == version {
		placement = nil
	}
	return &proto.Result{Placement: placement, WorkersVersion: version, WorkersPartial: m.inSafeStart()}
}

// inSafeStart reports whether live workers may not have found this leader yet.
func (m *Manager) inSafeStart() bool { return m.Host.Now().Sub(m.Began) < m.SafeStart }

// PlacementVersion returns the version of the worker list that clients use to choose workers. It
// returns 0 until SafeStart has passed, because a new leader's list is incomplete and clients
// should keep theirs.
func (m *Manager) PlacementVersion() uint64 {
	if m.inSafeStart() {
		return 0
	}
	return m.Workers.Version()
}

// ExpireWorkers removes the blocks of workers that have been silent for too long, and returns those
// workers.
func (m *Manager) ExpireWorkers() []dfs.WorkerID {
	if !m.inSafeStart() {
		m.Workers.StopExpecting()
	}

	lost := m.Workers.Expire(m.Host.Now())
	for _, id := range lost {
		m.Log.Warn("worker lost", "worker", id, "tracked_blocks", m.Map.Blocks(id))
		m.ReportShares(id, nil)
	}
	m.Map.RemoveWorker(lost...)
	return lost
}
