package master

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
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
type replicas struct {
	chore
	cursor dfs.InodeID
}

// Scan continues from where the last scan stopped. It does nothing while workers are registering or
// a repair job is running. It must not be called concurrently.
func (r *replicas) look() {
	now := r.l.m.h.Now()
	if r.l.starting() || r.busy(now) {
		return
	}
	var short []namespace.File
	live, bytes := 0, 0
	for page := 0; page < replicaPages && len(short) < choreJobFiles && bytes < choreJobBytes; page++ {
		files, err := r.l.m.machine.Replicated(r.cursor, replicaPage)
		if err != nil {
			r.l.m.log.Warn("cannot scan for under-replicated files", "error", err)
			return
		}
		if live == 0 && len(files) > 0 {
			live = r.l.m.stayingWorkers()
		}
		for _, f := range files {
			r.l.dropSurplus(f.Inode)
			if r.short(f.Inode, live) {
				short = append(short, f)
				bytes += len(f.Path)
			}
			r.cursor = f.Inode.ID + 1
			if bytes >= choreJobBytes {
				break
			}
		}
		if len(files) < replicaPage && bytes < choreJobBytes {
			r.cursor = 0 // The next scan starts over.
			break
		}
	}
	if len(short) > 0 {
		r.begin(short)
	}
}

// underReplicated reports whether a block of n has fewer replicas than required and possible. It
// ignores unpersisted files, which other workers cannot fetch.
func (r *replicas) short(n *inodestore.Inode, live int) bool {
	if n.Persist != dfs.Persisted {
		return false
	}
	want := min(int(n.ReplicationMin), live)
	for index := range blocksOf(n) {
		if r.l.m.staying(r.l.m.blocks.Locate(dfs.BlockID{File: fileOf(n, n.Version), Index: index})) < want {
			return true
		}
	}
	return false
}
