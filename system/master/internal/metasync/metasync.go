// Package metasync synchronizes the namespace with the under stores, and records when it last did
// (times.go). Package understore decides what to sync and when; namespace.Evaluator decides how to
// apply the differences.
//
// Path and Confirm sync one path, Children one directory, and List or Load a tree. Concurrent calls
// of Path, Confirm or Children for the same target share one sync.
//
// A listing must not undo what Forebay changes while it runs. Path, and Children for all but huge
// directories, hold a path lock, for which writes through Forebay wait. Longer listings run under a
// namespace.Watch instead, and look up the entries that changed meanwhile again. They are cut into
// chunks (chunk.go), each of which is merged into the namespace (merge.go).
//
// Under-store errors are returned with their kinds and leave the namespace unchanged; the caller
// decides whether to serve possibly stale metadata. A failed sync is not recorded, so the next
// caller retries.
package metasync

import (
	"context"
	"errors"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/overload"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of a Syncer.
const (
	maxConcurrent    = 64 // concurrent syncs per mount
	maxLargeListings = 2  // listings with chunks of about 100 MB, per mount; twice this in all
)

// batchEntries is the number of children in one journal entry.
var batchEntries = host.NewLimit("metasync.batchEntries", 250, 1)

// Syncer synchronizes metadata during one leader term. It maintains these invariants:
//
//   - The under store is queried and the result committed under one path lock or Watch, so no
//     under-store operation of this cluster can intervene unnoticed.
//   - A child is removed only after a listing has passed its name or a Stat has found it missing. A
//     directory is marked as loaded only after a complete listing.
//   - A directory that is missing from the under store is emptied bottom up. Unpersisted files and
//     their ancestors are kept.
//   - Each sync holds at most two chunks of the listing, and one page of batchEntries children per
//     level of the tree.
type Syncer struct {
	*Times
	// OnChange, if not nil, is called before a sync logs that another program has changed a
	// directory. onlyAdded means that the known entries are as they were. Set it before any sync.
	OnChange func(dir dfs.Path, onlyAdded bool)

	h             host.Host
	m             *namespace.StateMachine
	e             *namespace.Evaluator
	open          func(context.Context, *mounttable.Mount) (ufs.Store, error)
	onRemoved     namespace.Removed
	largeListings *overload.Bulkhead[dfs.MountID]

	mu       sync.Mutex
	inFlight *flow.Singleflight[syncKey, string]
	slots    map[dfs.MountID]*host.Semaphore // per mount, so that a hung under store does not delay others
}

// New returns a Syncer. open returns a mount's under store. onRemoved is called for each file that
// a sync removes.
func New(h host.Host, m *namespace.StateMachine, e *namespace.Evaluator,
	open func(context.Context, *mounttable.Mount) (ufs.Store, error), onRemoved namespace.Removed) *Syncer {
	return &Syncer{h: h, m: m, e: e, open: open, onRemoved: onRemoved, slots: map[dfs.MountID]*host.Semaphore{},
		Times: newTimes(h, m.Mounts), inFlight: flow.NewSingleflight[syncKey, string](h),
		largeListings: overload.NewBulkhead[dfs.MountID](h, maxLargeListings)}
}

// Path loads or syncs one path, along with any unknown ancestors. It is not an error if the under
// store does not have the path.
func (s *Syncer) Path(ctx context.Context, p dfs.Path) error {
	return s.syncShared(ctx, syncKey{Target: Target{p, Entry}}, false, s.syncPath)
}

// Children loads or syncs the direct children of a directory. A directory that is missing from the
// under store is removed. If the root of the mount is missing, Children returns UnderStore and
// removes nothing, because the cause may be an unmounted disk.
func (s *Syncer) Children(ctx context.Context, p dfs.Path) error {
	return s.syncShared(ctx, syncKey{Target: Target{p, Children}}, false, s.syncChildren)
}

// SyncNow is like Path or Children, but guarantees that the under store is queried after the call
// begins, as a sync interval of 0 requires.
func (s *Syncer) SyncNow(ctx context.Context, p dfs.Path, children bool) error {
	if children {
		return s.syncShared(ctx, syncKey{Target: Target{p, Children}}, true, s.syncChildren)
	}
	return s.syncShared(ctx, syncKey{Target: Target{p, Entry}}, true, s.syncPath)
}

// PathLocked syncs p, whose parent is known, for a caller that holds a lock on p.
func (s *Syncer) PathLocked(ctx context.Context, lock *namespace.PathLock, p dfs.Path) error {
	mount, rel := s.m.Mounts().Resolve(p)
	if mount == nil || rel == "" {
		return nil
	}

	store, err := s.open(ctx, mount)
	if err == nil {
		_, err = s.syncLocked(ctx, lock, store, p, rel)
	}
	return err
}

// Confirm is like Path, but needs only one request for an entry that is unchanged. In return, it
// does not notice if keys appear below the name of an object, and does not load the ancestors of a
// missing path.
func (s *Syncer) Confirm(ctx context.Context, p dfs.Path) error {
	return s.syncShared(ctx, syncKey{Target: Target{p, Entry}, confirmOnly: true}, false, s.confirm)
}

// ConfirmNow is like Confirm, with the guarantee of SyncNow.
func (s *Syncer) ConfirmNow(ctx context.Context, p dfs.Path) error {
	return s.syncShared(ctx, syncKey{Target: Target{p, Entry}, confirmOnly: true}, true, s.confirm)
}

// confirm implements Confirm. It takes no path lock unless the entry has changed.
func (s *Syncer) confirm(ctx context.Context, p dfs.Path) error {
	mount, rel := s.m.Mounts().Resolve(p)
	n, _, _, _ := s.m.Peek(p)
	if n == nil {
		return s.lookUp(ctx, p, false)
	}
	if mount == nil || rel == "" || n.Persist != dfs.Persisted {
		return s.syncPath(ctx, p)
	}

	store, err := s.open(ctx, mount)
	if err != nil {
		return err
	}

	began := s.h.Now()
	entry, err := ufs.StatAs(ctx, store, rel, n.IsDir())
	if err != nil && !isAbsent(err) {
		return dfs.Wrap(err, "look up in the under store", string(p))
	}

	n, _, _, _ = s.m.Peek(p)
	if err != nil || n == nil || namespace.Differs(n, &entry) {
		return s.syncPath(ctx, p)
	}

	// In an object store, an entry proves all there is to know about the directories above it.
	for dir := p.Parent(); !mount.POSIX && dir != mount.Path; dir = dir.Parent() {
		s.MarkSynced(Target{dir, Entry}, began)
	}
	return nil
}

// ListOptions are the options of List.
type ListOptions struct {
	// MaxEntries, if not 0, ends the listing after about this many entries. What it has loaded
	// stays.
	MaxEntries int
	// OnlyUnknown leaves known entries and loaded directories as they are, as dfs.SyncNever
	// requires.
	OnlyUnknown bool
}

// List syncs the children or the tree of a known directory. It returns the number of entries that
// it has listed, and whether those were all. Unlike Children it takes no path lock, so it delays no
// other operation.
func (s *Syncer) List(ctx context.Context, target Target, o ListOptions) (entries int, complete bool, err error) {
	dir := target.Path
	mount, rel := s.m.Mounts().Resolve(dir)
	if mount == nil {
		return 0, true, nil
	}

	store, err := s.open(ctx, mount)
	if err != nil {
		return 0, false, err
	}

	if n, _, _, _ := s.m.Peek(dir); n != nil && n.Persist != dfs.Persisted { // It may be another program's by now.
		if err := s.syncPath(ctx, dir); err != nil {
			return 0, false, err
		}
	}

	t := &treeSync{
		s: s, mountID: mount.ID, store: store, root: dir, rel: rel, shallow: target.Scope == Children,
		maxEntries: o.MaxEntries, onlyUnknown: o.OnlyUnknown, progress: &Progress{path: dir},
	}

	err = t.run(ctx, false)
	switch {
	case errors.Is(err, errPaused):
		return t.entries, false, nil
	case o.OnlyUnknown: // A known directory stays, even if the under store no longer has it.
	case isAbsent(err):
		return 0, true, s.listingIsGone(ctx, dir)
	case err == nil && t.entries == 0: // The flat listing of a missing directory is empty.
		return 0, true, s.syncPath(ctx, dir)
	}
	return t.entries, err == nil, dfs.Wrap(err, "list the under store", string(dir))
}

// syncPath syncs one path and, where needed, its ancestors up to the root of the mount.
func (s *Syncer) syncPath(ctx context.Context, p dfs.Path) error { return s.lookUp(ctx, p, true) }

// lookUp implements syncPath. If an object store lacks p, lookUp syncs the unknown ancestors only
// if loadAncestors is set. It releases each path lock before taking the next, because locks on a
// path and its parent conflict.
func (s *Syncer) lookUp(ctx context.Context, p dfs.Path, loadAncestors bool) error {
	mount, rel := s.m.Mounts().Resolve(p)
	if mount == nil || (rel == "" && !mount.POSIX) {
		return nil
	}

	store, err := s.open(ctx, mount)
	if err != nil {
		return err
	}

	if rel == "" {
		return s.syncMountPoint(ctx, store, p)
	}

	lock, err := s.e.LockForSync(ctx, p)
	if err != nil {
		return err
	}

	known, err := s.syncLocked(ctx, lock, store, p, rel)
	lock.Unlock()

	if errors.Is(err, errParentUnknown) {
		if err := s.syncPath(ctx, p.Parent()); err != nil {
			return err
		}
		if n, _, _, err := s.m.Peek(p.Parent()); err != nil || n == nil || n.Persist != dfs.Persisted {
			return nil // The parent has just disappeared from the under store, or is not a directory.
		}
		return s.syncPath(ctx, p)
	}

	if err != nil || known {
		return err
	}

	blocked := s.belowFile(p)
	if !blocked && !loadAncestors && !mount.POSIX {
		return nil
	}

	if err := s.syncPath(ctx, p.Parent()); err != nil { // The parent may be new too.
		return err
	}
	if blocked && !s.belowFile(p) {
		return s.syncPath(ctx, p) // An ancestor that was a file is now a directory.
	}
	return nil
}

// errParentUnknown means that an entry cannot be added before its parent has been loaded with the
// store's owner and mode.
var errParentUnknown = errors.New("the parent directory is not loaded")

// belowFile reports whether an ancestor of p is a file in the namespace.
func (s *Syncer) belowFile(p dfs.Path) bool {
	_, _, _, err := s.m.Peek(p)
	return dfs.IsKind(err, dfs.NotDirectory)
}

// isFile reports whether p or one of its ancestors is a file in the namespace.
func (s *Syncer) isFile(p dfs.Path) bool {
	n, _, _, err := s.m.Peek(p)
	return (n != nil && !n.IsDir()) || dfs.IsKind(err, dfs.NotDirectory)
}

// syncLocked syncs p under a path lock. It returns false if the caller must sync p's parent, which
// happens in two cases. Either the under store lacks p and the namespace lacks p's parent, or an
// ancestor of p is a file in the namespace.
func (s *Syncer) syncLocked(
	ctx context.Context, lock *namespace.PathLock, store ufs.Store, p dfs.Path, rel string,
) (bool, error) {
	entry, err := statVisible(ctx, store, rel)
	gone := dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
	if err != nil && !gone {
		return true, dfs.Wrap(err, "look up in the under store", string(p))
	}

	n, parent, missing, err := s.m.Peek(p)
	if dfs.IsKind(err, dfs.NotDirectory) {
		return false, nil // An ancestor is a file in the namespace and must be synced first.
	}
	if err != nil {
		return true, err
	}
	if gone && n == nil {
		return missing <= 1, nil
	}
	if (missing > 1 && entry.Owner != "") || (!gone && parent.Persist != dfs.Persisted && (n == nil || n.IsDir())) {
		return true, errParentUnknown
	}

	if contradicts(n, parent, entry, gone) {
		s.NoteChange(p.Parent(), n == nil)
	} else if n == nil {
		s.noteFirstSight(p.Parent(), entry)
	}

	entry.Name = p.Name()
	if err := s.removeDescendants(ctx, lock, p, n, entry); err != nil {
		return true, err
	}

	changed, err := s.e.SyncChildren(ctx, lock, p.Parent(), []namespace.SyncEntry{{Entry: entry, Gone: gone}},
		false, s.onRemoved)
	if changed > 0 {
		s.markChanged(p.Parent())
	}
	return true, err
}

// checkVisible returns NotFound for a path in a snapshot repository, which a sync must never load.
func checkVisible(rel string) error {
	if ufs.InRepository(rel) {
		return dfs.Errorf(dfs.NotFound, "look up", rel, "the name %s is reserved", ufs.SnapshotRepository)
	}
	return nil
}

// statVisible is like store.Stat, but finds nothing in a snapshot repository.
func statVisible(ctx context.Context, store ufs.Store, rel string) (ufs.Entry, error) {
	if err := checkVisible(rel); err != nil {
		return ufs.Entry{}, err
	}
	return store.Stat(ctx, rel)
}

// syncChildren syncs the children of a directory with a listing.
func (s *Syncer) syncChildren(ctx context.Context, dir dfs.Path) error {
	mount, rel := s.m.Mounts().Resolve(dir)
	if mount == nil {
		return nil
	}

	store, err := s.open(ctx, mount)
	if err != nil {
		return err
	}

	// Sync the directory itself first if its owner and mode are unknown, or if it may be new in the
	// under store.
	if n, _, _, _ := s.m.Peek(dir); (n == nil && mount.POSIX) || (n != nil && n.IsDir() && n.Persist != dfs.Persisted) {
		if err := s.syncPath(ctx, dir); err != nil {
			return err
		}
	}

	if s.isFile(dir) {
		// The namespace has a file at this path, which may have become a directory in the under
		// store. Sync the path before listing it.
		if err := s.syncPath(ctx, dir); err != nil || s.isFile(dir) {
			return err
		}
	}

	t := &treeSync{
		s: s, mountID: mount.ID, store: store, root: dir, rel: rel, shallow: true, progress: &Progress{path: dir},
	}
	return t.runOnDirectory(ctx, true)
}

// runOnDirectory is like run, and also syncs a root that the under store no longer has. If that
// finds the root again, it repeats the listing, because the known entries are from before.
func (t *treeSync) runOnDirectory(ctx context.Context, lock bool) error {
	for range maxOutdated {
		if err := t.run(ctx, lock); !isAbsent(err) {
			return dfs.Wrap(err, "list the under store", string(t.root))
		}
		if err := t.s.listingIsGone(ctx, t.root); err != nil {
			return err
		}
		if n, _, _, _ := t.s.m.Peek(t.root); n == nil || !n.IsDir() || n.Persist != dfs.Persisted {
			break
		}
	}
	return nil
}

// listingIsGone handles a directory that its under store no longer has.
func (s *Syncer) listingIsGone(ctx context.Context, dir dfs.Path) error {
	mount, rel := s.m.Mounts().Resolve(dir)
	if mount != nil && rel == "" {
		return dfs.Errorf(dfs.UnderStore, "list the under store", string(dir),
			"the root of the mount at %s is missing in its store: is its disk mounted? The cached metadata is kept",
			mount.Path)
	}
	return s.syncPath(ctx, dir)
}
