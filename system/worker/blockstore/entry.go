package blockstore

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/packed"
	"github.com/forebay/forebay/system/worker/internal/slots"
)

// entry is all that the store keeps in memory for a packed file, besides the state of the eviction
// policy. It has 56 bytes and no pointers.
//
// A block in a backing file has an entry as well, so that both kinds share the lists of usage. Such
// an entry has only an inode, a version, a position and a recency.
type entry struct {
	inode    dfs.InodeID
	version  uint64
	position uint32     // the offset of the record in its segment, or the index of a block
	segment  slots.Slot // in packedIndex.segments; None for a block
	origin   slots.Slot // in packedIndex.origins
	recency

	lengthLow  uint16
	lengthHigh uint8
	flags      entryFlags
	read       uint8 // an eviction.ReadVolume, in which wholeFile is the file's length
	rereadAt   uint8 // in units of rereadUnit; it wraps, which at worst spares the file for longer
	hotness    uint8 // like block.hotness, but a full read adds wholeFile
	minute     uint8 // when hotness was last updated
}

type entryFlags uint8

const (
	entryPinned entryFlags = 1 << iota
	entryUnread            // see unread.go
	entryExtra             // see extra.go; it suspends entryPinned
)

const (
	wholeFile  = 64
	rereadUnit = 5 * time.Minute

	// minPackedBytes is the least space that a packed file counts for. With it, a tier's capacity
	// also bounds the worker's memory.
	minPackedBytes = 512
)

// packedUsage returns the space that a packed file takes: its record, its entry in the segment's
// index, and the entry that will record its removal.
func packedUsage(length int64) int64 {
	return max(packed.RecordBytes(length)+2*packed.EntryBytes, minPackedBytes)
}

func (e *entry) file() dfs.FileVersion { return dfs.FileVersion{Inode: e.inode, Version: e.version} }
func (e *entry) isPacked() bool        { return e.segment != slots.None }
func (e *entry) pinned() bool          { return e.flags.class() == classPinned }
func (e *entry) extra() bool           { return e.flags&entryExtra != 0 }
func (e *entry) unread() bool          { return e.flags&entryUnread != 0 }
func (e *entry) length() int64         { return int64(e.lengthHigh)<<16 | int64(e.lengthLow) }
func (e *entry) used() int64           { return packedUsage(e.length()) }

// id returns the entry's key in eviction policies.
func (e *entry) id() dfs.BlockID {
	if e.isPacked() {
		return dfs.BlockID{File: e.file()}
	}
	return dfs.BlockID{File: e.file(), Index: e.position}
}

func (e *entry) record() packed.Record {
	return packed.Record{File: e.file(), Offset: int64(e.position), Length: e.length()}
}

// hash puts all packed versions of an inode into one chain, and scatters the blocks.
func (e *entry) hash() uint64 {
	if e.isPacked() {
		return mix(uint64(e.inode))
	}
	return mix(mix(uint64(e.inode)) + e.version<<32 + uint64(e.position))
}

// mix is multiplicative hashing, with the best bits moved to the bottom.
func mix(x uint64) uint64 { return (x ^ x>>32) * 0x9e3779b97f4a7c15 >> 32 }

func (f entryFlags) class() chargeClass {
	if f&(entryPinned|entryExtra) == entryPinned {
		return classPinned
	}
	return classEvictable
}

// stored returns the flags that a segment's index keeps. loadedFlags is its inverse.
func (f entryFlags) stored() (stored packed.Flags) {
	if f&entryPinned != 0 {
		stored |= packed.Pinned
	}
	if f&entryExtra != 0 {
		stored |= packed.Extra
	}
	return stored
}

func loadedFlags(stored packed.Flags) (f entryFlags) {
	if stored&packed.Extra != 0 {
		f |= entryExtra
	}
	if stored&packed.Pinned != 0 {
		f |= entryPinned
	}
	return f
}

// entryFlags returns the flags of a file that is packed for r.
func (r *Ref) entryFlags() (f entryFlags) {
	if r.Pinned {
		f |= entryPinned
	}
	if r.Extra {
		f |= entryExtra
	} else if r.Prefetched {
		f |= entryUnread
	}
	return f
}
