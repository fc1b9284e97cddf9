package blockmap

import (
	"math/bits"

	"github.com/forebay/forebay/system/dfs"
)

// table maps blocks to their inline holders, using open addressing with linear probing in a
// pointer-free slice. It needs 36 to 54 bytes per block and one lookup, where a Go map needs two.
//
// An entry without holders is free. There is no free slot between an entry's home and its actual
// slot, so a search ends at the first free slot.
//
// A table grows by half, and shrinks by half. With 100 million blocks, each shard has 100,000
// entries and resizing it takes about 1 ms.
type table struct {
	entries []entry
	used    int
}

// entry is a slot of the table. With a dfs.BlockID, padding would make it larger than 32 bytes.
type entry struct {
	file    dfs.FileVersion
	index   uint32
	holders holders
}

const minTableSize = 8

// full reports whether another entry would exceed a load factor of 90%. That favors memory over the
// speed of unsuccessful searches, which probe about 50 entries at the limit and 13 on average.
func (t *table) full() bool { return (t.used+1)*10 > len(t.entries)*9 }

// home returns the first slot to probe. It skips the hash bits that selected the shard.
func (t *table) home(hash uint64) int {
	hi, _ := bits.Mul64(hash<<shardBits, uint64(len(t.entries)))
	return int(hi)
}

func (e *entry) is(b dfs.BlockID) bool {
	return e.file == b.File && e.index == b.Index
}

func (e *entry) block() dfs.BlockID {
	return dfs.BlockID{File: e.file, Index: e.index}
}

// find returns the index of b's entry, or -1. The index is valid until the table changes.
func (t *table) find(b dfs.BlockID) int {
	if t.used == 0 {
		return -1
	}
	for i := t.home(hashOf(b)); t.entries[i].holders[0] != 0; i = t.after(i) {
		if t.entries[i].is(b) {
			return i
		}
	}
	return -1
}

// after returns the next slot to probe, wrapping around.
func (t *table) after(i int) int {
	i++
	if i < len(t.entries) {
		return i
	}
	return 0
}

// entryFor returns b's entry, inserting one if needed. The caller must add a holder to a new entry.
func (t *table) entryFor(b dfs.BlockID) *entry {
	if t.full() {
		t.resize(len(t.entries) + len(t.entries)/2)
	}

	i := t.home(hashOf(b))
	for ; t.entries[i].holders[0] != 0; i = t.after(i) {
		if t.entries[i].is(b) {
			return &t.entries[i]
		}
	}

	t.used++
	t.entries[i] = entry{file: b.File, index: b.Index}
	return &t.entries[i]
}

// shrink releases memory if the table is mostly empty, as after a backlog has been persisted.
func (t *table) shrink() {
	if len(t.entries) > minTableSize && t.used < len(t.entries)/4 {
		t.resize(len(t.entries) / 2)
	}
}

// resize rehashes all entries into the given number of slots.
func (t *table) resize(slots int) {
	old := t.entries
	t.entries = make([]entry, max(minTableSize, slots))
	for i := range old {
		if old[i].holders[0] != 0 {
			j := t.home(hashOf(old[i].block()))
			for t.entries[j].holders[0] != 0 {
				j = t.after(j)
			}
			t.entries[j] = old[i]
		}
	}
}

// delete frees a slot by backward-shift deletion.
func (t *table) delete(hole int) {
	n := len(t.entries)
	for i := t.after(hole); t.entries[i].holders[0] != 0; i = t.after(i) {
		home := t.home(hashOf(t.entries[i].block()))
		if (i-home+n)%n >= (i-hole+n)%n {
			// The entry's first probe slot is at or before the hole, so the entry can move there.
			t.entries[hole] = t.entries[i]
			hole = i
		}
	}

	t.entries[hole] = entry{}
	t.used--
}
