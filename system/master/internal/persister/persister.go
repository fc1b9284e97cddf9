// Package persister writes ASYNC_THROUGH files to their under stores in the background.
package persister

import (
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/commit"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/master/internal/understore"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/proto"
)

// Limits and timing of asynchronous persistence.
const (
	Lease             = 5 * time.Minute // a command without a result is reissued after this
	persistBackoffMin = time.Second
	persistBackoffMax = time.Minute
	maxPersistResults = 64 // results processed concurrently, per mount
)

// PageSize is the number of queued files that are read under one lock.
var PageSize = host.NewLimit("persister.PageSize", 512, 1)

// MaxInFlight limits the PERSIST commands that await a result, per mount.
var MaxInFlight = host.NewLimit("persister.MaxInFlight", 1000, 2)

// A checkpoint is usually renamed right after it is closed, which would waste an upload to its
// first name. So the upload of a large file starts after a delay.
const (
	largeFileBytes = 16 << 20
	largeFileDelay = time.Second
)

// Persister writes ASYNC_THROUGH files to their under stores by sending PERSIST commands to
// workers. The queue is in the journal; the Persister holds only the state of the commands, and
// starts empty in each epoch.
//
// A file leaves the queue only in the entry that marks it persisted or removes it, so a failover
// can repeat a write but cannot lose one. A worker only prepares a version. The leader commits it
// if it is still current, as package commit describes.
type Persister struct {
	*leadership.Epoch
	blocks  *blockmanager.Manager
	stores  *understore.Manager
	results *overload.Bulkhead[dfs.MountID]
	commits *commit.Committer

	mu     sync.Mutex
	cursor dfs.InodeID
	round  uint64
	// The files in the persist queue; startPage removes those that have left it.
	attempts       map[dfs.InodeID]*attempt
	pendingResults map[dfs.MountID]int // results that are waiting or being processed

	// order.go describes barriers.
	barriers []*barrier              // a goroutine moves them while there are any
	joinable map[barrierKey]*barrier // the barriers of markers that have not moved yet
	released []dfs.InodeID           // markers whose barriers have opened
}

// attempt is the state of persisting one file version.
type attempt struct {
	version   uint64
	length    int64
	mount     dfs.MountID
	worker    dfs.WorkerID // the worker that is writing the file, or "" between attempts
	until     time.Time    // when the outstanding command times out, or the backoff ends
	failures  int
	firstSeen time.Time // when the version was first seen in the queue
	// behindSince is when this or an earlier version was first seen, or writers last waited for
	// one.
	behindSince time.Time
	// settle is how long a large version must stay unchanged before its upload starts, unless a
	// writer has awaited it. It is 0 until an earlier version has outdated an upload.
	settle   time.Duration
	awaited  bool
	round    uint64 // the last pass over the queue in which the file was seen
	problem  string // why it is not persisted yet
	outage   bool   // the last attempt has failed because the under store was away
	searched bool   // the workers were asked to report the file

	rival *rivalError // the error of the last attempt, if it was a conflict

	barrier    *barrier // set if the file is a marker
	markerPath dfs.Path // the path that the file had when it got that barrier
}

// New returns a Persister with no outstanding commands.
func New(
	epoch *leadership.Epoch, blocks *blockmanager.Manager, stores *understore.Manager, commits *commit.Committer,
) *Persister {
	return &Persister{
		Epoch: epoch, blocks: blocks, stores: stores, commits: commits,
		results:  overload.NewBulkhead[dfs.MountID](epoch.Host, maxPersistResults),
		attempts: map[dfs.InodeID]*attempt{}, pendingResults: map[dfs.MountID]int{},
		joinable: map[barrierKey]*barrier{},
	}
}

// Len returns the number of queued files that the Persister is tracking.
func (p *Persister) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.attempts)
}

// Backlog returns the size of the files that Len counts, and how long the oldest of them has been
// known to this Persister. It excludes queued files that Schedule has not reached yet.
func (p *Persister) Backlog() (bytes int64, age time.Duration) {
	now := p.Host.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, state := range p.attempts {
		bytes, age = bytes+state.length, max(age, now.Sub(state.firstSeen))
	}
	return bytes, age
}

// Schedule issues commands for the next page of the queue, wrapping around at the end. It must not
// be called concurrently.
func (p *Persister) Schedule() {
	from, busy := p.startPage()
	p.assignReleased(busy)

	page := PageSize.On(p.Host)
	queue, err := p.State.PersistQueue(from, page)
	if err != nil {
		p.Log.Warn("cannot read the persist queue", "error", err)
		return
	}

	next := dfs.InodeID(0)
	if len(queue) == page {
		next = queue[len(queue)-1].Inode.ID + 1
	}

	mounts := p.State.Mounts()
	for _, file := range queue {
		var mount dfs.MountID
		if m, _ := mounts.Resolve(file.Path); m != nil {
			mount = m.ID
		}

		if busy[mount] < MaxInFlight.On(p.Host) {
			if p.assign(file, mount) {
				busy[mount]++
			}
			continue
		}

		// Go on to the files of other mounts, if there are any, so that a hung store does not hold
		// them up.
		p.markSeen(file)
		if len(mounts.All()) <= 1 {
			next = file.Inode.ID // Resume here after workers have reported.
			break
		}
	}

	p.mu.Lock()
	p.cursor = next
	p.mu.Unlock()
}

// markSeen keeps startPage from forgetting a file that this pass skips.
func (p *Persister) markSeen(file namespace.File) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if state := p.attempts[file.Inode.ID]; state != nil {
		state.round = p.round
	}
}

// startPage returns the inode ID at which to continue reading the persist queue, and the number of
// outstanding commands by mount. That number excludes files that are waiting to be retried, so that
// failing files cannot starve the others. startPage also forgets the files that the last pass over
// the queue did not see.
func (p *Persister) startPage() (from dfs.InodeID, busy map[dfs.MountID]int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.cursor == 0 {
		p.round++
	}

	now := p.Host.Now()
	busy = map[dfs.MountID]int{}
	for id, state := range p.attempts {
		switch {
		case state.round+1 < p.round:
			delete(p.attempts, id)
		case state.worker != "" && now.Before(state.until):
			busy[state.mount]++
		}
	}
	return p.cursor, busy
}

// assign sends a PERSIST command for file if one is due, and reports whether it did. A new version
// of the file resets the backoff. The destination is resolved without a path lock; if the file is
// renamed meanwhile, the publish method discards the result.
func (p *Persister) assign(file namespace.File, mountID dfs.MountID) bool {
	held := p.State.CheckPersistHold(file.Inode.ID)
	now := p.Host.Now()

	p.mu.Lock()
	defer p.mu.Unlock()

	state := p.attempts[file.Inode.ID]
	if state != nil {
		state.round = p.round
	}
	if state != nil && state.rival != nil && state.rival.path != file.Path {
		state.forgetRival(state.rival)
	}
	if state != nil && state.version == file.Inode.Version && now.Before(state.until) {
		return false
	}

	if state == nil || state.version != file.Inode.Version {
		next := &attempt{version: file.Inode.Version, round: p.round, firstSeen: now, behindSince: now}
		if state != nil {
			next.follow(state, now)
		}
		state = next
		p.attempts[file.Inode.ID] = state
	}

	state.mount = mountID
	state.length = file.Inode.Length
	if held != nil {
		return false
	}

	if state.mayChangeSoon(now) || p.holdBack(file, state) {
		return false
	}

	if state.rival != nil && file.Inode.Length > 0 {
		p.recheckRival(file.Inode, state)
		return false
	}

	mount, rel := p.State.Mounts().Resolve(file.Path)
	worker := p.choose(file)
	switch {
	case mount == nil:
		state.problem = "it is outside all under-store mounts: move it into one, or remove it"
	case worker == "" && p.blocks.Awaiting():
		state.problem = "waiting for workers to register"
	case worker == "" && file.Inode.Length > 0:
		state.problem = "no live worker holds its data: start the workers that held it"
		if !state.searched { // After a restore, workers may hold the data as persisted, and not report it.
			state.searched = true
			p.blocks.RequestReport(file.Inode.ID)
		}
	}

	if mount == nil || worker == "" {
		state.until = now.Add(persistBackoffMin)
		return false
	}

	state.worker = worker
	state.until = now.Add(Lease)
	p.blocks.Workers.Enqueue(worker, &proto.WorkerCommand{
		Action: proto.WorkerCommand_PERSIST, Inode: uint64(file.Inode.ID), Version: file.Inode.Version,
		MountId: uint64(mount.ID),
		UfsPath: rel, Length: file.Inode.Length, BlockSize: file.Inode.BlockSize,
		Properties: file.Inode.Xattr[dfs.PropertiesXattr],
	})
	return true
}

// choose returns a live worker that holds the file's first block, or any live worker for an empty
// file. It returns "" if there is none.
func (p *Persister) choose(file namespace.File) dfs.WorkerID {
	for _, w := range p.blocks.Map.Locate(dfs.BlockID{File: blockmanager.FileVersion(file.Inode, file.Inode.Version)}) {
		if p.blocks.Workers.Live(w) {
			return w
		}
	}

	if file.Inode.Length > 0 {
		return ""
	}

	for _, w := range p.blocks.Workers.List() {
		if w.Live {
			return dfs.WorkerID(w.Id)
		}
	}
	return ""
}

// Requeue makes the files assigned to a worker eligible for a new PERSIST command at once. It is
// called when the worker is lost or registers again, and does not count as a failed attempt.
func (p *Persister) Requeue(id dfs.WorkerID, problem string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, state := range p.attempts {
		if state.worker == id {
			state.worker, state.until = "", time.Time{}
			state.problem = problem
		}
	}
}

// Problems describes up to limit files near the head of the queue that could not be persisted.
func (p *Persister) Problems(limit int) []string {
	queue, err := p.State.PersistQueue(0, MaxInFlight.On(p.Host))
	if err != nil {
		return []string{"cannot read the persist queue: " + err.Error()}
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	var out []string
	for _, file := range queue {
		if state := p.attempts[file.Inode.ID]; state != nil && state.reason() != "" && len(out) < limit {
			out = append(out, "not persisted yet: "+string(file.Path)+": "+state.reason())
		}
	}
	return out
}
