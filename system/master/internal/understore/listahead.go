package understore

import (
	"context"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/metasync"
)

// A program that walks a tree would wait for one listing after another. So, as readahead does with
// the pages of a file, the leader lists the siblings that follow a directory. A listing that waits
// for the store marks its next sibling as expected. Each expected listing earns its walk credit for
// two more, and subdirectories belong to the walk of their parent. So listings in any other order
// cause almost no others.
const (
	maxListedAhead = 32 // for each level of a walk; also the limit of its credit
	creditPerHit   = 2
	firstCredit    = -creditPerHit // two siblings are not a walk yet

	// A walk loses its credit if it pauses. Its listings could expire before it reaches them, and
	// it does not spend its time on listings anyway. After a listing that waits for the store, the
	// pause includes that wait.
	maxPause          = time.Second
	maxPauseAfterMiss = 10 * time.Second

	maxScannedEntries = 1000   // in search of the next siblings
	maxWalkedPaths    = 65_536 // whose walks and marks are remembered
)

var probeListedAhead = host.NewProbe("a directory is listed ahead of a walk")

// walks recognizes programs that list directories in order. It is safe for concurrent use.
type walks struct {
	mu       sync.Mutex
	children flow.RecentMap[dfs.Path, *walk] // the walk that lists the children of a directory
	marks    flow.RecentMap[dfs.Path, mark]
}

// walk is guarded by walks.mu.
type walk struct {
	credit int       // the directories that may still be listed ahead
	until  time.Time // when it counts as paused
}

// mark is on a directory that a walk is expected to list.
type mark struct {
	at   time.Time
	paid bool // it has been listed ahead, unless it was fresh
}

func (m mark) isRecent(now time.Time) bool { return now.Sub(m.at).Abs() < dfs.MinAutoSync }

// visit records a listing of dir. It returns its walk and the number of siblings to consider, which
// is 0 if the listing is neither a miss nor expected.
func (ws *walks) visit(dir dfs.Path, miss bool, now time.Time) (_ *walk, siblings int) {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	expected := ws.marks.Get(dir).isRecent(now)
	if !miss && !expected {
		return nil, 0
	}

	w := ws.children.Get(dir.Parent())
	if w == nil || now.After(w.until) {
		w = &walk{credit: firstCredit}
	}

	ws.children.Put(dir.Parent(), w)
	ws.children.Put(dir, w)
	w.until = now.Add(maxPause)
	if miss {
		w.until = now.Add(maxPauseAfterMiss)
	}

	if expected {
		ws.marks.Delete(dir)
		w.credit = min(w.credit+creditPerHit, maxListedAhead)
	}
	if w.credit <= 0 {
		return w, 1
	}
	return w, maxListedAhead
}

// extend marks the directories that w will reach next, and returns those that it has just paid for.
func (ws *walks) extend(w *walk, next []dfs.Path, now time.Time) (paid []dfs.Path) {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	for _, dir := range next {
		if m := ws.marks.Get(dir); m.paid && m.isRecent(now) {
			continue
		}

		ws.marks.Put(dir, mark{at: now, paid: w.credit > 0})
		if w.credit <= 0 {
			break
		}

		w.credit--
		paid = append(paid, dir)
	}
	return paid
}

// ListAhead records that a client lists the directory of q. If that continues a walk, it syncs the
// following directories in the background. miss means that the client has to wait for the store.
// ListAhead does not block.
func (m *Manager) ListAhead(q metasync.Query, miss bool) {
	mount, rel := m.State.Mounts().Resolve(q.Path)
	if rel == "" || q.Interval == 0 {
		return
	}

	now := m.Host.Now()
	w, siblings := m.walks.visit(q.Path, miss, now)
	if siblings == 0 || m.hung(mount.ID) {
		return
	}

	for _, dir := range m.walks.extend(w, m.directoriesAfter(q.Path, siblings), now) {
		next := metasync.Query{Path: dir, Children: true, Interval: q.Interval, Since: q.Since}
		m.inBackground(mount, next.Target(), func(ctx context.Context) {
			probeListedAhead.Reached(m.Host)
			_, _ = m.Revalidate(ctx, Revalidation{Query: next}) // The walk meets an error itself.
		})
	}
}

// directoriesAfter returns up to n siblings that follow dir, and are directories of its mount.
func (m *Manager) directoriesAfter(dir dfs.Path, n int) (next []dfs.Path) {
	parent, _, _, _ := m.State.Peek(dir.Parent())
	if parent == nil {
		return nil
	}

	scanned := 0
	_ = m.State.Store().List(parent.ID, dir.Name(), func(e *inodestore.Inode) bool { // This is only a guess.
		if e.IsDir() && e.MountID == 0 {
			next = append(next, dir.Parent().Join(e.Name))
		}
		scanned++
		return len(next) < n && scanned < maxScannedEntries
	})
	return next
}
