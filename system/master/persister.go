package master

import (
	"fmt"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

var pathSmallPage = host.NewBuggify("the persist queue is read one file at a time")

// Limits and timing of asynchronous persistence.
const (
	maxPersisting     = 1000 // PERSIST commands without a result
	persistPage       = 512
	persistLease      = 5 * time.Minute // a command without a result is reissued after this
	persistBackoffMin = time.Second
	persistBackoffMax = time.Minute
	maxPersistResults = 64 // results processed concurrently
	emptyPause        = time.Second
	emptyPauseMax     = 10 * time.Second // the longest delay for an empty file that keeps changing
)

// Persister writes ASYNC_THROUGH files to their under stores by sending PERSIST commands to
// workers. The queue is in the journal; the Persister holds only the state of the commands, and
// starts empty in each epoch.
//
// A file leaves the queue only in the entry that marks it persisted or removes it, so a failover
// can repeat a write but cannot lose one. Workers write staged objects. Only the leader renames one
// to its file's path, and only if that version is still current, so a late write never replaces
// newer content.
type persister struct {
	l       *leadership
	results *host.Semaphore
	nonce   uint64 // makes staged names unique among leaders and clusters

	mu     sync.Mutex
	tries  uint64 // counts commands, so that each gets its own staged name
	cursor dfs.InodeID
	round  uint64
	told   map[dfs.InodeID]*persisting // queued files; startPage drops the others
}

// attempt is the state of persisting one file version.
type persisting struct {
	version  uint32
	worker   dfs.WorkerID // "" between attempts
	until    time.Time    // the end of the lease or of the backoff
	failures int
	met      time.Time // when the version was first seen in the queue
	round    uint64    // the last pass over the queue that saw it
	problem  string    // why it is not persisted yet
}

// New returns a Persister with no outstanding commands.
func newPersister(l *leadership) *persister {
	return &persister{l: l, results: host.NewSemaphore(l.m.h, maxPersistResults), nonce: l.m.h.Rand().Uint64(), told: map[dfs.InodeID]*persisting{}}
}

// Schedule issues commands for the next page of the queue, wrapping around at the end. It must not
// be called concurrently.
func (p *persister) schedule() {
	from, busy := p.begin()
	page := pathSmallPage.Bound(p.l.m.h, persistPage, 1)
	queue, err := p.l.m.machine.PersistQueue(from, page)
	if err != nil {
		p.l.m.log.Warn("cannot read the persist queue", "error", err)
		return
	}
	next := dfs.InodeID(0)
	if len(queue) == page {
		next = queue[len(queue)-1].Inode.ID + 1
	}
	for _, file := range queue {
		if busy >= maxPersisting {
			next = file.Inode.ID // Resume here after workers have reported.
			break
		}
		if p.tell(file) {
			busy++
		}
	}
	p.mu.Lock()
	p.cursor = next
	p.mu.Unlock()
}

// startPage returns the queue position and the number of outstanding commands. Files in backoff do
// not count, so they cannot starve the rest. It forgets files that the last pass over the queue did
// not see.
func (p *persister) begin() (from dfs.InodeID, busy int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cursor == 0 {
		p.round++
	}
	now := p.l.m.h.Now()
	for id, state := range p.told {
		switch {
		case state.round+1 < p.round:
			delete(p.told, id)
		case state.worker != "" && now.Before(state.until):
			busy++
		}
	}
	return p.cursor, busy
}

// assign sends a PERSIST command for file if one is due, and reports whether it did. A new version
// resets the backoff. The destination is resolved without a path lock; publish detects a concurrent
// rename.
func (p *persister) tell(file namespace.File) bool {
	now := p.l.m.h.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	state := p.told[file.Inode.ID]
	if state != nil {
		state.round = p.round
	}
	if state != nil && state.version == file.Inode.Version && now.Before(state.until) {
		return false
	}
	if state == nil || state.version != file.Inode.Version {
		state = &persisting{version: file.Inode.Version, round: p.round, met: now}
		p.told[file.Inode.ID] = state
	}
	if early(file.Inode, now) && now.Sub(state.met) < emptyPauseMax {
		return false
	}
	mount, rel := p.l.m.machine.Mounts().Resolve(file.Path)
	worker := p.choose(file)
	switch {
	case mount == nil:
		state.problem = "it is outside all under-store mounts: move it into one, or remove it"
	case worker == "" && p.l.awaiting():
		state.problem = "waiting for workers to register"
	case worker == "" && file.Inode.Length > 0:
		state.problem = "no live worker holds its data: start the workers that held it"
	}
	if mount == nil || worker == "" {
		state.until = now.Add(persistBackoffMin)
		return false
	}
	state.worker, state.until = worker, now.Add(persistLease)
	p.tries++
	p.l.m.workers.Tell(worker, &proto.WorkerCommand{
		Action: proto.WorkerCommand_PERSIST, Inode: uint64(file.Inode.ID), Version: file.Inode.Version, MountId: uint64(mount.ID),
		UfsPath: rel, Length: file.Inode.Length, BlockSize: file.Inode.BlockSize, Mode: dfs.ACLIn(file.Inode.Xattr, dfs.ACLXattr).Plain(file.Inode.Mode),
		Owner: file.Inode.Owner, Group: file.Inode.Group,
		Staged: ufs.Staged(fmt.Sprintf("%x-%x-%x-%x", p.nonce, uint64(file.Inode.ID), file.Inode.Version, p.tries)),
	})
	return true
}

// tooEarly reports whether to postpone an empty file. New empty files are usually about to be
// written, renamed or removed, which is cheaper before the under store has them.
func early(n *inodestore.Inode, now time.Time) bool {
	age := now.Sub(n.ModTime) // Users can set any time, so this may be negative.
	return n.Length == 0 && (n.Writing || age >= 0 && age < emptyPause)
}

// choose returns a live worker that holds the file's first block, or any live worker for an empty
// file. It returns "" if there is none.
func (p *persister) choose(file namespace.File) dfs.WorkerID {
	for _, w := range p.l.m.blocks.Locate(dfs.BlockID{File: fileOf(file.Inode, file.Inode.Version)}) {
		if p.l.m.workers.Live(w) {
			return w
		}
	}
	if file.Inode.Length > 0 {
		return ""
	}
	for _, w := range p.l.m.workers.List() {
		if w.Live {
			return dfs.WorkerID(w.Id)
		}
	}
	return ""
}

// Requeue makes the files assigned to a worker due again, after it was lost or has registered
// again. It does not count as a failure.
func (p *persister) again(id dfs.WorkerID, problem string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, state := range p.told {
		if state.worker == id {
			state.worker, state.until = "", time.Time{}
			state.problem = problem
		}
	}
}

// Problems describes up to limit files near the head of the queue that could not be persisted.
func (p *persister) problems(limit int) []string {
	queue, err := p.l.m.machine.PersistQueue(0, maxPersisting)
	if err != nil {
		return []string{"cannot read the persist queue: " + err.Error()}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []string
	for _, file := range queue {
		if state := p.told[file.Inode.ID]; state != nil && state.problem != "" && len(out) < limit {
			out = append(out, "not persisted yet: "+string(file.Path)+": "+state.problem)
		}
	}
	return out
}
