package cachelease

import (
	"maps"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
)

// A writer waits for every client that it invalidates, so a directory that thousands of clients
// cache must not send each change to all of them. Two rules prevent that:
//
//   - Only the first change of a name goes to all holders. Further changes within a few seconds,
//     such as those that complete and persist a new file, go to the clients that have read the name
//     since.
//   - A burst of first changes recalls the leases, and none are granted until it ends. A burst of
//     creates recalls only the absence of names, so readers keep the files that they know.
const (
	maxBurst = 16 // first changes that are sent by name
	// burstTime is how long a full burst takes to drain. Changes that are slower are never a burst.
	burstTime = 2 * time.Second

	// A name counts as recent for one to two generations, which end at either limit.
	generationTime  = 5 * time.Second
	generationNames = 1024
	maxReaders      = 64   // of one recent name, which then counts as recent no longer
	maxActivities   = 1024 // directories; forgetting one only causes more invalidations
)

// activity describes the latest changes in one directory.
type activity struct {
	creates, updates burst
	recent           recentNames
}

// activityLocked returns the current activity of a directory. If the table has none, the result is
// empty and not in the table.
func (t *Table) activityLocked(dir dfs.InodeID) *activity {
	a := t.activities.Get(dir)
	if a == nil {
		a = new(activity)
	}

	now := t.h.Now()
	a.creates.drain(now)
	a.updates.drain(now)
	a.recent.age(now)
	return a
}

// burst is a leaky bucket of changes. It does not drain while a change waits for its invalidation,
// because a writer that its readers slow down would otherwise look slow by choice.
type burst struct {
	level   time.Duration // the time to drain
	busy    bool          // the bucket has overflowed, and has not been empty since
	drained time.Time     // when level was computed
	awaited *invalidation // of the latest change, or nil
}

func (b *burst) add() {
	b.level += burstTime / maxBurst
	if b.level > burstTime {
		b.level, b.busy = burstTime, true
	}
}

func (b *burst) drain(now time.Time) {
	if r := b.awaited; r != nil && r.streams > 0 {
		return
	} else if r != nil {
		b.drained, b.awaited = r.ended, nil
	}

	b.level = max(0, b.level-now.Sub(b.drained).Abs())
	b.drained = now
	b.busy = b.busy && b.level > 0
}

// recentNames maps names that have changed recently to the only streams that may cache them. A name
// can be forgotten at any time, because its next change then goes to all holders.
type recentNames struct {
	newer, older map[string][]*Stream
	began        time.Time // of the newer generation
}

// age starts a new generation if one is due.
func (n *recentNames) age(now time.Time) {
	switch age := now.Sub(n.began).Abs(); {
	case age >= 2*generationTime:
		*n = recentNames{began: now}
	case age >= generationTime || len(n.newer) >= generationNames:
		*n = recentNames{older: n.newer, began: now}
	}
}

// remove forgets a name. It returns its readers, and whether it was recent.
func (n *recentNames) remove(name string) ([]*Stream, bool) {
	names := n.generationOf(name)
	readers, recent := names[name]
	delete(names, name)
	return readers, recent
}

// add records that no stream caches name.
func (n *recentNames) add(name string) {
	if n.newer == nil {
		n.newer = map[string][]*Stream{}
	}
	n.newer[name] = nil
}

// addReader records that w caches name, if that is recent, and reports whether it is.
func (n *recentNames) addReader(name string, w *Stream) bool {
	names := n.generationOf(name)
	readers, recent := names[name]
	switch {
	case !recent || slices.Contains(readers, w):
	case len(readers) == maxReaders:
		delete(names, name)
	default:
		names[name] = append(readers, w)
	}
	return recent
}

func (n *recentNames) generationOf(name string) map[string][]*Stream {
	if _, ok := n.older[name]; ok {
		return n.older
	}
	return n.newer
}

// between returns the sorted recent names that follow after, up to last unless that is empty.
func (n *recentNames) between(after, last string) []string {
	names := slices.AppendSeq(slices.Collect(maps.Keys(n.newer)), maps.Keys(n.older))
	names = slices.DeleteFunc(names, func(name string) bool { return name <= after || (last != "" && name > last) })
	slices.Sort(names)
	return names
}
