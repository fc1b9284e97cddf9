package understore

import (
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/internal/metasync"
	"github.com/forebay/forebay/system/master/internal/mounttable"
)

// Limits on the background syncs of one under-store mount. Beyond them, reads sync what they need
// when it is due.
const (
	maxRefreshes       = 256  // waiting or running calls of inBackground
	maxQueuedListings  = 4096 // waiting or running listings
	maxRunningListings = 16   // running listings
)

// Doctor gives advice if more than half of a mount's reads, and at least minAdvisedReads, have
// waited for a revalidation in the last one or two periods.
const (
	advicePeriod    = 5 * time.Minute
	minAdvisedReads = 100
)

var probeBulkSync = host.NewProbe("a listing replaces the lookups of many reads")

// mountActivities holds a mountActivity for each mount, so that a hung store delays no other.
type mountActivities struct {
	h      host.Host
	mounts func() *mounttable.Table

	mu   sync.Mutex
	byID map[dfs.MountID]*mountActivity
}

func (all *mountActivities) of(id dfs.MountID) *mountActivity {
	all.mu.Lock()
	defer all.mu.Unlock()

	if all.byID[id] == nil {
		mounts := all.mounts()
		maps.DeleteFunc(all.byID, func(id dfs.MountID, _ *mountActivity) bool { return mounts.ByID(id) == nil })
		all.byID[id] = &mountActivity{
			slots: host.NewSemaphore(all.h, maxRunningListings), refreshing: map[metasync.Target]bool{},
		}
	}
	return all.byID[id]
}

// mountActivity limits the background syncs of one mount, and counts its reads.
type mountActivity struct {
	slots *host.Semaphore // enforces maxRunningListings

	mu                sync.Mutex
	refreshing        map[metasync.Target]bool
	listings          int
	periodBegan       time.Time
	current, previous readCounts
}

// readCounts counts the reads of one period, and those that waited for a sync of known metadata.
type readCounts struct{ reads, revalidated int }

// startRefresh reports whether a refresh of t may start. If so, the caller must call endRefresh.
func (l *mountActivity) startRefresh(t metasync.Target) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.refreshing[t] || len(l.refreshing) >= maxRefreshes {
		return false
	}
	l.refreshing[t] = true
	return true
}

func (l *mountActivity) endRefresh(t metasync.Target) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.refreshing, t)
}

// startListing reports whether a listing may be queued. If so, the caller must call endListing.
func (l *mountActivity) startListing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.listings >= maxQueuedListings {
		return false
	}
	l.listings++
	return true
}

func (l *mountActivity) endListing() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listings--
}

// count adds to the counts of the current period, and returns the totals of the last two.
func (l *mountActivity) count(now time.Time, add readCounts) readCounts {
	l.mu.Lock()
	defer l.mu.Unlock()

	if age := now.Sub(l.periodBegan).Abs(); age >= advicePeriod {
		l.previous = l.current
		if age >= 2*advicePeriod {
			l.previous = readCounts{}
		}
		l.current, l.periodBegan = readCounts{}, now
	}

	l.current.reads += add.reads
	l.current.revalidated += add.revalidated
	return readCounts{l.current.reads + l.previous.reads, l.current.revalidated + l.previous.revalidated}
}

// CountRead counts a read that uses the sync interval of its mount. revalidated means that the read
// has to wait for a sync of metadata that the namespace already has.
func (m *Manager) CountRead(mount dfs.MountID, revalidated bool) {
	add := readCounts{reads: 1}
	if revalidated {
		add.revalidated = 1
	}
	m.activity.of(mount).count(m.Host.Now(), add)
}

// revalidationAdvice names the mounts whose reads mostly wait for revalidation.
func (m *Manager) revalidationAdvice(mounts []*mounttable.Mount) (advice []string) {
	for _, mount := range mounts {
		n := m.activity.of(mount.ID).count(m.Host.Now(), readCounts{})
		if n.revalidated >= minAdvisedReads && 2*n.revalidated > n.reads && mount.Interval() >= 0 {
			advice = append(advice, fmt.Sprintf(
				"revalidation dominates the requests to the under store of %s: %d of its %d recent reads waited "+
					"for it; if the data rarely changes, raise the interval with 'forebay fs mount update --sync'",
				mount.Path, n.revalidated, n.reads))
		}
	}
	return advice
}
