package namespace

import (
	"context"
	"errors"
	"slices"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/cachelease"
)

// ErrListingOutdated means that a directory may have been renamed or removed since its Watch began,
// or that the Watch has overflowed. The caller must list the under store again, with a new Watch.
var ErrListingOutdated = errors.New("the namespace has changed since the listing began")

// maxWatched is the number of changes at which a Watch overflows.
const maxWatched = 256_000

// Watch records what other operations change while an under store is being listed without a path
// lock. The listing may predate those changes, so ListingSync.Apply does not apply it to the
// entries concerned. Evaluator.mu guards the fields.
type Watch struct {
	e       *Evaluator
	only    dfs.InodeID // if not 0, written covers only this directory
	written map[cachelease.Dentry]bool
	// locked has the paths that were locked in order to change the under store, with the value
	// true, and their ancestors. Such a change can be visible in the store for a while and then
	// fail.
	locked   map[dfs.Path]bool
	unloaded map[dfs.InodeID]bool // directories that have lost an entry that the store still has
	overflow bool
}

// Watch starts a Watch, and waits until all earlier changes are applied. If only is not 0,
// the listing covers just that directory. The caller must close the Watch.
func (e *Evaluator) Watch(ctx context.Context, only dfs.InodeID) (*Watch, error) {
	w := &Watch{
		e: e, only: only,
		written: map[cachelease.Dentry]bool{}, locked: map[dfs.Path]bool{}, unloaded: map[dfs.InodeID]bool{},
	}

	e.mu.Lock()
	for _, lock := range e.pathLocks.held {
		w.noteLock(lock)
	}

	e.watches = append(e.watches, w)
	last := e.open
	if last.empty() {
		last = e.inFlight[last.sequence-1]
	}
	e.mu.Unlock()

	if last != nil {
		if err := last.wait(ctx); err != nil {
			w.Close()
			return nil, err
		}
	}
	return w, nil
}

// Close ends w.
func (w *Watch) Close() {
	w.e.mu.Lock()
	defer w.e.mu.Unlock()
	w.e.watches = slices.DeleteFunc(w.e.watches, func(other *Watch) bool { return other == w })
}

// hasRoom reports whether w can record another change.
func (w *Watch) hasRoom() bool {
	w.overflow = w.overflow || len(w.written)+len(w.locked)+len(w.unloaded) >= maxWatched
	return !w.overflow
}

// noteEffects records the entries that a transaction writes.
func (w *Watch) noteEffects(effects []effect) {
	for i := range effects {
		e := &effects[i]
		if (e.kind == effectPutInode || e.kind == effectDeleteInode) && w.covers(e.dentry().Parent) && w.hasRoom() {
			w.written[e.dentry()] = true
		}
	}
}

func (w *Watch) covers(dir dfs.InodeID) bool { return w.only == 0 || w.only == dir }

// noteLock records the paths of a lock, unless the lock's holder only reads the under store.
func (w *Watch) noteLock(lock *PathLock) {
	if lock.readOnly || !w.hasRoom() {
		return
	}

	for _, p := range lock.paths {
		for w.locked[p] = true; !p.IsRoot(); {
			p = p.Parent()
			if !w.locked[p] {
				w.locked[p] = false
			}
		}
	}
}

// outdated reports whether a listing of dir may no longer describe the directory at that path.
func (w *Watch) outdated(dir dfs.Path) bool {
	for ; !w.overflow && !w.locked[dir]; dir = dir.Parent() {
		if dir.IsRoot() {
			return false
		}
	}
	return true
}

// WillRecheck reports whether Apply will return the name, because Forebay has changed or locked that
// entry since the listing began.
func (s ListingSync) WillRecheck(name string) bool {
	s.Watch.e.mu.Lock()
	defer s.Watch.e.mu.Unlock()
	return s.Lock == nil && s.Watch.changed(s.ID, s.Dir, name)
}

// changed reports whether the listing of one entry of the directory parent, at dir, may be
// outdated.
func (w *Watch) changed(parent dfs.InodeID, dir dfs.Path, name string) bool {
	if w.overflow || !w.covers(parent) || w.written[cachelease.Dentry{Parent: parent, Name: name}] {
		return true
	}
	if _, below := w.locked[dir]; !below {
		return false
	}
	_, locked := w.locked[dir.Join(name)]
	return locked
}

// unloadDirectory records that dir has lost an entry that its under store may still have. That
// undoes both a finished listing and one that is in progress.
func (t *txn) unloadDirectory(dir *inodestore.Inode) {
	for _, w := range t.e.watches {
		if w.hasRoom() {
			w.unloaded[dir.ID] = true
		}
	}

	if !dir.Loaded {
		t.deleteRecord(inodestore.TableListing, idKey(uint64(dir.ID)))
		return
	}

	unloaded := *dir
	unloaded.Loaded = false
	t.putInode(&unloaded)
}
