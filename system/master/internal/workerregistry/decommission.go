package workerregistry

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// DecommissionStatus describes a live worker that is being decommissioned.
type DecommissionStatus struct {
	ID dfs.WorkerID
	// WritesStopped is true if the worker accepts no more writes and has reported all its
	// tracked blocks.
	WritesStopped bool
}

// SetDecommissioning replaces the set of decommissioning workers. Every heartbeat response carries
// a worker's state, so a restarted worker learns it again. Clients learn it from the worker list
// that they poll. A worker that is removed from the set and added again must report WritesStopped
// again.
func (r *Registry) SetDecommissioning(ids []dfs.WorkerID) {
	r.mu.Lock()
	defer r.mu.Unlock()

	before := r.decommissioning
	r.decommissioning = map[dfs.WorkerID]bool{}
	for _, id := range ids {
		r.decommissioning[id] = true
	}

	r.generation++
	for _, id := range slices.Sorted(maps.Keys(before)) {
		if w := r.workers[id]; w != nil && !r.decommissioning[id] {
			w.handover = nil
			w.standing.Joined = r.members.stamp(w.lastSeen)
			r.members.settled = min(r.members.settled, w.standing.Settled)
		}
	}

	for id, w := range r.workers {
		w.writesStopped = w.writesStopped && r.decommissioning[id]
		r.updatePlacement(w)
	}
	for _, w := range r.expected {
		r.updatePlacement(w)
	}
}

// IsDecommissioning reports whether a worker is being decommissioned.
func (r *Registry) IsDecommissioning(id dfs.WorkerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.decommissioning[id]
}

// Decommissioning returns the live decommissioning workers, ordered by ID, and the membership
// generation. If two calls return the same generation, no worker registered, was lost or changed
// its decommissioning state in between, so replica counts taken in between are still valid.
func (r *Registry) Decommissioning() (decommissioning []DecommissionStatus, generation uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(r.decommissioning)) {
		if w := r.workers[id]; w != nil && w.live {
			decommissioning = append(decommissioning,
				DecommissionStatus{ID: id, WritesStopped: w.complete && w.writesStopped})
		}
	}
	return decommissioning, r.generation
}
