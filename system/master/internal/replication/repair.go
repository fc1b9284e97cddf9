// Package replication decides how many replicas each block should have, and on which workers.
//
//   - An unpersisted file keeps the ReplicationDurable replicas that its writer made. Nothing in
//     this package drops one, and Decommissioner moves them off workers that are being retired.
//   - ReplicationMin and ReplicationMax bound the replicas of a persisted file. Repairer enforces
//     them.
//
// Replicas are added by jobs and dropped by worker commands. A lost command is harmless, because
// a later scan repeats it.
package replication

import (
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/blockmanager"
	"github.com/forebay/forebay/system/master/internal/jobmaster"
	"github.com/forebay/forebay/system/master/internal/leadership"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// maxQueued limits the files that wait to be checked.
var maxQueued = host.NewLimit("replication.maxQueued", 1<<20, 1)

// replicaPages is the number of pages in one scan.
var replicaPages = host.NewLimit("replication.replicaPages", 20, 1)

// replicaPage is the number of files that are read under one lock.
var replicaPage = host.NewLimit("replication.replicaPage", 1000, 1)

// Repairer enforces the replication bounds of files. It submits a repair job for the
// under-replicated ones, and drops the excess replicas of the over-replicated ones.
//
// It checks a file when the file's inode or locations change, and then until the file is within its
// bounds, so it does nothing in a healthy cluster. It makes a pass over all files with bounds only
// at the start of a leadership epoch, after too many changes to list, and when more workers can or
// must take replicas.
type Repairer struct {
	systemJob
	tracking        bool // there is a file with bounds, so the block map lists its changes
	inService       int  // workers
	decommissioning []string
	mostReplicas    int  // the highest minimum of any file that was checked
	passing         bool // a pass is in progress
	cursor          dfs.InodeID
	// In a cache share at its maximum, new replicas may evict others without end. Files in such
	// shares are therefore repaired only once per maxBackoff.
	fullSharesAt time.Time

	mu       sync.Mutex
	queue    []dfs.InodeID
	queued   map[dfs.InodeID]bool
	needPass bool
}

// NewRepairer returns a Repairer for a leadership epoch.
func NewRepairer(epoch *leadership.Epoch, blocks *blockmanager.Manager, jobs *jobmaster.Service) *Repairer {
	return &Repairer{
		systemJob: systemJob{Epoch: epoch, blocks: blocks, jobs: jobs, kind: job.Repair},
		queued:    map[dfs.InodeID]bool{}, needPass: true,
	}
}

// Check queues a file for the next scans. It does not block, and may be called concurrently.
func (r *Repairer) Check(file dfs.InodeID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.queue) >= maxQueued.On(r.Host) {
		r.needPass = true
	} else if !r.queued[file] {
		r.queue, r.queued[file] = append(r.queue, file), true
	}
}

// Scan checks the next files. It checks none while workers are registering or a repair job is
// running. It must not be called concurrently.
func (r *Repairer) Scan() {
	if r.tracking {
		r.collectChanges()
	}
	if r.blocks.Starting() || r.busy(r.Host.Now()) {
		return
	}

	inFullShare := r.blocks.InFullShare()
	fullSharesDue := r.Host.Now().Sub(r.fullSharesAt).Abs() >= maxBackoff

	var underReplicated []namespace.File
	var again []dfs.InodeID
	bytes := 0
	maxPages := replicaPages.On(r.Host)
	maxFiles := maxJobFiles.On(r.Host)
	for page := 0; page < maxPages && len(underReplicated) < maxFiles && bytes < maxJobPathBytes; page++ {
		files, more := r.nextFiles(page%2 == 0)
		if len(files) > 0 && !r.tracking {
			r.tracking = true
			r.blocks.Map.TrackChanges()
			r.inService, r.decommissioning = r.workers()
		}

		for _, f := range files {
			r.mostReplicas = max(r.mostReplicas, int(f.Inode.ReplicationMin))
			excess := dropExcess(r.blocks, f.Inode)
			lacking := r.underReplicated(f.Inode, r.inService)
			if excess || lacking {
				again = append(again, f.Inode.ID)
			}
			if lacking && bytes < maxJobPathBytes && (fullSharesDue || !inFullShare(f.Path)) {
				underReplicated, bytes = append(underReplicated, f), bytes+len(f.Path)
			}
		}

		if !more {
			break
		}
	}

	for _, id := range again {
		r.Check(id)
	}

	if slices.ContainsFunc(underReplicated, func(f namespace.File) bool { return inFullShare(f.Path) }) {
		r.fullSharesAt = r.Host.Now()
	}
	if len(underReplicated) > 0 {
		r.submit(underReplicated)
	}
}

// workers returns the number of workers that are in service, and the IDs of the live ones that are
// being decommissioned.
func (r *Repairer) workers() (inService int, decommissioning []string) {
	for _, w := range r.blocks.Workers.List() {
		if w.Live && w.Decommissioning {
			decommissioning = append(decommissioning, w.Id)
		} else if w.Live && w.Registered {
			inService++
		}
	}
	return inService, decommissioning
}

// collectChanges queues the files whose locations have changed, and decides whether a pass is
// needed.
func (r *Repairer) collectChanges() {
	files, complete := r.blocks.Map.TakeChanges()
	for _, id := range files {
		r.Check(id)
	}

	inService, decommissioning := r.workers()
	retiring := slices.ContainsFunc(decommissioning, func(id string) bool {
		return !slices.Contains(r.decommissioning, id)
	})

	r.mu.Lock()
	r.needPass = r.needPass || !complete || retiring || r.inService < min(inService, r.mostReplicas)
	r.mu.Unlock()
	r.inService, r.decommissioning = inService, decommissioning
}

// nextFiles returns a page of files to check, and reports whether more are waiting. If there is
// both a queue and a pass, preferQueue chooses between them.
func (r *Repairer) nextFiles(preferQueue bool) (files []namespace.File, more bool) {
	var ids []dfs.InodeID
	r.mu.Lock()
	if r.needPass && !r.passing {
		r.needPass = false
		r.passing = true
		r.cursor = 0
	}

	if preferQueue || !r.passing {
		n := min(len(r.queue), replicaPage.On(r.Host))
		ids, r.queue = r.queue[:n], r.queue[n:]
	}

	for _, id := range ids {
		delete(r.queued, id)
	}

	more = len(r.queue) > 0
	r.mu.Unlock()

	var err error
	if len(ids) > 0 {
		files, err = r.State.ReplicatedFiles(ids)
	} else if r.passing {
		page := replicaPage.On(r.Host)
		files, err = r.State.Replicated(r.cursor, page)
		if len(files) == page {
			r.cursor = files[page-1].Inode.ID + 1
		} else {
			r.passing = err != nil
		}
	}

	if err != nil {
		r.Log.Warn("cannot check the replication of files", "error", err)
		for _, id := range ids {
			r.Check(id)
		}
		return nil, false
	}
	return files, more || r.passing
}

// underReplicated reports whether a block of n has fewer replicas than ReplicationMin, or than the
// number of live workers if that is lower. It ignores unpersisted files, which other workers cannot
// fetch from the under store.
func (r *Repairer) underReplicated(n *inodestore.Inode, live int) bool {
	if n.Persist != dfs.Persisted {
		return false
	}

	want := min(int(n.ReplicationMin), live)
	for index := range blockmanager.BlockCount(n) {
		if r.blocks.CountInService(
			r.blocks.Map.Locate(dfs.BlockID{File: blockmanager.FileVersion(n, n.Version), Index: index})) < want {
			return true
		}
	}
	return false
}
