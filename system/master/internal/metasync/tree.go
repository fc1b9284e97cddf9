package metasync

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// smallChunk is the number of entries in a chunk that is listed under a path lock or covers one
// directory.
const smallChunk = 10_000

// largeChunk makes a sorted table of about 2.5 MB. Such a chunk continues to the end of a
// directory, but grows by at most 25% to reach it.
var largeChunk = host.NewLimit("metasync.largeChunk", 128<<10, 3)

// A listing that is outdated lockAfter times in a row takes a path lock, and gives up after
// maxOutdated times.
const (
	lockAfter   = 2
	maxOutdated = 10
)

var probeOutdated = host.NewProbe("a listing is outdated by a concurrent change")

// errPaused ends a listing that has reached its limit of time or entries.
var errPaused = errors.New("the listing is paused")

// treeSync merges the under store's listing of one directory, or of its whole tree, into the
// namespace. It lists one chunk while it merges the previous one.
type treeSync struct {
	s       *Syncer
	mountID dfs.MountID
	store   ufs.Store
	root    dfs.Path
	rel     string // the path of root in store
	shallow bool
	// inventory, if not nil, replaces the listing. It is sorted by key, and may be incomplete.
	inventory   []ufs.Entry
	user        *namespace.Request // if not nil, directories that this user may not list are skipped
	until       time.Time          // if not zero, when to pause
	onlyUnknown bool               // see ListOptions
	maxEntries  int                // if not zero, pause after more entries than this
	part        *Part              // nil unless the listing is for SyncPart

	cursor   string // the last key that was merged
	entries  int    // the number of entries listed so far
	progress *Progress
}

// run merges the keys after t.cursor. It returns errPaused if it stopped at one of its limits, and
// the under store's error if the root cannot be listed. With lock, it lists the first chunk under a
// path lock.
func (t *treeSync) run(ctx context.Context, lock bool) error {
	began := t.s.h.Now()
	whole := t.cursor == "" && t.inventory == nil && !t.onlyUnknown && t.part.prefix() == ""
	for outdated := 0; ; {
		before := t.cursor
		err := t.attempt(ctx, lock || outdated >= lockAfter)
		if err == nil && whole && t.progress.SkippedCount == 0 {
			t.markSynced(began)
		}
		if !errors.Is(err, namespace.ErrListingOutdated) {
			return err
		}

		probeOutdated.Reached(t.s.h)
		if t.cursor != before {
			outdated = 0
		}

		outdated++
		if outdated == maxOutdated {
			return dfs.Errorf(dfs.Conflict, "sync", string(t.root),
				"its directories keep being renamed or removed: try again")
		}
	}
}

// markSynced records a listing that has covered everything. Merges record only small directories.
func (t *treeSync) markSynced(began time.Time) {
	t.s.MarkSynced(Target{t.root, Children}, began)
	if !t.shallow {
		t.s.MarkSynced(Target{t.root, Tree}, began)
	}
}

// attempt lists and merges under one namespace.Watch.
func (t *treeSync) attempt(ctx context.Context, lock bool) (err error) {
	a := &attempt{treeSync: t, chunker: newChunker(t.root, t.cursor, t.shallow, t.inventory != nil)}
	if lock {
		a.lock, err = t.s.e.LockForListing(ctx, t.root)
		if err != nil {
			return err
		}
		defer a.unlock()
	}

	var only dfs.InodeID
	if root, _, _, _ := t.s.m.Peek(t.root); root != nil && t.shallow {
		only = root.ID
	}

	a.watch, err = t.s.e.Watch(ctx, only)
	if err != nil {
		return err
	}
	defer a.watch.Close()

	if mount, _ := t.s.m.Mounts().Resolve(t.root); mount == nil || mount.ID != t.mountID {
		return dfs.Errorf(dfs.Conflict, "sync", string(t.root), "its under store was unmounted or replaced: try again")
	}

	a.ctx = ctx
	a.began = t.s.h.Now()
	a.merging = host.NewGroup(t.s.h, 1)
	a.chunkEntries = largeChunk.On(t.s.h)
	defer func() {
		if a.large {
			t.s.largeListings.Release(t.mountID, 1)
		}
	}()

	if err = a.list(); err == nil || errors.Is(err, errPaused) {
		return cmp.Or(a.cut(err == nil, false), err)
	}
	return cmp.Or(a.merging.Wait(context.Background()), err) // The merge observes ctx itself.
}

// attempt is the state of treeSync.attempt.
type attempt struct {
	*treeSync
	ctx          context.Context
	lock         *namespace.PathLock // nil after the first chunk
	watch        *namespace.Watch
	began        time.Time
	chunker      *chunker
	chunkEntries int
	skipped      []error     // why directories of the current chunk were skipped
	merging      *host.Group // merges the previous chunk
	large        bool        // it counts against Syncer.largeListings
	synced       int         // directories whose sync time was recorded; used only by merges
}

// unlock releases the path lock, if it is held.
func (a *attempt) unlock() {
	if a.lock != nil {
		a.lock.Unlock()
		a.lock = nil
	}
}

// list passes the keys after the cursor to visit.
func (a *attempt) list() error {
	if err := checkVisible(a.rel); err != nil {
		return err
	}

	if a.inventory != nil {
		var rest []ufs.Entry
		for _, e := range a.inventory {
			if e.Name > a.cursor {
				rest = append(rest, e)
			}
		}
		return a.visit(rest)
	}

	err := ufs.TreeListing{
		Host: a.s.h, Store: a.store, Dir: a.rel, Shallow: a.shallow, Visit: a.visit,
		Prefix: a.part.prefix(), Splits: a.splits(),
		Skip: func(key string, err error) {
			// A directory that has vanished since its parent was listed counts as empty. Skipping
			// it would keep files that were removed long ago, in a tree that is marked as synced.
			if !isAbsent(err) {
				a.chunker.skip(key)
				a.skipped = append(a.skipped, dfs.Wrap(err, "list", string(a.root.Join(key[:len(key)-1]))))
			}
		},
	}.Run(a.ctx, a.cursor)

	if n, _, _, _ := a.s.m.Peek(a.root); isAbsent(err) && a.rel != "" && n != nil && n.Persist != dfs.Persisted {
		return nil // The directory exists only in the namespace.
	}
	return err
}

// visit adds a page of the listing to the chunk, and merges the chunk whenever it is full.
func (a *attempt) visit(page []ufs.Entry) error {
	c := a.chunker
	for i := range page {
		if page[i].Name < c.last && page[i].Unmappable == "" { // The merge would take files for missing.
			return dfs.Errorf(dfs.UnderStore, "list", string(a.root),
				"the store listed %q after %q: Forebay needs a store that lists in ascending order",
				page[i].Name, c.last)
		}

		limit := a.chunkEntries
		if a.shallow || a.lock != nil {
			limit = min(limit, smallChunk)
		}

		if left := c.leave(page[i].Name); (c.entries >= limit && (left || limit <= smallChunk)) ||
			c.entries >= limit+limit/4 {
			if err := a.cut(false, true); err != nil {
				return err
			}
		}
		c.add(&page[i])
	}

	if c.entries > smallChunk && !a.large {
		if err := a.s.largeListings.Acquire(a.ctx, a.mountID, 1); err != nil {
			return err
		}
		a.large = true
	}

	a.entries += len(page)
	late := !a.until.IsZero() && a.s.h.Now().After(a.until)
	tooMany := a.maxEntries > 0 && a.entries > a.maxEntries
	if (late || tooMany) && c.last != c.first {
		return errPaused
	}
	return nil
}

// cut merges the current chunk after the previous one. end means that it is the last of the
// listing. If background is set, the merge may still be running when cut returns.
func (a *attempt) cut(end, background bool) error {
	if err := a.merging.Wait(context.Background()); err != nil {
		return err
	}

	m := &merge{attempt: a, lock: a.lock}
	m.done.Skipped, a.skipped = a.skipped, nil
	last, chunk := a.chunker.last, a.chunker.cut(end)
	a.part.restrict(chunk)

	run := func() error {
		if err := m.run(chunk); err != nil {
			return err
		}
		a.cursor = last
		a.progress.add(&m.done)
		return nil
	}

	if background && a.lock == nil {
		return a.merging.Go(a.ctx, "merge-listing", run)
	}
	defer a.unlock()
	return run()
}

// isAbsent reports whether err means that a store has no directory at a path.
func isAbsent(err error) bool {
	return dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory)
}
