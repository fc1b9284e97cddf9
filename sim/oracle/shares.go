package oracle

import (
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Shares checks the cache shares of workers.
type Shares struct{ Log *Log }

// CheckAccounts checks that no part of a share's usage is negative.
func (o Shares) CheckAccounts(worker string, store *blockstore.Store) {
	shares, _ := store.Shares()
	for _, u := range shares {
		if u.PinnedBytes < 0 || u.UnpersistedBytes < 0 || u.UsedBytes < u.PinnedBytes+u.UnpersistedBytes {
			o.Log.Report("shares", "worker %s: share %d has %d bytes, of which %d are pinned and %d unpersisted",
				worker, u.Id, u.UsedBytes, u.PinnedBytes, u.UnpersistedBytes)
		}
	}
}

// CheckMaximum checks that a worker holds at most maxBytes of the files of the share dir. It looks
// for the pages, and so does not depend on the worker's accounting.
func (o Shares) CheckMaximum(store *blockstore.Store, dir dfs.Path, files []*dfs.FileStatus, maxBytes int64) {
	held := int64(0)
	for _, s := range files {
		ref := &blockstore.Ref{File: s.File(), Length: s.Length, BlockSize: s.BlockSize}
		for at := int64(0); at < s.Length; {
			_, end := ref.PageSpan(at)
			if store.Has(ref, at) {
				held += end - at
			}
			at = end
		}
	}

	if held > maxBytes {
		o.Log.Report("shares", "a worker holds %d bytes of %s, whose maximum is %d", held, dir, maxBytes)
	}
}
