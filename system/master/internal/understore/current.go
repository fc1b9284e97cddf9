package understore

import (
	"strconv"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/bulk"
	"github.com/forebay/forebay/system/master/internal/namespace"
)

// With dfs.SyncAuto, a listing, a missing name and an open reflect what the under store had when
// the call began. Three kinds of request may rely on an earlier sync: those of bulk work (package
// bulk), the later listings of a walk, and the later ranges of one open.

const (
	// A walker's listings are one call from its walkListings-th on, until it pauses for walkPause,
	// lists a directory again, or finds another program's change.
	walkListings = 4
	walkPause    = 100 * time.Millisecond

	// Ranged reads of a file are one open for at most maxOpenTime, until they pause for rangePause,
	// or repeat the first range or the last, as a program does that waits for a change.
	rangePause     = 2 * time.Second
	maxOpenTime    = 10 * time.Second
	maxRangedFiles = 65_536
)

// BulkWork records a use of p, and returns the bulk work that it belongs to, if any. The caller is
// in a View with the reader r. n is the entry at p, or nil.
func (m *Manager) BulkWork(r inodestore.Reader, kind bulk.Kind, p dfs.Path, n *inodestore.Inode) bulk.Work {
	mount, _ := m.State.Mounts().Resolve(p)
	if mount == nil || p == mount.Path {
		return bulk.Work{}
	}

	tree := bulk.Tree{Root: mount.Path, Files: func(dir dfs.Path) (int64, bool) { return m.filesBelow(r, dir) }}
	work := m.Bulk.Use(kind, p, tree)
	if work.ID != 0 || n == nil || n.Type != dfs.TypeSymlink {
		return work
	}

	// An epoch may reach every file through one link. Each use of that counts as a name below it.
	tree.Root = p
	work = m.Bulk.Use(kind, p.Join(strconv.FormatUint(m.linkUses.Add(1), 10)), tree)
	work.Lease = 0 // A lease would cover the link's siblings.
	return work
}

// filesBelow implements bulk.Tree.Files.
func (m *Manager) filesBelow(r inodestore.Reader, p dfs.Path) (n int64, complete bool) {
	dir, _, _, err := m.State.PeekLocked(p)
	if err != nil || dir == nil || !dir.IsDir() {
		return 0, false
	}

	u, err := namespace.UsageOf(r, dir)
	return u.Files, err == nil && dir.Loaded && u.Unloaded == 0
}

// noteChange implements metasync.Syncer.OnChange.
func (m *Manager) noteChange(dir dfs.Path, onlyAdded bool) {
	m.Bulk.Changed(bulk.NewNames, dir)
	if !onlyAdded {
		m.Bulk.Changed(bulk.Reads, dir)
	}
}

// NoteWrite records that a client has written the file at p. Other machines are likely to be
// writing the files beside it, as the ranks of a job do.
func (m *Manager) NoteWrite(p dfs.Path) {
	m.Bulk.Changed(bulk.Reads, p.Parent())
	m.Bulk.Continue(bulk.NewNames, p)
}

// Walkers recognizes the walks of programs that list one directory after another. It is safe for
// concurrent use.
type Walkers struct {
	mu sync.Mutex
	// walks has the walk that has last listed a directory, or one of its subdirectories.
	walks flow.RecentMap[walkStep, *treeWalk]
}

type walkStep struct {
	walker uint64
	dir    dfs.Path
}

type treeWalk struct {
	began, last time.Time
	listings    int
	previous    dfs.Path // the directory of the last listing
}

// Begin records that a walker starts to list dir. If that is a step of a walk, it returns when the
// walk began, and otherwise the zero time. The walker 0 never walks. changed reports whether
// another program has just changed a directory.
func (ws *Walkers) Begin(walker uint64, dir dfs.Path, now time.Time, changed func(dfs.Path) bool) (began time.Time) {
	if walker == 0 {
		return time.Time{}
	}

	ws.mu.Lock()
	defer ws.mu.Unlock()

	own, parent := walkStep{walker, dir}, walkStep{walker, dir.Parent()}
	w := ws.walks.Get(parent)
	if w == nil || w == ws.walks.Get(own) || now.Sub(w.last).Abs() > walkPause || changed(w.previous) {
		w = &treeWalk{began: now}
	}

	ws.walks.Put(parent, w)
	ws.walks.Put(own, w)
	w.last, w.previous = now, dir
	w.listings++
	if w.listings < walkListings {
		return time.Time{}
	}
	return w.began
}

// Continue records that a walker is still listing dir, so that this time is no pause.
func (ws *Walkers) Continue(walker uint64, dir dfs.Path, now time.Time) {
	ws.mu.Lock()
	defer ws.mu.Unlock()

	if w := ws.walks.Get(walkStep{walker, dir}); w != nil {
		w.last = now
	}
}

// RangedReads recognizes the requests for ranges of a file that make up one open. It is safe for
// concurrent use.
type RangedReads struct {
	mu    sync.Mutex
	opens flow.RecentMap[rangedFile, rangedOpen]
}

type rangedFile struct {
	user string
	path dfs.Path
}

type rangedOpen struct {
	began, last time.Time
	first       uint64 // the first range that was read, or 0
	previous    uint64
}

// Add records a read of the range with the given ID; see proto.GetStatus.range. If it continues an
// open, Add returns when that began, and otherwise the zero time.
func (rs *RangedReads) Add(user string, p dfs.Path, id uint64, now time.Time) (began time.Time) {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	file := rangedFile{user, p}
	open := rs.opens.Get(file)
	repeats := id == open.first || id == open.previous
	ended := now.Sub(open.last).Abs() > rangePause || now.Sub(open.began) > maxOpenTime
	if id == dfs.RangesFollow || repeats || ended {
		open = rangedOpen{began: now}
	} else {
		began = open.began
	}

	if open.first == 0 && id != dfs.RangesFollow {
		open.first = id
	}
	open.last, open.previous = now, id
	rs.opens.Put(file, open)
	return began
}
