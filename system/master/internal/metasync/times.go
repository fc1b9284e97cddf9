package metasync

import (
	"math"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/internal/mounttable"
)

// Scope is what one sync compares with the under store.
type Scope uint8

// The scopes of a sync.
const (
	Entry    Scope = iota // the path itself
	Children              // the entries of a directory, but not its own attributes
	Tree                  // all descendants of a directory within its mount
)

// Target identifies a sync.
type Target struct {
	Path  dfs.Path
	Scope Scope
}

// Query describes the metadata that a read needs.
type Query struct {
	Path     dfs.Path
	Children bool          // the read is a listing of Path
	Interval time.Duration // may be dfs.SyncAuto or dfs.SyncNever
	// Since, if not zero, excludes the syncs that began earlier, even within the interval.
	Since time.Time
	// Snapshots means that Path is a repository of dataset snapshots, or a name in one. No listing
	// covers those.
	Snapshots bool
}

// Target returns the smallest sync that answers q.
func (q Query) Target() Target {
	if q.Children {
		return Target{q.Path, Children}
	}
	return Target{q.Path, Entry}
}

// directory returns the directory whose entries q is about.
func (q Query) directory() dfs.Path {
	if q.Children {
		return q.Path
	}
	return q.Path.Parent()
}

// Validity is how much longer metadata may be used without a sync.
type Validity struct {
	Left time.Duration // 0 if a sync is due
	// UntilRefresh is the part of Left after which a read should start a sync in the background, so
	// that later reads need not wait for one.
	UntilRefresh time.Duration
}

// Forever is the validity of metadata that is never synced.
var Forever = Validity{math.MaxInt64, math.MaxInt64}

// Due reports whether the metadata must be synced before it is used.
func (v Validity) Due() bool { return v.Left == 0 }

// Expiring reports whether the metadata is due or will be soon.
func (v Validity) Expiring() bool { return v.UntilRefresh == 0 }

// maxMoves is the number of remembered moves at which all times are forgotten.
var maxMoves = host.NewLimit("metasync.maxMoves", 65_536, 1)

// maxOutdatedDirectories limits Times.outdated. At the limit, every directory becomes due once.
var maxOutdatedDirectories = host.NewLimit("metasync.maxOutdatedDirectories", 262_144, 2)

// maxSyncTimes limits the times of entries, and separately those of listings. A forgotten time
// costs one extra sync.
var maxSyncTimes = host.NewLimit("metasync.maxSyncTimes", 400_000, 2)

// Times records when parts of the namespace last matched their under stores. A new leader has only
// the times of directory listings, which it reads on demand (saved.go). It is safe for concurrent
// use.
type Times struct {
	h      host.Host
	mounts func() *mounttable.Table

	mu       sync.Mutex
	entries  flow.RecentMap[dfs.Path, time.Time]
	listings flow.RecentMap[Target, listingTime]
	unsaved  map[dfs.Path]bool      // the directories whose listings have changed since SaveTimes
	moves    map[dfs.Path]time.Time // earlier times at or below these paths describe other entries
	created  time.Time
	reset    time.Time // syncs that began earlier are not recorded

	// outdated has when a sync of only a part of a directory last found a difference. No earlier sync
	// vouches for its entries. allOutdated stands for the times that have been forgotten.
	outdated    map[dfs.Path]time.Time
	allOutdated time.Time
}

// listingTime describes the last complete listing of a directory or tree.
type listingTime struct {
	began          time.Time
	took           time.Duration
	unchangedSince time.Time // no sync has found a difference since then
}

// newTimes returns Times in which everything is due.
func newTimes(h host.Host, mounts func() *mounttable.Table) *Times {
	return &Times{
		h: h, mounts: mounts, created: h.Now(),
		moves: map[dfs.Path]time.Time{}, unsaved: map[dfs.Path]bool{}, outdated: map[dfs.Path]time.Time{},
		entries:  flow.RecentMap[dfs.Path, time.Time]{Limit: maxSyncTimes.On(h)},
		listings: flow.RecentMap[Target, listingTime]{Limit: maxSyncTimes.On(h)},
	}
}

// Validity returns how much longer the metadata of q may be used. It takes the best of all syncs
// that cover q: of the path itself, of its directory, and of the trees above it.
func (t *Times) Validity(q Query) Validity {
	mount, _ := t.mounts().Resolve(q.Path)
	if mount == nil || mount.IntervalFor(q.Interval) < 0 {
		return Forever
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	best := bestValidity{
		now: t.h.Now(), moved: t.movedLocked(q.Path),
		interval: mount.IntervalFor(q.Interval), grows: q.Interval == dfs.SyncAuto,
	}

	best.excludeBefore(q.Since)
	best.excludeBefore(t.outdatedLocked(q.directory()))

	if q.Snapshots {
		at := t.entries.Get(q.Path)
		best.add(listingTime{began: at, unchangedSince: at})
		return best.Validity
	}

	dir := q.Path
	if q.Children || !mount.POSIX { // In an object store, a directory has no attributes of its own.
		best.add(t.listings.Get(Target{dir, Children}))
	}

	if !q.Children {
		at := t.entries.Get(q.Path)
		best.add(listingTime{began: at, unchangedSince: at})
		if dir == mount.Path {
			return best.Validity
		}

		dir = dir.Parent()
		best.add(t.listings.Get(Target{dir, Children}))
	}

	return t.addTreesLocked(best, dir, mount)
}

// TreeValidity returns how much longer the metadata of all descendants of dir within mount may be
// used, with the mount's own interval. dir must be in mount.
func (t *Times) TreeValidity(dir dfs.Path, mount *mounttable.Mount) Validity {
	if mount.Interval() < 0 {
		return Forever
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	best := bestValidity{
		now: t.h.Now(), moved: t.movedLocked(dir),
		interval: mount.Interval(),
	}
	return t.addTreesLocked(best, dir, mount)
}

// addTreesLocked returns the best of best and the listings of the trees at and above dir.
func (t *Times) addTreesLocked(best bestValidity, dir dfs.Path, mount *mounttable.Mount) Validity {
	for ; ; dir = dir.Parent() {
		best.add(t.listings.Get(Target{dir, Tree}))
		if dir == mount.Path {
			return best.Validity
		}
	}
}

// movedLocked returns when p or one of its ancestors was last the target of a move.
func (t *Times) movedLocked(p dfs.Path) (last time.Time) {
	for ; len(t.moves) > 0 && !p.IsRoot(); p = p.Parent() {
		if at := t.moves[p]; at.After(last) {
			last = at
		}
	}
	return last
}

// bestValidity is the longest validity that several syncs give.
type bestValidity struct {
	Validity
	now, moved time.Time
	interval   time.Duration
	grows      bool
}

// excludeBefore makes add ignore the syncs that began before t.
func (b *bestValidity) excludeBefore(t time.Time) {
	if t.After(b.moved) {
		b.moved = t
	}
}

// add takes one more sync into account.
func (b *bestValidity) add(l listingTime) {
	if l.began.IsZero() || l.began.Before(b.moved) || l.began.After(b.now) { // The clock may have been set back.
		return
	}

	interval := b.interval
	if b.grows {
		interval = min(max(l.began.Sub(l.unchangedSince), interval), dfs.MaxAutoSync)
	}

	// Leave time for a listing that is twice as slow as the last one.
	ahead := min(max(interval/4, 2*l.took), interval/4*3)
	left := interval - b.now.Sub(l.began)
	b.Left = max(b.Left, left)
	b.UntilRefresh = max(b.UntilRefresh, left-ahead)
}

// MarkSynced records that target matched the under store at the time began, at which the request to
// the store was sent.
func (t *Times) MarkSynced(target Target, began time.Time) {
	now := t.h.Now()
	t.mu.Lock()
	defer t.mu.Unlock()

	if began.Before(t.reset) && !t.reset.After(now) {
		return
	}
	if target.Scope == Entry {
		t.entries.Put(target.Path, began)
		return
	}

	l := t.listings.Get(target)
	if l.began.IsZero() || l.began.Before(t.movedLocked(target.Path)) {
		l.unchangedSince = began
	} else if l.began.After(began) && !l.began.After(now) {
		return // A later listing has finished first.
	}

	l.began, l.took = began, now.Sub(began)
	t.putListingLocked(target, l)
}

func (t *Times) putListingLocked(target Target, l listingTime) {
	t.listings.Put(target, l)
	mount, _ := t.mounts().Resolve(target.Path)
	if target.Scope == Children && t.keepsTimes(mount) && len(t.unsaved) < maxUnsaved.On(t.h) {
		t.unsaved[target.Path] = true
	}
}

// markChanged records that a sync has found a difference in dir, which ends the growth of the
// intervals that cover dir.
func (t *Times) markChanged(dir dfs.Path) {
	now := t.h.Now()
	t.mu.Lock()
	defer t.mu.Unlock()

	restart := func(target Target) {
		if l := t.listings.Get(target); !l.began.IsZero() {
			l.unchangedSince = now
			t.putListingLocked(target, l)
		}
	}

	restart(Target{dir, Children})
	for ; ; dir = dir.Parent() {
		restart(Target{dir, Tree})
		if dir.IsRoot() {
			return
		}
	}
}

// markOutdated makes the entries of dir due whose syncs began before the given time. It returns
// false if an earlier call has covered more.
func (t *Times) markOutdated(dir dfs.Path, before time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()

	if before.Before(t.outdatedLocked(dir)) {
		return false
	}

	if len(t.outdated) >= maxOutdatedDirectories.On(t.h) {
		clear(t.outdated)
		t.allOutdated = t.h.Now()
	}

	t.outdated[dir] = before
	target := Target{dir, Children}
	if l := t.listings.Get(target); !l.began.IsZero() {
		t.putListingLocked(target, l) // Its logged time must go.
	}
	return true
}

// outdatedLocked returns the time before which no sync vouches for the entries of dir.
func (t *Times) outdatedLocked(dir dfs.Path) time.Time {
	now := t.h.Now()
	if t.allOutdated.After(now) { // The clock has been set back.
		t.allOutdated = now
	}
	if t.outdated[dir].After(now) {
		t.outdated[dir] = now
	}

	if at := t.outdated[dir]; at.After(t.allOutdated) {
		return at
	}
	return t.allOutdated
}

// MarkMoved records that a directory is about to be moved to p, so that no earlier sync at or above
// p vouches for its contents.
func (t *Times) MarkMoved(p dfs.Path) {
	now := t.h.Now()
	t.mu.Lock()
	defer t.mu.Unlock()

	if len(t.moves) >= maxMoves.On(t.h) {
		t.resetLocked(now)
	}
	t.moves[p] = now
}

// Reset forgets all sync times, so that every path is due for a sync.
func (t *Times) Reset() {
	now := t.h.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.resetLocked(now)
}

func (t *Times) resetLocked(now time.Time) {
	t.entries.Clear()
	t.listings.Clear()
	clear(t.moves)
	t.reset = now
}
