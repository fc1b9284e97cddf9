// Package metasync synchronizes the namespace with the under stores. It loads metadata on first
// access, and compares it again once its mount's sync interval has passed. This package decides
// when to query the under store; namespace.Evaluator decides how to apply the differences.
//
// Path syncs one path, Children one directory and Load a tree. Concurrent callers of Path or
// Children for the same target share one sync.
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
	"math"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// Limits of a Syncer.
const (
	batchEntries     = 250     // children per journal entry
	maxConcurrent    = 16      // concurrent syncs per mount
	maxLargeListings = 2       // concurrent listings with large chunks, which take about 100 MB each
	maxSyncTimes     = 500_000 // paths and directory listings whose last sync time is recorded
)

// Never is the sync interval that loads metadata once and never compares it again.
const Never = dfs.SyncNever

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
	h             host.Host
	m             *namespace.StateMachine
	e             *namespace.Evaluator
	open          func(context.Context, *mounttable.Mount) (ufs.Store, error)
	onRemoved     namespace.Removed
	largeListings *host.Semaphore

	mu       sync.Mutex
	synced   map[target]time.Time
	inFlight *flow.Singleflight[target, struct{}]
	slots    map[dfs.MountID]*host.Semaphore // per mount, so that a hung under store does not delay others
}

// New returns a Syncer. open returns a mount's under store. onRemoved is called for each file that
// a sync removes.
func New(h host.Host, m *namespace.StateMachine, e *namespace.Evaluator,
	open func(context.Context, *mounttable.Mount) (ufs.Store, error), onRemoved namespace.Removed) *Syncer {
	return &Syncer{h: h, m: m, e: e, open: open, onRemoved: onRemoved, slots: map[dfs.MountID]*host.Semaphore{},
		synced: map[target]time.Time{}, inFlight: flow.NewSingleflight[target, struct{}](h),
		largeListings: host.NewSemaphore(h, maxLargeListings)}
}

// Due reports whether p, or its children, must be synced again before they are served.
func (s *Syncer) Due(p dfs.Path, children bool, interval time.Duration) bool {
	if interval < 0 {
		return false
	}
	if interval == 0 {
		return true
	}
	at := s.lastSync(p, children)
	since := s.h.Now().Sub(at)
	return at.IsZero() || since >= interval || since < 0 // The clock may have been set back.
}

// lastSync returns when p or its children were last compared, or the zero time. Listing a directory
// also compares each of its children, except for mount points.
func (s *Syncer) lastSync(p dfs.Path, children bool) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.synced[target{p, children}]
	if !children && s.m.Mounts().At(p) == nil {
		if listed := s.synced[target{p.Parent(), true}]; listed.After(at) {
			return listed
		}
	}
	return at
}

// MarkSynced records that p, or its children, matched the under store at time at.
func (s *Syncer) MarkSynced(p dfs.Path, children bool, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recordLocked(target{p, children}, at)
}

// Reset forgets all sync times, so that every path is due for a sync.
func (s *Syncer) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.synced)
}

// TimeUntilDue returns the time until p, or its children, must be synced again. It returns 0 if a
// sync is due.
func (s *Syncer) TimeUntilDue(p dfs.Path, children bool, interval time.Duration) time.Duration {
	if interval < 0 {
		return math.MaxInt64
	}
	return min(max(interval-s.h.Now().Sub(s.lastSync(p, children)), 0), interval)
}

// Path loads or syncs one path, along with any unknown ancestors. It is not an error if the under
// store does not have the path.
func (s *Syncer) Path(ctx context.Context, p dfs.Path) error {
	return s.syncShared(ctx, target{p, false}, false, s.syncPath)
}

// Children loads or syncs the direct children of a directory. A directory that is missing from the
// under store is removed. If the root of the mount is missing, Children returns UnderStore and
// removes nothing, because the cause may be an unmounted disk.
func (s *Syncer) Children(ctx context.Context, p dfs.Path) error {
	return s.syncShared(ctx, target{p, true}, false, s.syncChildren)
}

// SyncNow is like Path or Children, but guarantees that the under store is queried after the call
// begins, as a sync interval of 0 requires.
func (s *Syncer) SyncNow(ctx context.Context, p dfs.Path, children bool) error {
	work := s.syncPath
	if children {
		work = s.syncChildren
	}
	return s.syncShared(ctx, target{p, children}, true, work)
}

// syncPath syncs one path and, where needed, its ancestors up to the root of the mount. It releases
// each path lock before taking the next, because locks on a path and its parent conflict.
func (s *Syncer) syncPath(ctx context.Context, p dfs.Path) error {
	mount, rel := s.m.Mounts().Resolve(p)
	if mount == nil || (rel == "" && !mount.POSIX) || ufs.IsStaged(rel) {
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
		if n, _, _, err := s.m.Peek(p.Parent()); err != nil || n == nil {
			return nil // The parent has just disappeared from the under store, or is not a directory.
		}
		return s.syncPath(ctx, p)
	}

	if err != nil || known {
		return err
	}

	blocked := s.belowFile(p)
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
	entry, err := store.Stat(ctx, rel)
	gone := dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
	if err != nil && !gone {
		return true, dfs.Wrap(err, "look up in the under store", string(p))
	}

	n, _, missing, err := s.m.Peek(p)
	if dfs.IsKind(err, dfs.NotDirectory) {
		return false, nil // An ancestor is a file in the namespace and must be synced first.
	}
	if err != nil {
		return true, err
	}
	if gone && n == nil {
		return missing <= 1, nil
	}
	if missing > 1 && entry.Owner != "" {
		return true, errParentUnknown
	}

	entry.Name = p.Name()
	if err := s.removeDescendants(ctx, lock, p, n, entry); err != nil {
		return true, err
	}

	_, err = s.e.SyncChildren(ctx, lock, p.Parent(), []namespace.SyncEntry{{Entry: entry, Gone: gone}},
		false, s.onRemoved)
	return true, err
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
	if err := t.run(ctx, true); !isAbsent(err) {
		return dfs.Wrap(err, "list the under store", string(dir))
	}
	return s.listingIsGone(ctx, dir)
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
