package understore

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// The leader cannot know whether a read is the only one in its directory or the first of thousands.
// So, as in the ski rental problem, it syncs entries one by one until those lookups have cost
// several times as much as a listing, and then lists. Costs are in requests to the store.
const (
	// pageEntries is the number of entries that one request lists.
	pageEntries = 1000
	// lookupsPerPage is the number of lookups that pay for one page of a listing. Cloud stores
	// charge about twelve times as much for a page as for a lookup.
	lookupsPerPage = 4
	// extraTreePages is added to the cost of a tree, so that two listings do not load their
	// siblings.
	extraTreePages = 2

	// Once lookups have paid for the listings of two siblings, each such listing pays for
	// siblingPages of the others, which are then listed at their first lookup. A job reads them
	// alike.
	siblingPages    = 64
	maxSiblingPages = 256

	// A read waits for a listing that will answer it, until that has run for this long. The limit
	// for a directory leaves time for a lookup before stallThreshold. That for a tree is lower,
	// because one of its directories can be listed much sooner. A read does not wait for more
	// than maxAwaitedPages, which take longer than either.
	maxAwaitedPages = 256
	directoryWait   = 7 * time.Second
	treeWait        = 2 * time.Second
)

// maxDemands limits the directories and trees whose lookups are counted.
var maxDemands = host.NewLimit("understore.maxDemands", 200_000, 2)

// demand decides when one listing should replace many lookups. It is safe for concurrent use.
type demand struct {
	h     host.Host
	state *namespace.StateMachine

	mu      sync.Mutex
	targets flow.RecentMap[metasync.Target, *targetDemand]
	prepaid flow.RecentMap[dfs.Path, prepaid] // by parent
}

// prepaid is what the subdirectories of one directory may list without further lookups.
type prepaid struct {
	pages int
	at    time.Time // when a subdirectory last paid for itself
}

// targetDemand is the demand for a listing of one directory or tree.
type targetDemand struct {
	lookupCount
	pages   int           // the size of the last listing, or an estimate if that was cut short
	took    time.Duration // of the last listing
	listed  time.Time     // when the last listing ended, if it was complete
	running *listing      // or nil
}

// lookupCount counts the syncs that a listing would have saved during one sync interval.
type lookupCount struct {
	since           time.Time
	lookups         int
	needed          int      // the lookups at which to estimate the cost again
	first           dfs.Path // the child below which the first lookup was
	severalChildren bool     // there were lookups below several children
}

// listing is a running listing, for which reads can wait.
type listing struct {
	metasync.Target
	pages       int  // the expected size
	onlyUnknown bool // see metasync.ListOptions
	began       time.Time
	done        host.Event
}

// timeout returns how much longer a read should wait for l. It need not be positive.
func (l *listing) timeout(now time.Time) time.Duration {
	switch {
	case l.pages > maxAwaitedPages:
		return 0
	case l.Scope == metasync.Tree:
		return treeWait - now.Sub(l.began).Abs()
	}
	return directoryWait - now.Sub(l.began).Abs()
}

// newDemand returns a demand that has counted nothing.
func newDemand(h host.Host, state *namespace.StateMachine) *demand {
	d := &demand{h: h, state: state}
	d.targets.Limit, d.prepaid.Limit = maxDemands.On(h), maxDemands.On(h)
	return d
}

// usageOf returns the totals below a directory, or false if the namespace has no persisted
// directory at that path.
func (d *demand) usageOf(p dfs.Path) (u namespace.Usage, ok bool) {
	err := d.state.View(func(r inodestore.Reader) error {
		dir, _, _, err := d.state.PeekLocked(p)
		ok = err == nil && dir != nil && dir.IsDir() && dir.Persist == dfs.Persisted
		if ok {
			u, err = namespace.UsageOf(r, dir)
		}
		return err
	})
	return u, ok && err == nil
}

// Wait waits until l has finished, or has run for too long.
func (l *listing) Wait(ctx context.Context, h host.Host) {
	if l.timeout(h.Now()) <= 0 {
		return
	}

	ctx, cancel := h.WithTimeout(ctx, l.timeout(h.Now()))
	defer cancel()
	_ = l.done.Wait(ctx) // The caller checks whether the listing has helped.
}

// candidate is a listing that would answer a query.
type candidate struct {
	metasync.Target
	child dfs.Path // the child of Target.Path at or below which the query is, or ""
}

// candidates returns the listings that would answer q, from the largest to the smallest.
func candidates(q metasync.Query, mount *mounttable.Mount, flat bool) (all []candidate) {
	dir, child := q.Path, dfs.Path("")
	if !q.Children {
		if dir == mount.Path {
			return nil
		}
		dir, child = dir.Parent(), dir
	}

	all = append(all, candidate{metasync.Target{Path: dir, Scope: metasync.Children}, child})
	for ; flat; dir, child = dir.Parent(), dir {
		all = append(all, candidate{metasync.Target{Path: dir, Scope: metasync.Tree}, child})
		if dir == mount.Path {
			break
		}
	}

	slices.Reverse(all)
	return all
}

// Add counts a sync of q, and returns a listing that will answer q, or nil. If started is set, the
// caller must run the listing and call Finish. flat says whether the store has flat listings.
func (d *demand) Add(q metasync.Query, mount *mounttable.Mount, flat bool) (_ *listing, started bool) {
	all := candidates(q, mount, flat)
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	// A listing that takes long must not keep smaller ones from answering sooner.
	var running *listing
	for i, c := range slices.Backward(all) {
		if t := d.targets.Get(c.Target); t != nil && t.running != nil {
			running = t.running
			all = all[i+1:] // Only smaller listings may start.
			break
		}
	}

	if running != nil && running.timeout(now) > 0 {
		return running, false
	}

	for _, c := range all {
		if c.Target == q.Target() {
			continue // The caller lists that directory in any case.
		}

		t := d.count(c, q, mount, now)
		if !t.isUseful(c.Target, q, mount) {
			continue
		}

		if pages, paid := d.pay(c.Target, t, q, now); paid {
			t.running = &listing{
				Target: c.Target, pages: pages, onlyUnknown: mount.IntervalFor(q.Interval) < 0,
				began: now, done: d.h.NewEvent(),
			}
			return t.running, true
		}
	}
	return running, false
}

// Count is like Add for a sync that no listing may replace. It pays for the listings of later bulk
// work.
func (d *demand) Count(q metasync.Query, mount *mounttable.Mount, flat bool) {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	for _, c := range candidates(q, mount, flat) {
		d.count(c, q, mount, now)
	}
}

// pay reports whether the lookups of t, or those of its siblings, pay for a listing of target. If
// so, it returns the expected size.
func (d *demand) pay(target metasync.Target, t *targetDemand, q metasync.Query, now time.Time) (pages int, paid bool) {
	parent := target.Path.Parent()
	siblings := d.prepaid.Get(parent)
	mount, _ := d.state.Mounts().Resolve(target.Path)
	hasSiblings := target.Scope == metasync.Children && mount != nil && target.Path != mount.Path
	recent := hasSiblings && now.Sub(siblings.at).Abs() < dfs.MinAutoSync
	if !recent {
		siblings.pages = 0
	}

	if t.lookups < t.needed && siblings.pages == 0 {
		return 0, false
	}

	pages, possible := d.estimate(target, t.pages, q.Children)
	if !possible {
		t.needed = 2 * t.lookups
		return 0, false
	}

	t.needed = t.lookupsNeeded(target, pages, now)
	switch {
	case t.lookups >= t.needed && recent:
		d.prepaid.Put(parent, prepaid{min(siblings.pages+siblingPages, maxSiblingPages), now})
	case t.lookups >= t.needed && hasSiblings:
		d.prepaid.Put(parent, prepaid{at: now})
	case t.lookups >= t.needed:
	case pages <= siblings.pages:
		d.prepaid.Put(parent, prepaid{siblings.pages - pages, siblings.at})
	default:
		return 0, false
	}
	return pages, true
}

// Announce makes reads wait for a listing of target that the caller is about to run, until it calls
// done.
func (d *demand) Announce(target metasync.Target) (done func()) {
	pages, _ := d.estimate(target, 0, true)
	l := &listing{Target: target, pages: pages, began: d.h.Now(), done: d.h.NewEvent()}
	d.mu.Lock()
	defer d.mu.Unlock()

	t := cmp.Or(d.targets.Get(target), new(targetDemand))
	d.targets.Put(target, t)
	t.running = cmp.Or(t.running, l)

	return func() {
		d.mu.Lock()
		if t.running == l {
			t.running = nil
		}
		d.mu.Unlock()
		l.done.Set()
	}
}

// count adds a sync of q to the count of c.
func (d *demand) count(c candidate, q metasync.Query, mount *mounttable.Mount, now time.Time) *targetDemand {
	t := d.targets.Get(c.Target)
	if t == nil {
		t = new(targetDemand)
	}
	d.targets.Put(c.Target, t)

	period := mount.IntervalFor(q.Interval)
	if period < 0 {
		period = dfs.MaxAutoSync
	}
	if now.Sub(t.since).Abs() > period {
		t.lookupCount = lookupCount{since: now, needed: 2}
	}

	t.lookups++
	if q.Children { // Listing a directory costs as much as lookupsPerPage lookups.
		t.lookups += lookupsPerPage - 1
	}

	t.first = cmp.Or(t.first, c.child)
	t.severalChildren = t.severalChildren || (c.child != "" && c.child != t.first)
	return t
}

// isUseful reports whether a listing of target could save requests at all.
func (t *targetDemand) isUseful(target metasync.Target, q metasync.Query, mount *mounttable.Mount) bool {
	longest := mount.IntervalFor(q.Interval)
	if q.Interval == dfs.SyncAuto {
		longest = dfs.MaxAutoSync
	}

	expiresAtOnce := longest >= 0 && t.took > longest/2
	return !expiresAtOnce && (t.severalChildren || target.Scope == metasync.Children)
}

// lookupsNeeded returns the number of lookups that pay for a listing of the given size. A listing
// that demand has paid for recently needs only as many lookups as it has pages, plus one.
func (t *targetDemand) lookupsNeeded(target metasync.Target, pages int, now time.Time) int {
	if target.Scope == metasync.Tree {
		pages += extraTreePages
	}
	if !t.listed.IsZero() && now.Sub(t.listed).Abs() < dfs.MaxAutoSync {
		return pages + 1
	}
	return pages * lookupsPerPage
}

// estimate returns the size of a listing of target in pages, which is at least known. It returns
// false if target cannot be listed, or is a tree whose directories are as cheap to list one by one.
// If listing is set, the caller will soon know the size of a directory, so no tree is listed on a
// guess.
func (d *demand) estimate(target metasync.Target, known int, listing bool) (pages int, possible bool) {
	u, ok := d.usageOf(target.Path)
	if !ok {
		return 0, false
	}

	entries := u.Files
	if target.Scope == metasync.Children && u.Directories > 0 {
		entries = 0 // The totals do not tell how many of the files are children.
	}

	if loaded := u.Directories - u.Unloaded; target.Scope == metasync.Tree && loaded > 0 {
		entries += u.Unloaded * (u.Files / loaded) // Assume that the other directories are alike.
	} else if target.Scope == metasync.Tree && listing {
		return 0, false
	}

	pages = max(pagesOf(int(entries)), known)
	return pages, target.Scope == metasync.Children || int64(2*pages) <= u.Directories+1
}

// pagesOf returns the number of requests that list the given number of entries.
func pagesOf(entries int) int { return max((entries+pageEntries-1)/pageEntries, 1) }

// maxEntries returns the size at which to give up l, because its estimate was far too low.
func (l *listing) maxEntries() int { return 2 * l.pages * pageEntries }

// Finish records the outcome of l, and wakes its waiters. A listing that has failed has 0 entries.
func (d *demand) Finish(l *listing, entries int, complete bool, took time.Duration) {
	now := d.h.Now()
	d.mu.Lock()
	t := &targetDemand{pages: l.pages}
	switch {
	case complete:
		t.pages = pagesOf(entries)
		t.took = took
		t.listed = now
	case entries > l.maxEntries():
		t.pages = 2 * pagesOf(entries)
	}

	d.targets.Put(l.Target, t)
	d.mu.Unlock()

	l.done.Set()
}
