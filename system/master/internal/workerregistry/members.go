package workerregistry

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// recountPerWorker, times the number of workers, is the interval at which members.settled is
// updated.
const recountPerWorker = 300 * time.Microsecond

// members summarizes the standings of the workers (see placement.Standing). Each worker remembers
// its own standing, and brings it to the next leader.
type members struct {
	changed int64 // the latest stamp
	settled int64 // a lower bound for the live workers that are in service
	counted time.Time
	list    *proto.Members // the last result of Members, or nil
}

// stamp returns a new stamp. It follows the clock, so that it also exceeds the stamps of workers
// that have not registered with this leader yet.
func (m *members) stamp(now time.Time) int64 {
	m.changed = max(m.changed+1, now.UnixNano())
	return m.changed
}

// admit sets the standing of a worker that is about to be registered. The caller must hold r.mu.
func (r *Registry) admit(w *worker, reported *proto.Standing, now time.Time) {
	w.standing = placement.StandingFromProto(reported)
	r.members.changed = max(r.members.changed, w.standing.Joined, w.standing.Settled)

	old := r.workers[dfs.WorkerID(w.info.Id)]
	wiped := old != nil && old.info.Started != w.info.Started && w.info.Blocks == 0
	if i := slices.IndexFunc(r.expected, func(e *worker) bool { return e.info.Id == w.info.Id }); i >= 0 {
		old = r.expected[i]
	}

	if old != nil {
		w.standing.Joined = max(w.standing.Joined, old.standing.Joined)
		w.settle(old.standing)
		r.resized(w, Capacity(old.info), now)
	}

	// A decommissioning worker takes no blocks from the others.
	joins := (old == nil || !old.live || wiped) && !r.decommissioning[dfs.WorkerID(w.info.Id)]
	if joins || w.standing.Joined == 0 {
		w.standing.Joined = r.members.stamp(now)
	}
	if w.standing.Settled == 0 {
		w.standing.Settled = w.standing.Joined
	}

	w.standing.CapacityBytes = max(w.standing.CapacityBytes, Capacity(w.info))
	r.members.settled = min(r.members.settled, w.standing.Settled)
	r.members.list = nil
}

// resized stamps the change of a worker's capacity, if there is one. The caller must hold r.mu.
func (r *Registry) resized(w *worker, beforeBytes int64, now time.Time) {
	switch capacity := Capacity(w.info); {
	case capacity > beforeBytes:
		w.standing.Joined = r.members.stamp(now)
		w.standing.CapacityBytes = max(w.standing.CapacityBytes, capacity)
	case capacity < beforeBytes:
		r.members.stamp(now)
	}
}

// settle adopts the progress in s, unless it is known already.
func (w *worker) settle(s placement.Standing) {
	if s.Settled > w.standing.Settled {
		w.standing.Settled = s.Settled
		w.standing.CapacityBytes = max(s.CapacityBytes, Capacity(w.info))
	}
}

// recordProgress records how far a worker has handed over its blocks. The caller must hold r.mu.
func (r *Registry) recordProgress(w *worker, req *proto.HeartbeatRequest) {
	w.settle(placement.StandingFromProto(req.Standing))
	if req.Empty {
		w.settle(placement.Standing{Settled: r.members.changed})
	}

	// A report with an older stamp is about a decommissioning that was canceled.
	if r.decommissioning[dfs.WorkerID(req.Worker)] && req.Standing.GetJoined() == w.standing.Joined {
		w.handover = req.Handover
	}
}

// Handover returns the progress that a decommissioning worker has reported, or nil.
func (r *Registry) Handover(id dfs.WorkerID) *proto.Handover {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[id]; w != nil && w.live {
		return w.handover
	}
	return nil
}

// Summary returns what a worker needs to tell whether its copy of Members is current. It returns
// nil if the worker is unknown.
func (r *Registry) Summary(id dfs.WorkerID, now time.Time) *proto.MembersSummary {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[id]; w != nil {
		return r.summary(w, now)
	}
	return nil
}

func (r *Registry) summary(w *worker, now time.Time) *proto.MembersSummary {
	m := &r.members
	partial := len(r.expected) > 0
	due := now.Sub(m.counted).Abs() >= time.Duration(len(r.workers))*recountPerWorker
	if due && !partial && m.settled < m.changed {
		m.counted = now
		m.settled = m.changed
		for id, other := range r.workers {
			if other.live && !r.decommissioning[id] {
				m.settled = min(m.settled, other.standing.Settled)
			}
		}
	}

	return &proto.MembersSummary{
		Version: r.versionLocked(), Changed: m.changed, Settled: m.settled, Partial: partial,
		Workers: int32(len(r.workers) + len(r.expected)), Standing: w.standing.Proto(),
	}
}

// Members returns the placement and the standings of its workers, which may have settled further
// since. The caller must not modify the result.
func (r *Registry) Members() *proto.Members {
	r.mu.Lock()
	defer r.mu.Unlock()

	version, encoded := r.placementLocked()
	if list := r.members.list; list.GetVersion() == version && list.Changed == r.members.changed {
		return list
	}

	list := &proto.Members{
		Version: version, Changed: r.members.changed, Placement: encoded, Partial: len(r.expected) > 0,
	}
	all := slices.AppendSeq(slices.Clone(r.expected), maps.Values(r.workers))
	slices.SortFunc(all, func(a, b *worker) int { return strings.Compare(a.info.Id, b.info.Id) })
	for _, w := range all {
		if w.live {
			list.Standings = placement.AppendStanding(list.Standings, w.standing)
		}
	}

	r.members.list = list
	return list
}
