package master

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
)

// Pace and bounds of the look for missing copies.
const (
	replicaPage  = 1000 // files looked at under one view of the state
	replicaPages = 20   // in one look, of which there is one a second
)

// replicas sees to it that files have the copies that they are to have at least. It goes round through the table of such
// files and submits a job for those that have too few, whatever took them: a worker that died, an eviction, a higher number.
// Those that it meets with more than they may have lose the rest (surplus.go).
type replicas struct {
	chore
	cursor dfs.InodeID
}

// look goes on through the table, and begins a repair when something was found. It does nothing while workers may still tell what
// they hold. Without such files it costs one look into the store.
func (r *replicas) look() {
	now := r.l.m.h.Now()
	if r.l.starting() || r.busy(now) {
		return
	}
	var short []namespace.ToPersist
	live, bytes := 0, 0
	for page := 0; page < replicaPages && len(short) < choreJobFiles && bytes < choreJobBytes; page++ {
		files, err := r.l.m.machine.Replicated(r.cursor, replicaPage)
		if err != nil {
			r.l.m.log.Warn("cannot look for missing copies", "error", err)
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
			r.cursor = 0 // from the beginning, with the next look
			break
		}
	}
	if len(short) > 0 {
		r.begin(short)
	}
}

// short tells whether some block of a file is on fewer workers than it should be, and could be on more. What the under store does
// not have yet only its holders could copy: it is persisted first.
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
