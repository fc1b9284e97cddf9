// Package workerregistry tracks the workers that have registered with the leader: their leases,
// last heartbeats and queued commands. It is soft state; a new leader starts empty and makes every
// worker register. Block locations are in package blockmap.
package workerregistry

import (
	"slices"
	"sort"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/placement"
	"github.com/forebay/forebay/system/proto"
)

// forgetAfter is how long a lost worker stays listed. Without a limit, workers that get a new ID at
// each start would accumulate.
const forgetAfter = 24 * time.Hour

// worker is the state of one worker ID.
//
// A lease is a number that identifies one registration. Only the last lease returned by Begin is
// valid, and 0 is never valid. A worker that is unknown, lost or has overflowed its command queue
// must register again. Its queued commands are dropped, and registering reconciles its blocks with
// the namespace. The field complete is true only from the last batch of a registration until the
// lease ends.
type worker struct {
	info     *proto.WorkerInfo
	lease    uint64
	lastSeen time.Time
	live     bool
	// The worker's registration is queued behind other registrations. The worker does not expire
	// meanwhile, because its open stream shows that it is alive.
	waiting       bool
	complete      bool // the full block report has arrived
	commands      []*proto.WorkerCommand
	queuedFiles   int    // the files that commands name
	sent          int    // commands included in the last response
	sequence      uint64 // responses sent under this lease
	overflow      bool
	writesStopped bool   // decommissioning and accepting no more writes
	placementHash uint64 // contribution to Registry.placementHash

	problems []string        // from the last heartbeat
	handover *proto.Handover // likewise; nil unless decommissioning
	standing placement.Standing
}

// Registry tracks the workers. It is safe for concurrent use, and never calls out while holding its
// lock.
type Registry struct {
	h         host.Host
	lostAfter time.Duration
	policy    string // see SetPolicy

	mu              sync.Mutex
	workers         map[dfs.WorkerID]*worker
	leases          uint64
	placementHash   uint64 // see placement.go
	last            encodedPlacement
	members         members
	decommissioning map[dfs.WorkerID]bool // includes workers that are not live
	generation      uint64                // see Decommissioning
	refused         map[string]refusal    // by address
	expected        []*worker             // see Expect
	broadcasts      []broadcast           // at most one for each action
	flushed         time.Time             // see flushIfDue
}

// New returns an empty registry in which a worker is lost after lostAfter without a heartbeat.
func New(h host.Host, lostAfter time.Duration) *Registry {
	return &Registry{h: h, lostAfter: lostAfter, workers: map[dfs.WorkerID]*worker{}, refused: map[string]refusal{}}
}

// Begin starts a registration and returns its lease, which replaces any earlier lease of the
// worker. Queued commands are kept unless the queue had overflowed. The worker is live from now on
// and cannot expire until Touch or Abort, one of which the caller must call.
func (r *Registry) Begin(info *proto.WorkerInfo, standing *proto.Standing, now time.Time) uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()

	delete(r.refused, info.Address)
	r.leases++
	r.generation++

	w := &worker{info: info, lease: r.leases, lastSeen: now, live: true, waiting: true}
	r.admit(w, standing, now)
	for _, e := range r.expected {
		if e.info.Id == info.Id {
			w.commands, w.queuedFiles = e.commands, e.queuedFiles
		}
	}
	r.dropExpected(func(e *proto.WorkerInfo) bool { return e.Id == info.Id || e.Address == info.Address })

	if old := r.workers[dfs.WorkerID(info.Id)]; old != nil {
		if !old.overflow {
			w.commands, w.queuedFiles = old.commands, old.queuedFiles
		}
		r.removeFromPlacement(old)
	}

	r.workers[dfs.WorkerID(info.Id)] = w
	r.updatePlacement(w)
	return w.lease
}

// Supersede is called when worker id registers at address. Any other live worker at that address
// must have stopped. Supersede makes the next call of Expire declare such workers lost, and reports
// whether there were any. Until they are removed, one machine could count as two replicas.
func (r *Registry) Supersede(id dfs.WorkerID, address string, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	found := false
	for other, w := range r.workers {
		if w.live && other != id && w.info.Address == address {
			w.lastSeen = now.Add(-r.lostAfter - 1)
			w.waiting = false
			found = true
		}
	}
	return found
}

// leased returns the live worker that holds the lease, or nil. The caller must hold r.mu.
func (r *Registry) leased(id dfs.WorkerID, lease uint64) *worker {
	if w := r.workers[id]; w != nil && w.live && lease != 0 && w.lease == lease {
		return w
	}
	return nil
}

// markAlive records that the worker was alive at now. The caller must hold r.mu.
func (w *worker) markAlive(now time.Time) { w.waiting, w.lastSeen = false, now }

// Complete marks a registration as complete. It returns false if the lease has ended.
func (r *Registry) Complete(id dfs.WorkerID, lease uint64, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.leased(id, lease)
	if w == nil {
		return false
	}
	w.complete = true
	w.markAlive(now)
	return true
}

// Abort ends the lease of a registration whose stream ended before the last batch, so that the
// worker must register again. It does nothing if the registration is complete or has been replaced.
func (r *Registry) Abort(id dfs.WorkerID, lease uint64, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.workers[id]
	if w == nil || w.lease != lease || w.complete {
		return
	}
	w.lease = 0
	if w.waiting { // The open stream showed that the worker was alive until now.
		w.markAlive(now)
	}
}

// Touch records that a registering worker is alive. It returns false if the lease has ended. The
// caller must then discard the report, whose blocks would otherwise stay in the block map
// indefinitely.
func (r *Registry) Touch(id dfs.WorkerID, lease uint64, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.leased(id, lease)
	if w == nil {
		return false
	}
	w.markAlive(now)
	return true
}

// ExtendDeadlines compensates for a pause in which the leader could not process heartbeats. It adds
// the pause to the deadline of every live worker that sent none during it.
func (r *Registry) ExtendDeadlines(pause time.Duration, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		if w.live && now.Sub(w.lastSeen) >= pause {
			w.lastSeen = w.lastSeen.Add(pause)
		}
	}
}

// Expire marks workers without a recent heartbeat as lost, drops their commands and returns them.
// Each loss is returned once. The caller must remove their blocks.
func (r *Registry) Expire(now time.Time) []dfs.WorkerID {
	r.mu.Lock()
	defer r.mu.Unlock()

	var lost []dfs.WorkerID
	for id, w := range r.workers {
		if w.live && !w.waiting && now.Sub(w.lastSeen) > r.lostAfter {
			w.live = false
			w.complete = false
			w.commands = nil
			w.sent = 0
			w.queuedFiles = 0
			w.info.Blocks = 0
			r.updatePlacement(w)
			r.generation++
			lost = append(lost, id)
		}

		if !w.live && now.Sub(w.lastSeen) > forgetAfter {
			delete(r.workers, id)
		}
	}

	slices.Sort(lost)
	return lost
}

// Live reports whether a worker is live, which it is from the start of its registration.
func (r *Registry) Live(id dfs.WorkerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.workers[id]
	return w != nil && w.live
}

// SilentSince returns the live workers that have not been heard from after t, sorted.
func (r *Registry) SilentSince(t time.Time) (silent []dfs.WorkerID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, w := range r.workers {
		if w.live && !w.lastSeen.After(t) {
			silent = append(silent, id)
		}
	}
	slices.Sort(silent)
	return silent
}

// AllReported reports whether at least one worker is known and every live worker has completed its
// block report.
func (r *Registry) AllReported() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		if w.live && !w.complete {
			return false
		}
	}
	return len(r.workers) > 0
}

// Address returns the address of a live worker, and otherwise "".
func (r *Registry) Address(id dfs.WorkerID) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[id]; w != nil && w.live {
		return w.info.Address
	}
	return ""
}

// Blocks returns the sum of the block counts that the live workers have reported.
func (r *Registry) Blocks() (total int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		total += w.info.Blocks
	}
	return total
}

// List returns all known workers, ordered by ID.
func (r *Registry) List() []*proto.WorkerInfo {
	r.mu.Lock()
	defer r.mu.Unlock()

	out := make([]*proto.WorkerInfo, 0, len(r.workers))
	for _, w := range r.workers {
		out = append(out, &proto.WorkerInfo{
			Id: w.info.Id, Address: w.info.Address, Tiers: w.info.Tiers, Live: w.live, Registered: w.complete,
			LastHeartbeat: w.lastSeen.UnixNano(), Started: w.info.Started, Version: w.info.Version,
			Decommissioning: r.decommissioning[dfs.WorkerID(w.info.Id)], Blocks: w.info.Blocks,
			Machine: w.info.Machine, Zone: w.info.Zone,
		})
	}

	sort.Slice(out, func(i, j int) bool { return out[i].Id < out[j].Id })
	return out
}

// Reset removes all workers. Lease numbers are not reused.
func (r *Registry) Reset() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.workers)
	r.expected = nil
	r.members = members{changed: r.members.changed}
	r.broadcasts = nil
	r.decommissioning, r.placementHash = nil, 0
}
