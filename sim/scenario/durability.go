package scenario

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// This file reports disk faults and the locations of acknowledged blocks to oracle.Durability, and
// checks that unpersisted blocks stay on their workers.

// workerDisk records the faults of one worker's disk.
type workerDisk struct {
	id oracle.Disk
	// failed holds the file versions for which the disk has returned EIO since the worker started.
	// An error on any other path is recorded under the zero FileVersion.
	failed map[dfs.FileVersion]bool
	// recovered is the time of the last worker restart that followed an I/O error.
	recovered time.Duration
}

func (r *run) disk(worker int) oracle.Disk { return r.disks[worker].id }

// newDisk allocates a new disk ID.
func (r *run) newDisk() oracle.Disk {
	r.lastDisk++
	return r.lastDisk
}

// workerWith returns the index of the worker that has a disk now, or -1.
func (r *run) workerWith(d oracle.Disk) int {
	return slices.IndexFunc(r.disks, func(x workerDisk) bool { return x.id == d })
}

// watchDisks records every flipped bit and I/O error on the workers' disks. Only flipped bits count
// as damage. An I/O error may make data unreadable until the worker restarts, but must not cause
// data loss.
func (r *run) watchDisks() {
	r.disks = make([]workerDisk, len(r.cluster.Workers))
	for i, n := range r.cluster.Workers {
		r.disks[i].id = r.newDisk()
		n.OnDiskHit(func(h world.DiskHit) {
			f, data, ok := cluster.ParseBackingFile(h.Path)
			switch d := &r.disks[i]; {
			case h.Error:
				if d.failed == nil {
					d.failed = map[dfs.FileVersion]bool{}
				}
				d.failed[f] = true
			case data && h.Offset >= 0:
				r.durable.RecordHit(f, r.disk(i), h.Offset, h.Offset+1)
			case ok: // Damage to a file's header or checksums affects the whole file.
				r.durable.RecordHit(f, r.disk(i), 0, math.MaxInt64)
			}
		})
	}
}

// forgetDiskErrors clears the record of a disk's I/O errors. It is called when the worker restarts.
func (r *run) forgetDiskErrors(worker int) {
	if d := &r.disks[worker]; d.failed != nil {
		d.failed, d.recovered = nil, r.w.Sched.Elapsed()
	}
}

// destroyDisk stops a worker, wipes its disk, and records all files that were on the disk as
// destroyed by a fault.
func (r *run) destroyDisk(worker int) {
	for _, f := range r.cluster.OnDisk(worker) {
		r.durable.RecordHit(f, r.disk(worker), 0, math.MaxInt64)
	}
	r.replaceDisk(worker)
}

// replaceDisk stops a worker and gives it an empty disk.
func (r *run) replaceDisk(worker int) {
	r.cluster.Workers[worker].Crash()
	r.cluster.Workers[worker].Wipe()
	r.disks[worker].id = r.newDisk()
}

// unreadable reports whether I/O errors explain why a running worker does not serve a file: the
// disk failed for that file, or so often that the worker disabled the tier.
func (r *run) unreadable(worker int, f dfs.FileVersion) bool {
	failed, w := r.disks[worker].failed, r.cluster.Worker(worker)
	if failed == nil || failed[f] || w == nil {
		return failed != nil
	}
	return slices.ContainsFunc(w.Store().Tiers(), func(t *proto.TierInfo) bool { return t.Failed })
}

// blockOn reports whether a worker holds all of block b, and whether the worker has marked the
// block as unpersisted, which protects it from eviction.
func (r *run) blockOn(worker int, b dfs.BlockID) (held, protected bool) {
	w := r.cluster.Worker(worker)
	if w == nil {
		return false, false
	}
	next, _, _ := w.Store().ListBlocks(blockstore.Cursor{File: b.File, Index: b.Index}, 1)
	held = len(next) > 0 && next[0].File == b.File && next[0].Blocks[0] == b.Index
	return held, held && next[0].Unpersisted
}

// recordHolders records the running workers that hold a block.
func (r *run) recordHolders(b dfs.BlockID) {
	for i := range r.cluster.Workers {
		if held, _ := r.blockOn(i, b); held {
			r.durable.RecordHolder(b, r.disk(i))
		}
	}
}

// recordAcknowledged records the version of a file whose write has just returned and the workers
// that hold its blocks, and checks the number of replicas. The caller must not yield between the
// write and this call. Otherwise a replica that was still being written at the acknowledgement
// could finish and hide the violation.
func (u *user) recordAcknowledged(p dfs.Path, f *oracle.File, s *dfs.FileStatus) {
	r := u.r
	f.Layout = oracle.Layout{File: s.File(), Length: f.Size, BlockSize: s.BlockSize}
	if f.Writes.First == 0 {
		f.Writes = oracle.WriteCount{First: s.Version}
	} else if r.cluster.Recovered() && s.Version > f.Writes.First+1000 {
		// Version numbers jump ahead after a disaster recovery.
		f.Writes = oracle.WriteCount{First: s.Version - 1, Started: 1}
	}
	if f.WrittenThrough() {
		return
	}
	for index := range f.Layout.Blocks() {
		b := dfs.BlockID{File: s.File(), Index: index}
		r.recordHolders(b)
		if len(r.durable.Holders(b)) >= f.Replicas {
			continue
		}
		// Too few workers hold the block now. A fault may have destroyed a replica, or made it
		// unavailable, after the worker acknowledged the block but before the master acknowledged
		// the file. Count such replicas too.
		from, to := f.Layout.Span(index)
		copies := r.durable.HitDisks(b.File, from, to)
		for i := range r.cluster.Workers {
			hidden := (r.cluster.Worker(i) == nil || r.unreadable(i, b.File)) &&
				slices.Contains(r.cluster.OnDisk(i), b.File)
			if (hidden || slices.Contains(r.durable.Holders(b), r.disk(i))) && !slices.Contains(copies, r.disk(i)) {
				copies = append(copies, r.disk(i))
			}
		}
		// Too few replicas are acceptable if the file is already persisted, or if an operator moved
		// a disk to another worker during the write.
		if !r.cluster.Store.HasContent(string(p[1:]), f.ID(), f.Size) && !activeAt(r.movedUntil, u.began) {
			oracle.Replicas{Log: r.violations}.CheckAcknowledged(u.id, p, index, len(copies), f.Replicas)
		}
	}
}

// auditInterval is the minimum time between two calls of auditReplicas for one user.
const auditInterval = 500 * time.Millisecond

// auditReplicas checks that workers still hold the blocks of the user's unpersisted files and
// protect them from eviction, except where a fault damaged a replica. The user must not have an
// operation in progress.
func (u *user) auditReplicas() {
	r := u.r
	u.audited = r.w.Sched.Elapsed()
	for _, p := range u.tree.Files() {
		f := u.tree.File(p)
		if id := f.Layout.File.Inode; u.audited-r.lastRead[id] > blockReportDelay {
			delete(r.lastRead, id) // the blocks that the read cached have been reported by now
		}
		if f.WrittenThrough() || r.cluster.Store.HasContent(string(p[1:]), f.ID(), f.Size) {
			continue
		}
		for index := range f.Layout.Blocks() {
			b := dfs.BlockID{File: f.Layout.File, Index: index}
			from, to := f.Layout.Span(index)
			for _, d := range r.durable.Holders(b) {
				i := r.workerWith(d)
				if i < 0 || r.cluster.Worker(i) == nil {
					continue
				}
				held, protected := r.blockOn(i, b)
				name := r.cluster.Workers[i].Name()
				switch {
				case protected || r.durable.WasHit(b.File, d, from, to):
				case held:
					r.violations.Report("durability",
						"client %d: the under store lacks %s, and %s may evict its block %v", u.id, p, name, b)
				case !r.unreadable(i, b.File):
					r.violations.Report("durability",
						"client %d: the under store lacks %s, and %s has dropped its block %v", u.id, p, name, b)
				}
			}
		}
	}
}

// lostBlocks returns the blocks of a file that faults have destroyed before it was persisted.
func (r *run) lostBlocks(s *dfs.FileStatus, f *oracle.File) []uint32 {
	if f.WrittenThrough() || s.Persist == dfs.Persisted {
		return nil
	}
	for index := range s.Blocks() {
		r.recordHolders(dfs.BlockID{File: s.File(), Index: index})
	}
	return r.durable.ExcusedBlocks(oracle.Layout{
		File: s.File(), Length: s.Length, BlockSize: s.BlockSize,
	}, f.Replicas, nil)
}

// mayBeUnreachable reports whether a DataLost error is legitimate for f. It is if, for some block,
// every replica is damaged, is on a disk with I/O errors, or is on a worker that the leader has
// declared lost. The last two conditions are temporary, so the final check still requires such
// blocks to be readable.
func (u *user) mayBeUnreachable(ctx context.Context, f *oracle.File) bool {
	r := u.r
	if f.WrittenThrough() || r.faultFree() {
		return false
	}
	away := slices.Clone(r.moved) // The leader may not have learned yet where these moved disks are.
	if !activeAt(r.movedUntil, u.began-r.s.WorkerLostAfter) {
		away = nil
	}
	for i, d := range r.disks {
		// When a worker's tier fails, the leader removes the tier's blocks from its block map. The
		// leader learns of them again only when the restarted worker has registered. So the disk
		// still counts as unavailable for a second after the restart.
		if r.unreadable(i, f.Layout.File) || activeAt(d.recovered, u.began-time.Second) {
			away = append(away, r.disk(i))
		}
	}
	if len(r.durable.ExcusedBlocks(f.Layout, f.Replicas, away)) > 0 {
		return true
	}
	workers, err := admin.For(u.c).Workers(ctx)
	if err != nil {
		return true // no leader is available
	}
	// A worker that has started since the operation began was not registered when the read failed.
	began := u.node.Now().Add(u.began - r.w.Sched.Elapsed())
	for i := range r.disks {
		serves := func(w admin.Worker) bool {
			return w.Live && w.Registered && w.Started.Before(began) && w.Address == r.cluster.WorkerAddress(i)
		}
		if !slices.ContainsFunc(workers, serves) {
			away = append(away, r.disk(i))
		}
	}
	return len(r.durable.ExcusedBlocks(f.Layout, f.Replicas, away)) > 0
}
