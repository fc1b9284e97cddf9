package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Broadcast checks the concurrent reads of one file of the under store.
type Broadcast struct {
	Log     *Log
	Version dfs.FileVersion // before the reads
	Content Content         // of Version
	// Replacement must be set before the file is overwritten.
	Replacement *Content
}

// NewReader returns a function that checks each successful read of one open file. All of them must
// return the same write, which is the first one if the file has the first version.
func (o *Broadcast) NewReader(node string) func(version dfs.FileVersion, got []byte, offset, want int64) {
	first, second := true, true // whether all reads so far match that write
	return func(version dfs.FileVersion, got []byte, offset, want int64) {
		if !first && !second {
			return
		}

		first = first && o.Content.FirstMismatch(got, offset, want) < 0
		second = second && version != o.Version && o.Replacement != nil &&
			o.Replacement.FirstMismatch(got, offset, want) < 0
		if !first && !second {
			o.Log.Report("contents", "a client on %s has read %d wrong bytes at %d of %s, version %d",
				node, len(got), offset, o.Content.Name, version.Version)
		}
	}
}

// CheckError checks the result of a reader, and returns it unless the replacement explains it. No
// fault excuses a claim that the data is gone while the under store has it.
func (o *Broadcast) CheckError(err error) error {
	kind := dfs.KindOf(err)
	switch {
	case o.Replacement != nil && (kind == dfs.Stale || kind == dfs.Incomplete):
		return nil
	case o.Replacement == nil && slices.Contains([]dfs.Kind{dfs.NotFound, dfs.Corrupted, dfs.DataLost}, kind):
		o.Log.Report("contents", "%s is intact in the under store, but a read failed: %v", o.Content.Name, err)
	}
	return err
}

// CheckFetched checks the bytes that the under store has sent, if there were no faults or changes
// and the caches had room. A part of the first page may be fetched before the whole of it.
func (o *Broadcast) CheckFetched(bytes int64) {
	if size := o.Content.Size; bytes > size+min(size, dfs.PageSizeBytes) {
		o.Log.Report("store requests", "the under store has sent %d bytes of %s, which has %d",
			bytes, o.Content.Name, size)
	}
}

// ExtraCopies checks that extra copies are neither replicas nor protected from eviction.
type ExtraCopies struct{ Log *Log }

// Check checks one idle worker. reported is its full block report.
func (o ExtraCopies) Check(worker string, store *blockstore.Store, reported []blockstore.CachedFile) {
	for _, f := range reported {
		for _, index := range f.Blocks {
			if id := (dfs.BlockID{File: f.File, Index: index}); store.IsExtra(id) {
				o.Log.Report("extra copies", "worker %s reports its extra copy of block %v as a replica", worker, id)
			}
		}
	}

	held := false
	for id := range store.Blocks() {
		held = held || store.IsExtra(id)
	}

	evictable := int64(0)
	tiers := store.Tiers()
	for i, bytes := range store.UnevictableBytes() {
		evictable += tiers[i].UsedBytes - bytes
	}

	switch extra := store.Counters.ExtraBytes.Load(); {
	case extra < 0 || (extra > 0 && !held):
		o.Log.Report("extra copies", "worker %s counts %d bytes of extra copies that it does not have", worker, extra)
	case held && extra > evictable:
		o.Log.Report("extra copies", "worker %s has %d bytes of extra copies, but can evict only %d",
			worker, extra, evictable)
	}
}
