package workerregistry

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// maxCommands bounds what waits for one worker. Beyond it the worker is told to register anew, which brings both sides
// in line without the commands.
const maxCommands = 20_000

// commandsPerHeartbeat bounds one answer.
const commandsPerHeartbeat = 2_000

// maxHeartbeats is how many heartbeats a second the master wants, whatever the number of workers: a call costs it tens of
// microseconds.
const maxHeartbeats = 1_000

// Patience is how long a worker may take to its next heartbeat: what keeps all of them within maxHeartbeats, but at most a
// sixth of the time after which it would be lost.
func (r *Registry) Patience() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(time.Duration(len(r.workers))*time.Second/maxHeartbeats, r.lostAfter/6)
}

// Heartbeat notes that a worker lives, and answers with what it is to be told, the oldest first. ok is false when it must
// register. Commands stay until the worker says that it has heard their answer, so that one which is lost on the wire loses
// none of them; a worker may hear them twice, in their order.
func (r *Registry) Heartbeat(req *proto.HeartbeatRequest, now time.Time) (response *proto.HeartbeatResponse, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.leased(dfs.WorkerID(req.Worker), req.Lease)
	if w == nil || w.overflow || req.Started != w.info.Started { // Each master counts its leases from 1.
		return nil, false
	}
	w.heard(now)
	leaving := r.leaving[dfs.WorkerID(req.Worker)]
	w.closed = leaving && req.WritesStopped
	if len(req.Tiers) > 0 {
		changed := capacity(w.info) != capacity(&proto.WorkerInfo{Tiers: req.Tiers})
		w.info.Tiers = req.Tiers
		if changed {
			r.place(w)
		}
	}
	if req.AckedSequence == w.answer {
		w.commands, w.told = w.commands[w.told:], 0
	}
	w.told = min(len(w.commands), commandsPerHeartbeat)
	w.answer++
	return &proto.HeartbeatResponse{Commands: w.commands[:w.told:w.told], Sequence: w.answer, Decommissioning: leaving}, true
}

// Tell queues a command for a live worker. A worker that is not live is told nothing: it registers before anything
// else. At maxCommands everything that waits is dropped, and the worker registers anew instead.
func (r *Registry) Tell(id dfs.WorkerID, c *proto.WorkerCommand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := r.workers[id]
	if w == nil || !w.live || w.overflow {
		return
	}
	if len(w.commands) >= maxCommands {
		w.overflow, w.commands, w.told = true, nil, 0
		return
	}
	w.commands = append(w.commands, c)
}

// Behind tells whether a worker has half of maxCommands to hear. Who has commands for the files of a whole tree waits then: a registration
// makes up for what must not be lost, and not for copies that were to go or to be pinned.
func (r *Registry) Behind(id dfs.WorkerID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.workers[id].behind()
}

// AnyBehind is Behind for who does not know yet whom it will tell.
func (r *Registry) AnyBehind() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		if w.behind() {
			return true
		}
	}
	return false
}

// behind is false of nil, and of one that is lost: nobody waits for it.
func (w *worker) behind() bool { return w != nil && w.live && len(w.commands) >= maxCommands/2 }

// maxAdvice is how many commands may wait for a worker that is still given advice: half of an answer.
const maxAdvice = commandsPerHeartbeat / 2

// Advise is Tell for a command that will be given again if it is still needed. It is left out when the worker has much to hear, so that no
// amount of advice holds up other commands, or makes the worker register anew.
func (r *Registry) Advise(id dfs.WorkerID, c *proto.WorkerCommand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[id]; w != nil && w.live && !w.overflow && len(w.commands) < maxAdvice {
		w.commands = append(w.commands, c)
	}
}
