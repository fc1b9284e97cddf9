// Package replication decides how many replicas each block should have, and on which workers.
//
//   - An unpersisted file keeps the ReplicationDurable replicas that its writer made. Nothing in
//     this package drops one, and Decommissioner moves them off workers that are being retired.
//   - ReplicationMin and ReplicationMax bound the replicas of a persisted file. Repairer enforces
//     them.
//   - HotFiles adds replicas while a file is read often, if a policy allows it.
//   - A balance job copies blocks to their preferred workers, and DropMisplaced removes the old
//     ones.
//
// Replicas are added by jobs and dropped by worker commands. A lost command is harmless, because
// the next scan repeats it.
package replication

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/job"
	"github.com/forebay/forebay/system/master/blockmanager"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/jobmaster"
	"github.com/forebay/forebay/system/master/leadership"
	"github.com/forebay/forebay/system/master/namespace"
)

// Limits on one repair scan.
const (
	replicaPage  = 1000 // files read under one lock
	replicaPages = 20   // pages per scan
)

// Repairer enforces the replication bounds of files. It scans the files that have bounds, submits a
// repair job for the under-replicated ones, and drops the excess replicas of the over-replicated
// ones.
type Repairer struct {
	systemJob
	cursor dfs.InodeID
}

// NewRepairer returns a Repairer for a leadership epoch.
func NewRepairer(epoch *leadership.Epoch, blocks *blockmanager.Manager, jobs *jobmaster.Service) *Repairer {
	return &Repairer{systemJob: systemJob{Epoch: epoch, blocks: blocks, jobs: jobs, kind: job.Repair}}
}

// Scan continues from where the last scan stopped. It does nothing while workers are registering or
// a repair job is running. It must not be called concurrently.
func (r *Repairer) Scan() {
	now := r.Host.Now()
	if r.blocks.Starting() || r.busy(now) {
		return
	}
	var underReplicated []namespace.File
	live, bytes := 0, 0
	for page := 0; page < replicaPages && len(underReplicated) < maxJobFiles && bytes < maxJobPathBytes; page++ {
		files, err := r.State.Replicated(r.cursor, replicaPage)
		if err != nil {
			r.Log.Warn("cannot scan for under-replicated files", "error", err)
			return
		}
		if live == 0 && len(files) > 0 {
			live = r.blocks.InServiceWorkers()
		}
		for _, f := range files {
			dropExcess(r.blocks, f.Inode)
			if r.underReplicated(f.Inode, live) {
				underReplicated = append(underReplicated, f)
				bytes += len(f.Path)
			}
			r.cursor = f.Inode.ID + 1
			if bytes >= maxJobPathBytes {
				break
			}
		}
		if len(files) < replicaPage && bytes < maxJobPathBytes {
			r.cursor = 0 // The next scan starts over.
			break
		}
	}
	if len(underReplicated) > 0 {
		r.submit(underReplicated)
	}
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
