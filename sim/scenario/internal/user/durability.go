package user

import (
	"context"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// blockReportDelay is the longest time before a worker reports a newly cached block, in a run
// without faults.
const blockReportDelay = 2 * time.Second

// recordAcknowledged records the version of a file whose write has just returned and the workers
// that hold its blocks, and checks the number of replicas. The caller must not yield between the
// write and this call. Otherwise a replica that was still being written at the acknowledgement
// could finish and hide the violation.
func (u *User) recordAcknowledged(p dfs.Path, f *oracle.File, s *dfs.FileStatus) {
	r := u.Run
	f.Layout = oracle.Layout{File: s.File(), Length: f.Size, BlockSize: s.BlockSize}

	if f.Writes.First == 0 {
		f.Writes = oracle.WriteCount{First: s.Version}
	}

	if f.WrittenThrough() {
		return
	}

	for index := range f.Layout.Blocks() {
		b := dfs.BlockID{File: s.File(), Index: index}
		r.Disks.RecordHolders(b)
		if len(r.Durable.Holders(b)) >= f.Replicas {
			continue
		}

		// Too few workers hold the block now. A fault may have destroyed a replica, or made it
		// unavailable, after the worker acknowledged the block but before the master acknowledged
		// the file. Count such replicas too.
		from, to := f.Layout.Span(index)
		copies := r.Durable.HitDisks(b.File, from, to)
		for i := range r.Cluster.Workers {
			hidden := (r.Cluster.Worker(i) == nil || r.Disks.Unreadable(i, b.File)) &&
				slices.Contains(r.Cluster.OnDisk(i), b.File)
			if (hidden || slices.Contains(r.Durable.Holders(b), r.Disks.Of(i))) &&
				!slices.Contains(copies, r.Disks.Of(i)) {
				copies = append(copies, r.Disks.Of(i))
			}
		}

		// Too few replicas are acceptable if the file is already persisted, or if an operator moved
		// a disk to another worker during the write.
		if !r.Cluster.Store.HasContent(string(p[1:]), f.ID(), f.Size) && !state.ActiveAt(r.Faults.MovedUntil, u.Began) {
			oracle.Replicas{Log: r.Violations}.CheckAcknowledged(u.ID, p, index, len(copies), f.Replicas)
		}
	}
}

// AuditInterval is the minimum time between two calls of AuditReplicas for one user.
const AuditInterval = 500 * time.Millisecond

// AuditReplicas checks that workers still hold the blocks of the user's unpersisted files and
// protect them from eviction, except where a fault damaged a replica. The user must not have an
// operation in progress.
func (u *User) AuditReplicas() {
	r := u.Run
	u.Audited = r.World.Sched.Elapsed()
	for _, p := range u.Tree.Files() {
		f := u.Tree.File(p)
		if id := f.Layout.File.Inode; u.Audited-r.LastRead[id] > blockReportDelay {
			delete(r.LastRead, id) // the blocks that the read cached have been reported by now
		}
		if f.WrittenThrough() || r.Cluster.Store.HasContent(string(p[1:]), f.ID(), f.Size) {
			continue
		}

		for index := range f.Layout.Blocks() {
			b := dfs.BlockID{File: f.Layout.File, Index: index}
			from, to := f.Layout.Span(index)
			for _, d := range r.Durable.Holders(b) {
				i := r.Disks.WorkerWith(d)
				if i < 0 || r.Cluster.Worker(i) == nil {
					continue
				}

				held, protected := r.Disks.BlockOn(i, b)
				name := r.Cluster.Workers[i].Name()
				switch {
				case protected || r.Durable.WasHit(b.File, d, from, to):
				case held:
					r.Violations.Report("durability",
						"client %d: the under store lacks %s, and %s may evict its block %v", u.ID, p, name, b)
				case !r.Disks.Unreadable(i, b.File):
					r.Violations.Report("durability",
						"client %d: the under store lacks %s, and %s has dropped its block %v", u.ID, p, name, b)
				}
			}
		}
	}
}

// mayBeUnreachable reports whether a DataLost error is legitimate for f. It is if, for some block,
// every replica is damaged, is on a disk with I/O errors, or is on a worker that the leader has
// declared lost. The last two conditions are temporary, so the final check still requires such
// blocks to be readable.
func (u *User) mayBeUnreachable(ctx context.Context, f *oracle.File) bool {
	r := u.Run
	if f.WrittenThrough() || r.FaultFree() {
		return false
	}

	away := slices.Clone(r.Faults.Moved) // The leader may not have learned yet where these moved disks are.
	if !state.ActiveAt(r.Faults.MovedUntil, u.Began-r.Spec.WorkerLostAfter) {
		away = nil
	}

	for i, d := range r.Disks.ByWorker {
		// When a worker's tier fails, the leader removes the tier's blocks from its block map. The
		// leader learns of them again only when the restarted worker has registered. So the disk
		// still counts as unavailable for a second after the restart.
		if r.Disks.Unreadable(i, f.Layout.File) || state.ActiveAt(d.Recovered, u.Began-time.Second) {
			away = append(away, r.Disks.Of(i))
		}
	}

	if len(r.Durable.ExcusedBlocks(f.Layout, f.Replicas, away)) > 0 {
		return true
	}

	workers, err := admin.For(u.Client).Workers(ctx)
	if err != nil {
		return true // no leader is available
	}

	// A worker that has started since the operation began was not registered when the read failed.
	began := u.Node.Now().Add(u.Began - r.World.Sched.Elapsed())
	for i := range r.Disks.ByWorker {
		serves := func(w admin.Worker) bool {
			return w.Live && w.Registered && w.Started.Before(began) && w.Address == r.Cluster.WorkerAddress(i)
		}
		if !slices.ContainsFunc(workers, serves) {
			away = append(away, r.Disks.Of(i))
		}
	}
	return len(r.Durable.ExcusedBlocks(f.Layout, f.Replicas, away)) > 0
}
