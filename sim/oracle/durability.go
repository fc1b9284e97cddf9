package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Durability checks that unpersisted data is not lost. It records which disks held each block when
// its write was acknowledged, and which bytes faults have hit (destroyed or corrupted) on which
// disk. A block may be lost only if every disk that held it was hit. The zero value is ready for
// use.
type Durability struct {
	holders map[dfs.BlockID][]Disk
	hits    map[dfs.FileVersion][]hit
}

// Disk identifies the contents of a worker's disk. A wiped disk gets a new ID. A disk that an
// operator attaches to another worker keeps its ID.
type Disk int

// Layout describes how a file version is divided into blocks.
type Layout struct {
	File              dfs.FileVersion
	Length, BlockSize int64
}

// Blocks returns the number of blocks.
func (l Layout) Blocks() uint32 {
	if l.BlockSize == 0 {
		return 0
	}
	return uint32((l.Length + l.BlockSize - 1) / l.BlockSize)
}

// Span returns the range [from, to) that a block covers in the file.
func (l Layout) Span(index uint32) (from, to int64) {
	from = int64(index) * l.BlockSize
	return from, min(from+l.BlockSize, l.Length)
}

// hit is the range [from, to) of a file version that a fault affected on one disk.
type hit struct {
	disk     Disk
	from, to int64
}

// RecordHolder records that a disk holds a block.
func (o *Durability) RecordHolder(b dfs.BlockID, d Disk) {
	if o.holders == nil {
		o.holders = map[dfs.BlockID][]Disk{}
	}
	if !slices.Contains(o.holders[b], d) {
		o.holders[b] = append(o.holders[b], d)
	}
}

// Holders returns the disks that are known to have held a block.
func (o *Durability) Holders(b dfs.BlockID) []Disk { return o.holders[b] }

// RecordHit records that a fault destroyed or corrupted the range [from, to) of a file version on a
// disk.
func (o *Durability) RecordHit(f dfs.FileVersion, d Disk, from, to int64) {
	if o.hits == nil {
		o.hits = map[dfs.FileVersion][]hit{}
	}
	o.hits[f] = append(o.hits[f], hit{d, from, to})
}

// Retire records that the cluster declared a disk safe to remove, as at the end of decommissioning.
// The disk no longer counts as holding any block. Removing it is not a fault, so any data loss that
// results is a violation.
func (o *Durability) Retire(d Disk) {
	for b, disks := range o.holders { // Map iteration order does not affect the result.
		o.holders[b] = slices.DeleteFunc(disks, func(x Disk) bool { return x == d })
	}
}

// AnyHit reports whether a fault destroyed or corrupted any part of a file version on any disk.
func (o *Durability) AnyHit(f dfs.FileVersion) bool { return len(o.hits[f]) > 0 }

// WasHit reports whether a fault destroyed or corrupted any of the bytes [from, to) of a file
// version on disk d.
func (o *Durability) WasHit(f dfs.FileVersion, d Disk, from, to int64) bool {
	return slices.Contains(o.HitDisks(f, from, to), d)
}

// HitDisks returns the disks on which a fault destroyed or corrupted any of the bytes [from, to) of
// a file version.
func (o *Durability) HitDisks(f dfs.FileVersion, from, to int64) (disks []Disk) {
	for _, h := range o.hits[f] {
		if h.from < to && from < h.to && !slices.Contains(disks, h.disk) {
			disks = append(disks, h.disk)
		}
	}
	return disks
}

// ExcusedBlocks returns the blocks of a file that the injected faults may legitimately have made
// unreadable. A disk counts as failed for a block if a fault damaged the block on it, or if the
// disk is listed in unavailable.
//
// A block is returned if every disk known to hold it has failed, and the number of failed disks is
// at least the argument replicas. The second condition is needed because the block may also be on a
// disk that is not known to hold it. A replica is not recorded if its worker was down when the
// write returned.
func (o *Durability) ExcusedBlocks(l Layout, replicas int, unavailable []Disk) (blocks []uint32) {
	for index := range l.Blocks() {
		from, to := l.Span(index)
		failed := o.HitDisks(l.File, from, to)
		for _, d := range unavailable {
			if !slices.Contains(failed, d) {
				failed = append(failed, d)
			}
		}

		intact := func(d Disk) bool { return !slices.Contains(failed, d) }
		if len(failed) >= max(replicas, 1) &&
			!slices.ContainsFunc(o.holders[dfs.BlockID{File: l.File, Index: index}], intact) {
			blocks = append(blocks, index)
		}
	}
	return blocks
}
