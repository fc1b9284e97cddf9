package state

import (
	"math"
	"math/rand/v2"
	"path"
	"slices"
	"time"

	"github.com/forebay/forebay/sim/cluster"
	"github.com/forebay/forebay/sim/oracle"
	"github.com/forebay/forebay/sim/world"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// This file reports disk faults and the locations of acknowledged blocks to oracle.Durability.

// WorkerDisk records the faults of one worker's disk.
type WorkerDisk struct {
	ID oracle.Disk
	// Failed holds the file versions for which the disk has returned EIO since the worker started.
	// An error on any other path is recorded under the zero FileVersion.
	Failed map[dfs.FileVersion]bool
	// SegmentsHit is set once a fault has affected a segment, which may cost any packed file.
	SegmentsHit bool
	// Recovered is the time of the last worker restart that followed an I/O error.
	Recovered time.Duration
}

// Disks tracks which disk each worker has, and what faults have done to it.
type Disks struct {
	ByWorker []WorkerDisk // indexed by worker
	Aiming   int          // the number of active aimed-corruption faults

	w        *world.World
	cluster  *cluster.Cluster
	durable  *oracle.Durability
	lastDisk oracle.Disk
}

// Of returns the disk that a worker has now.
func (ds *Disks) Of(worker int) oracle.Disk { return ds.ByWorker[worker].ID }

// NewID allocates a new disk ID.
func (ds *Disks) NewID() oracle.Disk {
	ds.lastDisk++
	return ds.lastDisk
}

// WorkerWith returns the index of the worker that has a disk now, or -1.
func (ds *Disks) WorkerWith(d oracle.Disk) int {
	return slices.IndexFunc(ds.ByWorker, func(x WorkerDisk) bool { return x.ID == d })
}

// watchDisks records every flipped bit and I/O error on the workers' disks. Only flipped bits count
// as damage. An I/O error may make data unreadable until the worker restarts, but must not cause
// data loss.
func (ds *Disks) watchDisks() {
	ds.ByWorker = make([]WorkerDisk, len(ds.cluster.Workers))
	for i, n := range ds.cluster.Workers {
		ds.ByWorker[i].ID = ds.NewID()
		n.OnDiskHit(func(h world.DiskHit) {
			if path.Base(path.Dir(h.Path)) == blockstore.SegmentDir {
				ds.ByWorker[i].SegmentsHit = true
			}

			f, data, ok := cluster.ParseBackingFile(h.Path)
			switch d := &ds.ByWorker[i]; {
			case h.Error:
				if d.Failed == nil {
					d.Failed = map[dfs.FileVersion]bool{}
				}
				d.Failed[f] = true
			case data && h.Offset >= 0:
				ds.durable.RecordHit(f, ds.Of(i), h.Offset, h.Offset+1)
			case ok: // Damage to a file's header or checksums affects the whole file.
				ds.durable.RecordHit(f, ds.Of(i), 0, math.MaxInt64)
			}
		})
	}
}

// Aim may damage a cached copy of c, which is about to be used, while an aimed-corruption fault is
// active. It flips a bit in the first file with those bytes on the disk of one worker.
func (ds *Disks) Aim(c oracle.Content, rng *rand.Rand) {
	const patternBytes = 16
	if ds.Aiming == 0 || c.Size < patternBytes || rng.IntN(3) > 0 {
		return
	}

	pattern := make([]byte, patternBytes)
	c.ID().Fill(pattern, rng.Int64N(c.Size-patternBytes+1))
	for _, i := range rng.Perm(len(ds.cluster.Workers)) {
		if ds.cluster.Workers[i].Corrupt(pattern) {
			return
		}
	}
}

// ForgetErrors clears the record of a disk's I/O errors. It is called when the worker restarts.
func (ds *Disks) ForgetErrors(worker int) {
	if d := &ds.ByWorker[worker]; d.Failed != nil {
		d.Failed = nil
		d.Recovered = ds.w.Sched.Elapsed()
	}
}

// Destroy stops a worker, wipes its disk, and records all files that were on the disk as
// destroyed by a fault.
func (ds *Disks) Destroy(worker int) {
	for _, f := range ds.cluster.OnDisk(worker) {
		ds.durable.RecordHit(f, ds.Of(worker), 0, math.MaxInt64)
	}
	ds.Replace(worker)
}

// Replace stops a worker and gives it an empty disk.
func (ds *Disks) Replace(worker int) {
	ds.cluster.Workers[worker].Crash()
	ds.cluster.Workers[worker].Wipe()
	ds.ByWorker[worker].ID = ds.NewID()
}

// Unreadable reports whether I/O errors explain why a running worker does not serve a file: the
// disk failed for that file, or so often that the worker disabled the tier.
func (ds *Disks) Unreadable(worker int, f dfs.FileVersion) bool {
	failed, w := ds.ByWorker[worker].Failed, ds.cluster.Worker(worker)
	if failed == nil || failed[f] || w == nil {
		return failed != nil
	}
	return slices.ContainsFunc(w.Store().Tiers(), func(t *proto.TierInfo) bool { return t.Failed })
}

// BlockOn reports whether a worker holds all of block b, and whether the worker has marked the
// block as unpersisted, which protects it from eviction.
func (ds *Disks) BlockOn(worker int, b dfs.BlockID) (held, protected bool) {
	w := ds.cluster.Worker(worker)
	if w == nil {
		return false, false
	}
	f := w.Store().CachedBlocks(b.File)
	held = slices.Contains(f.Blocks, b.Index)
	return held, held && f.Unpersisted
}

// RecordHolders records the running workers that hold a block.
func (ds *Disks) RecordHolders(b dfs.BlockID) {
	for i := range ds.cluster.Workers {
		if held, _ := ds.BlockOn(i, b); held {
			ds.durable.RecordHolder(b, ds.Of(i))
		}
	}
}

// LostBlocks returns the blocks of a file that faults have destroyed before it was persisted.
func (ds *Disks) LostBlocks(s *dfs.FileStatus, f *oracle.File) []uint32 {
	if f.WrittenThrough() || s.Persist == dfs.Persisted {
		return nil
	}
	for index := range s.Blocks() {
		ds.RecordHolders(dfs.BlockID{File: s.File(), Index: index})
	}
	return ds.durable.ExcusedBlocks(oracle.Layout{
		File: s.File(), Length: s.Length, BlockSize: s.BlockSize,
	}, f.Replicas, nil)
}
