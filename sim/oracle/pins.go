package oracle

import (
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/worker/blockstore"
)

// Pins checks that workers do not evict pinned pages. It tracks file versions that were pinned
// before any page was cached. A worker that holds such a page must keep it for as long as the
// version is tracked and the worker does not restart, unless it hands the page over to a worker
// that pins it. Extra copies are not pinned.
type Pins struct {
	// Taken reports whether a worker other than from has pinned a page, or may have lost it since.
	Taken func(from string, ref *blockstore.Ref, offset int64) bool

	log     *Log
	tracked []*trackedFile
}

type trackedFile struct {
	status *dfs.FileStatus
	held   []cachedPages
}

// cachedPages lists the pages that one worker held at the last check.
type cachedPages struct {
	worker  string
	process any // process identifies the worker's process, and changes when the worker restarts.
	pages   []int64
	// inherited are the pages of the first check of this process. A crash may have torn them, which
	// the worker finds only when it reads them.
	inherited  []int64
	badPages   int64 // the number of pages that had failed their checksum
	handedOver int64 // the number of blocks that had been turned into extra copies
}

// NewPins returns an oracle that tracks no files.
func NewPins(book *Log) *Pins { return &Pins{log: book} }

// Track starts tracking a file version.
func (o *Pins) Track(s *dfs.FileStatus) { o.tracked = append(o.tracked, &trackedFile{status: s}) }

// Untrack stops tracking a file version. Call it before the file is unpinned, freed, changed or
// removed.
func (o *Pins) Untrack(f dfs.FileVersion) {
	o.tracked = slices.DeleteFunc(o.tracked, func(w *trackedFile) bool { return w.status.File() == f })
}

// Check reports pinned pages that a worker held at the previous check but no longer holds. It
// ignores a missing page if damaged reports that a disk fault affected the page, or if a crash may
// have torn the page and the worker has just dropped a bad one.
func (o *Pins) Check(
	worker string, process any, store *blockstore.Store, damaged func(f dfs.FileVersion, offset int64) bool,
) {
	for _, w := range o.tracked {
		ref := &blockstore.Ref{
			File: w.status.File(), Length: w.status.Length, BlockSize: w.status.BlockSize,
			Persisted: true, Pinned: true,
		}
		var pages []int64
		for at := int64(0); at < ref.Length; at += dfs.PageSizeBytes {
			if store.Has(ref, at) && !store.IsExtra(dfs.BlockID{File: ref.File, Index: uint32(at / ref.BlockSize)}) {
				pages = append(pages, at)
			}
		}

		i := slices.IndexFunc(w.held, func(h cachedPages) bool { return h.worker == worker })
		if i < 0 {
			i = len(w.held)
			w.held = append(w.held, cachedPages{})
		}

		h := &w.held[i]
		if h.process != process {
			*h = cachedPages{worker: worker, process: process, inherited: pages}
		}

		handedOver := store.Counters.HandedOverBlocks.Load()
		badPages := store.Counters.BadPages.Load()
		for _, at := range h.pages {
			torn := badPages > h.badPages && slices.Contains(h.inherited, at)
			moved := handedOver > h.handedOver && o.Taken(worker, ref, at)
			if !slices.Contains(pages, at) && !torn && !moved && !damaged(ref.File, at) {
				o.log.Report("pins", "worker %s: the page at %d of %s was given up although it is pinned",
					worker, at, w.status.Path)
			}
		}

		h.pages, h.badPages = pages, badPages
		h.handedOver = handedOver
	}
}
