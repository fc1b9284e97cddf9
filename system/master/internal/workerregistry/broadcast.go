package workerregistry

import (
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/proto"
)

// workersPerFlushMillisecond sets how long a broadcast waits for more files, because the cost
// of a command grows with the cluster. With 3,000 workers it waits for up to 300 ms.
const workersPerFlushMillisecond = 10

// filesPerBroadcast limits the files in one command.
var filesPerBroadcast = host.NewLimit("workerregistry.filesPerBroadcast", 256, 1)

// broadcast is a command for all workers that is still collecting files.
type broadcast struct {
	command   *proto.WorkerCommand
	lastInode dfs.InodeID
}

func newBroadcast(action proto.WorkerCommand_Action, f dfs.FileVersion) broadcast {
	return broadcast{&proto.WorkerCommand{Action: action, Inode: uint64(f.Inode), Version: f.Version}, f.Inode}
}

func (b *broadcast) add(f dfs.FileVersion) {
	b.command.MoreInodes = append(b.command.MoreInodes, int64(f.Inode-b.lastInode))
	b.command.MoreVersions = append(b.command.MoreVersions, f.Version)
	b.lastInode = f.Inode
}

// Broadcast is like Enqueue for all live and expected workers. Files with the same action share a
// command, in which each takes about two bytes, and all queues share that command. Only PIN and
// UNPIN keep their order relative to each other.
func (r *Registry) Broadcast(action proto.WorkerCommand_Action, f dfs.FileVersion) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.reversesPin(action) {
		r.flush()
	}

	i := slices.IndexFunc(r.broadcasts, func(b broadcast) bool { return b.command.Action == action })
	if i < 0 {
		r.broadcasts = append(r.broadcasts, newBroadcast(action, f))
		return
	}

	b := &r.broadcasts[i]
	b.add(f)
	if filesIn(b.command) == filesPerBroadcast.On(r.h) {
		r.flush()
	}
}

// BroadcastExcept queues one command for the live and expected workers that are not in skip. files
// must not be empty.
func (r *Registry) BroadcastExcept(
	skip map[dfs.WorkerID]bool, action proto.WorkerCommand_Action, files []dfs.FileVersion,
) {
	b := newBroadcast(action, files[0])
	for _, f := range files[1:] {
		b.add(f)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.enqueueExcept(skip, b.command)
}

// reversesPin reports whether action is PIN or UNPIN, and the other of the two is being collected.
// The caller must hold r.mu.
func (r *Registry) reversesPin(action proto.WorkerCommand_Action) bool {
	setsPin := func(a proto.WorkerCommand_Action) bool {
		return a == proto.WorkerCommand_PIN || a == proto.WorkerCommand_UNPIN
	}
	return setsPin(action) && slices.ContainsFunc(r.broadcasts, func(b broadcast) bool {
		return setsPin(b.command.Action) && b.command.Action != action
	})
}

// flushIfDue calls flush, unless it has done so recently. The caller must hold r.mu.
func (r *Registry) flushIfDue(now time.Time) {
	interval := time.Duration(len(r.workers)/workersPerFlushMillisecond) * time.Millisecond
	if len(r.broadcasts) > 0 && now.Sub(r.flushed).Abs() >= interval {
		r.flushed = now
		r.flush()
	}
}

// flush moves the broadcasts to the workers' queues. The caller must hold r.mu.
func (r *Registry) flush() {
	for _, b := range r.broadcasts {
		r.enqueueExcept(nil, b.command)
	}
	r.broadcasts = nil
}

// enqueueExcept queues c for the workers that are not in skip. The caller must hold r.mu.
func (r *Registry) enqueueExcept(skip map[dfs.WorkerID]bool, c *proto.WorkerCommand) {
	for id, w := range r.workers {
		if !skip[id] {
			w.enqueue(c)
		}
	}
	for _, w := range r.expected {
		if !skip[dfs.WorkerID(w.info.Id)] {
			w.enqueue(c)
		}
	}
}
