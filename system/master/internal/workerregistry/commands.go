package workerregistry

import (
	"fmt"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/rpc"
)

// maxCommands limits a worker's command queue. On overflow the commands are dropped and the worker
// must register again. Registering makes up for some kinds of lost commands, but not for all (see
// AnyBacklogged).
const maxCommands = 20_000

// maxBacklogFiles is the number of files in a worker's queued commands at which it is backlogged.
const maxBacklogFiles = 100_000

// filesPerHeartbeat limits the files that the commands of one response name.
var filesPerHeartbeat = host.NewLimit("workerregistry.filesPerHeartbeat", 8_192, 1)

// commandsPerHeartbeat limits the commands in one response.
var commandsPerHeartbeat = host.NewLimit("workerregistry.commandsPerHeartbeat", 2_000, 2)

// maxHeartbeats is the target for the total number of heartbeats per second. Each costs the leader
// tens of microseconds.
const maxHeartbeats = 1_000

// HeartbeatInterval returns the interval that keeps all workers together within maxHeartbeats per
// second. It is at most a sixth of the time after which a silent worker is declared lost.
func (r *Registry) HeartbeatInterval() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(time.Duration(len(r.workers))*time.Second/maxHeartbeats, r.lostAfter/6)
}

// Heartbeat records a worker's heartbeat and returns its oldest queued commands. ok is false if the
// worker must register. Commands stay queued until the worker acknowledges the response, so they
// are delivered in order and at least once.
func (r *Registry) Heartbeat(req *proto.HeartbeatRequest, now time.Time) (response *proto.HeartbeatResponse, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.flushIfDue(now)
	w := r.leased(dfs.WorkerID(req.Worker), req.Lease)
	if w == nil || w.overflow || req.Started != w.info.Started {
		// The process start time is compared too, because each master numbers its leases from 1, so
		// a lease from another master could match.
		return nil, false
	}

	w.markAlive(now)
	w.info.Blocks = req.Blocks
	w.problems = req.Problems[:min(len(req.Problems), maxWorkerProblems)]
	decommissioning := r.decommissioning[dfs.WorkerID(req.Worker)]
	w.writesStopped = decommissioning && req.WritesStopped

	if len(req.Tiers) > 0 {
		before := Capacity(w.info)
		w.info.Tiers = req.Tiers
		if Capacity(w.info) != before {
			r.updatePlacement(w)
			r.resized(w, before, now)
		}
	}
	r.recordProgress(w, req)

	if req.AckedSequence == w.sequence {
		for _, c := range w.commands[:w.sent] {
			w.queuedFiles -= filesIn(c)
		}
		w.commands, w.sent = w.commands[w.sent:], 0
	}

	commands := w.nextCommands(r.h)
	w.sent = len(commands)
	w.sequence++
	return &proto.HeartbeatResponse{
		Commands: commands, MoreCommands: w.sent < len(w.commands),
		Sequence: w.sequence, Decommissioning: decommissioning, Members: r.summary(w, now),
	}, true
}

// nextCommands returns the oldest commands that fit in one response.
func (w *worker) nextCommands(h host.Host) []*proto.WorkerCommand {
	count := 0
	for files := 0; count < len(w.commands) && files < filesPerHeartbeat.On(h); count++ {
		files += filesIn(w.commands[count])
	}
	return rpc.FittingPrefix(w.commands, min(count, commandsPerHeartbeat.On(h)))
}

func filesIn(c *proto.WorkerCommand) int { return 1 + len(c.MoreInodes) }

// maxWorkerProblems limits the number of problems that are kept for one worker.
const maxWorkerProblems = 16

// Problems returns what the live workers reported as wrong in their last heartbeats, in sorted
// order.
func (r *Registry) Problems() (problems []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		for i := 0; w.live && i < len(w.problems); i++ {
			problems = append(problems, fmt.Sprintf("worker %s at %s: %s", w.info.Id, w.info.Address, w.problems[i]))
		}
	}

	slices.Sort(problems)
	return problems
}

// Enqueue queues a command for a worker, and does nothing if the worker is not live. At maxCommands
// it drops the whole queue and makes the worker register again.
func (r *Registry) Enqueue(id dfs.WorkerID, c *proto.WorkerCommand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.workers[id].enqueue(c)
}

// enqueue does nothing if w is nil or lost. The caller must hold r.mu.
func (w *worker) enqueue(c *proto.WorkerCommand) {
	if w == nil || !w.live || w.overflow {
		return
	}

	if len(w.commands) >= maxCommands {
		w.overflow = true
		w.commands = nil
		w.sent = 0
		w.queuedFiles = 0
		return
	}

	w.queuedFiles += filesIn(c)
	w.commands = append(w.commands, c)
}

// AnyBacklogged reports whether any worker's command queue is long. Bulk operations should then
// wait. If a queue overflowed, its FREE commands would be lost, and registering again does not
// restore those.
func (r *Registry) AnyBacklogged() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.workers {
		if w.backlogged() {
			return true
		}
	}
	return false
}

func (w *worker) backlogged() bool {
	return w.live && (len(w.commands) >= maxCommands/2 || w.queuedFiles >= maxBacklogFiles)
}

// maxBestEffort is the queue length at which EnqueueBestEffort drops commands. It is half of the
// default of commandsPerHeartbeat.
const maxBestEffort = 1_000

// EnqueueBestEffort is like Enqueue for a command that will be reissued if it is still needed. It
// drops the command if the queue is long, so such commands never delay others or cause an overflow.
func (r *Registry) EnqueueBestEffort(id dfs.WorkerID, c *proto.WorkerCommand) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[id]; w != nil && len(w.commands) < maxBestEffort {
		w.enqueue(c)
	}
}
