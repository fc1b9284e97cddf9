// Package bulk recognizes bulk work, such as a training epoch or the extraction of an archive. With
// the sync interval "auto", only bulk work may rely on earlier syncs. Every other open and every
// other missing name costs a request to the under store.
//
// The rule is that work on a tree is bulk work
//
//   - once minNames different names in it have been used in quick succession, under at least
//     minEntries of its entries, and for as long as that keeps happening;
//   - except in a directory that has just changed, for the first name after a pause, and for a
//     missing name that is being polled.
//
// A directory that Forebay has made needs no proof while a sibling of that kind is being filled.
//
// The spread over entries keeps the ancestors of a data set out: the root of a bucket sees a whole
// epoch under one entry, so a checkpoint under another is not affected. Reads and new names are
// counted apart, so that an epoch never hides a file that a job is waiting for.
//
// The leader calls a Detector for all its clients. A client with a metadata cache reports only a
// sample of its opens; see Work.Lease. The package makes no requests and reads no metadata.
package bulk

import (
	"slices"
	"sync"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/host/flow"
)

const (
	// Work proves that it is bulk work with minNames names under minEntries entries, none of them
	// more than maxGap after the previous one. It must do so again within proofLifetime, and within
	// maxUses uses, which ends the work of an ancestor that has qualified by chance.
	minNames      = 16
	minEntries    = 8
	maxGap        = time.Second
	proofLifetime = 10 * time.Second
	maxUses       = 1024

	// A tree of fewer known files is never read in bulk. Most checkpoints are smaller, and a job may
	// load one again at any pace. New names in it are bulk work only in the directories that are
	// being filled.
	minFiles   = 150
	maxFillGap = 20 * time.Millisecond
	// A tree of up to smallTreeFiles costs about as much to list as one name does to check. So its
	// work relies only on listings from after its last pause.
	smallTreeFiles = 2000

	// pause is the shortest idle time in which a program is assumed to have waited for another.
	pause = 100 * time.Millisecond
	// settleTime is how long a directory that has changed is expected to change again.
	settleTime = 10 * time.Second
	// A missing name is being polled from its minPolls-th lookup on, if those span a pause.
	// Programs look a name up once or twice before they create it.
	minPolls  = 3
	maxPolled = 4096
	// leaseTime is how long after a proof clients need not report their opens.
	leaseTime = time.Second
)

// maxDirectories limits the directories that are remembered for each Kind. One that is forgotten
// must prove its work again. That takes about 1 KB each.
var maxDirectories = host.NewLimit("bulk.maxDirectories", 65_536, 2)

// Kind is a kind of work.
type Kind uint8

// The kinds of work.
const (
	Reads    Kind = iota // lookups and opens of names that exist, or may
	NewNames             // lookups of names that are known to be missing, and their creation
	kinds
)

// Tree describes the surroundings of a name.
type Tree struct {
	// Root is the under-store mount point. No work extends above it.
	Root dfs.Path
	// Files returns the number of known files below a directory, and whether those are all.
	Files func(dfs.Path) (n int64, complete bool)
}

// Work is the bulk work to which a use belongs. The zero value means none.
type Work struct {
	// ID is not 0, and changes whenever Since does.
	ID uint64
	// Since is the start of the oldest sync on which the work may rely. If it is zero, only the
	// sync interval limits that.
	Since time.Time
	// Lease, if positive, is how long a client may take its further opens for part of the work,
	// without reporting them.
	Lease time.Duration
}

// Detector is safe for concurrent use. Its mutex is held for a map lookup per path component.
type Detector struct {
	h host.Host

	mu          sync.Mutex
	directories [kinds]flow.RecentMap[dfs.Path, *directory]
	misses      flow.RecentMap[dfs.Path, misses]
	lastID      uint64
}

// misses are the lookups of one missing name, none of them more than maxGap after the previous one.
type misses struct {
	first, last time.Time
	count       int
}

// directory is one kind of work on the tree below a directory.
type directory struct {
	proof   proof
	lastUse time.Time
	changed time.Time // when its own entries last changed
	// created is when Forebay has made the directory, or zero. All of its tree is then one job's, so
	// its names need no spread.
	created time.Time
	filled  time.Time // when bulk work last had a new name in a subdirectory that Forebay has made

	work    Work // zero unless it is bulk work
	proven  time.Time
	leased  time.Time // the last proof on which a client has got a lease
	small   bool
	tiny    bool     // it had fewer than minFiles at the last look
	checked dfs.Path // the first name after the last pause
}

// proof collects the uses that show bulk work.
type proof struct {
	names, entries []dfs.Path // distinct, and no more than are needed
	uses           int
}

// New returns a Detector that has seen no work.
func New(h host.Host) *Detector {
	d := &Detector{h: h}
	d.misses.Limit = maxPolled
	for kind := range kinds {
		d.directories[kind].Limit = maxDirectories.On(h)
	}
	return d
}

// Use records a use of p, which is below tree.Root, and returns the work that it belongs to. If
// there is none, the caller asks the under store and then calls Continue.
func (d *Detector) Use(kind Kind, p dfs.Path, tree Tree) Work {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	parent := d.get(kind, p.Parent())
	switch {
	case within(now, parent.changed, settleTime):
		return Work{}
	case parent.created.IsZero():
		return d.use(kind, p, parent, tree, now)
	}

	above := d.get(kind, p.Parent().Parent())
	if dir, _ := d.outermostWork(kind, p, tree.Root, now); dir == nil || dir == parent {
		d.count(kind, above, p.Parent(), p, tree, now) // Writers may be spreading over the siblings.
	}
	if dir, _ := d.outermostWork(kind, p, tree.Root, now); dir == nil && within(now, above.filled, maxGap) {
		d.beginFilling(parent, now)
	}

	work := d.use(kind, p, parent, tree, now)
	if work.ID != 0 {
		above.filled = now
	}
	return work
}

// beginFilling starts the work of a directory that Forebay has made. It relies on the directory's
// being empty only if it has had no pause since.
func (d *Detector) beginFilling(dir *directory, now time.Time) {
	dir.proven, dir.small, dir.tiny = now, true, true
	d.begin(dir, now)
	if within(now, dir.created, pause) {
		dir.work.Since = dir.created
	}
	dir.lastUse = now
}

// use implements Use. parent is the directory of p.
func (d *Detector) use(kind Kind, p dfs.Path, parent *directory, tree Tree, now time.Time) Work {
	idle := !within(now, parent.lastUse, maxFillGap)
	if dir, entry := d.outermostWork(kind, p, tree.Root, now); dir != nil {
		return dir.limit(kind, d.extend(kind, dir, entry, p, tree, now), entry.Parent(), idle, tree, now)
	}

	for entry := p; entry != tree.Root; entry = entry.Parent() {
		dir := d.get(kind, entry.Parent())
		if d.count(kind, dir, entry, p, tree, now) {
			return dir.limit(kind, dir.work, entry.Parent(), idle, tree, now)
		}
	}
	return Work{}
}

// count adds the use of p, which is at or below the given entry, to the proof of dir. It reports
// whether that has begun its work.
func (d *Detector) count(kind Kind, dir *directory, entry, p dfs.Path, tree Tree, now time.Time) bool {
	if !within(now, dir.lastUse, maxGap) {
		dir.proof = proof{}
	}

	dir.lastUse = now
	proven := dir.add(entry, p) && dir.prove(kind, entry.Parent(), tree, now)
	if proven {
		d.begin(dir, now)
	}
	return proven
}

// get returns the state of a directory, which it adds if necessary.
func (d *Detector) get(kind Kind, p dfs.Path) *directory {
	dir := d.directories[kind].Get(p)
	if dir == nil {
		dir = new(directory)
	}
	d.directories[kind].Put(p, dir)
	return dir
}

// outermostWork returns the highest directory above p that is in bulk work, and its entry on the
// way to p. It returns nil if there is none.
func (d *Detector) outermostWork(kind Kind, p, root dfs.Path, now time.Time) (found *directory, entry dfs.Path) {
	for ; p != root; p = p.Parent() {
		dir := d.directories[kind].Get(p.Parent())
		if dir != nil && dir.work.ID != 0 && within(now, dir.proven, proofLifetime) {
			found, entry = dir, p
		}
	}
	return found, entry
}

// extend adds the use of p, which is at or below the given entry, to the work of dir.
func (d *Detector) extend(kind Kind, dir *directory, entry, p dfs.Path, tree Tree, now time.Time) Work {
	d.directories[kind].Put(entry.Parent(), dir)
	if !within(now, dir.lastUse, pause) && !within(now, dir.leased, leaseTime+pause) {
		dir.checked = p
		if dir.small {
			d.begin(dir, now)
		}
	}

	dir.lastUse = now
	complete := dir.add(entry, p)
	if (complete && !dir.prove(kind, entry.Parent(), tree, now)) || dir.proof.uses > maxUses {
		dir.work, dir.proof = Work{}, proof{}
	}
	if dir.work.ID == 0 || p == dir.checked {
		return Work{}
	}

	work := dir.work
	work.Lease = leaseTime - now.Sub(dir.proven).Abs()
	return work
}

// limit returns what remains of work, which is that of the directory at p, if its tree is tiny. idle
// means that the use is the first in its own directory for maxFillGap.
func (dir *directory) limit(kind Kind, work Work, p dfs.Path, idle bool, tree Tree, now time.Time) Work {
	if dir.tiny {
		files, _ := tree.Files(p)
		dir.tiny = files < minFiles
	}

	switch {
	case !dir.tiny || work.ID == 0:
	case kind == Reads: // It relies on no earlier sync, but may get the listings that show a larger tree.
		return Work{ID: work.ID, Since: now}
	case idle:
		return Work{}
	}
	return work
}

// begin gives the work of dir a new identity. A large tree keeps its old one, so that after a
// break clients need not ask about each of its directories again.
func (d *Detector) begin(dir *directory, now time.Time) {
	if !dir.small && dir.work.ID != 0 && dir.work.Since.IsZero() {
		return
	}

	d.lastID++
	dir.work = Work{ID: d.lastID}
	if dir.small {
		dir.work.Since = now
	}
}

// add counts the use of p, which is at or below the given entry, and reports whether the proof is
// complete.
func (dir *directory) add(entry, p dfs.Path) bool {
	proof := &dir.proof
	proof.uses++
	if len(proof.names) < minNames && !slices.Contains(proof.names, p) {
		proof.names = append(proof.names, p)
	}
	if len(proof.entries) < minEntries && !slices.Contains(proof.entries, entry) {
		proof.entries = append(proof.entries, entry)
	}
	return len(proof.names) == minNames && (len(proof.entries) == minEntries || !dir.created.IsZero())
}

// prove spends the complete proof of the directory at p, and reports whether its tree qualifies.
func (dir *directory) prove(kind Kind, p dfs.Path, tree Tree, now time.Time) bool {
	dir.proof = proof{}
	files, complete := tree.Files(p)
	if kind == Reads && complete && files < minFiles {
		return false
	}

	dir.proven = now
	dir.small, dir.tiny = files <= smallTreeFiles, files < minFiles
	return true
}

// Leased records that a client has got the Lease of the work that includes p. That time is no
// pause, although the leader may see no use.
func (d *Detector) Leased(p, root dfs.Path) {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	if dir, _ := d.outermostWork(Reads, p, root, now); dir != nil {
		dir.leased = dir.proven
	}
}

// Continue records that the user of p has waited for the under store until now, which is no pause.
func (d *Detector) Continue(kind Kind, p dfs.Path) {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	for ; !p.IsRoot(); p = p.Parent() {
		if dir := d.directories[kind].Get(p.Parent()); dir != nil {
			dir.lastUse = now
		}
	}
}

// Changed records that the entries of a directory have changed in a way that concerns one kind of
// work. It ends the directory's own work, and excludes it from its ancestors' for a while.
func (d *Detector) Changed(kind Kind, p dfs.Path) {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.directories[kind].Put(p, &directory{changed: now})
}

// IsChanging reports whether another program's change has just been found in the directory p.
func (d *Detector) IsChanging(p dfs.Path) bool {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	dir := d.directories[NewNames].Get(p)
	return dir != nil && within(now, dir.changed, settleTime)
}

// IsAwaited records a lookup of the missing name p, and reports whether a program polls for it.
// Such a lookup is no use, however many names the program waits for.
func (d *Detector) IsAwaited(p dfs.Path) bool {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	m := d.misses.Get(p)
	if !within(now, m.last, maxGap) {
		m = misses{first: now}
	}

	m.last = now
	m.count++
	d.misses.Put(p, m)
	return m.count >= minPolls && now.Sub(m.first) >= pause
}

// Created records that Forebay has made the directory p.
func (d *Detector) Created(p dfs.Path) {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.directories[NewNames].Put(p, &directory{created: now, lastUse: now})
}

// IsNextToFill reports whether Forebay has made the directory p, and is filling it or a sibling.
func (d *Detector) IsNextToFill(p dfs.Path) bool {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	dir, above := d.directories[NewNames].Get(p), d.directories[NewNames].Get(p.Parent())
	return dir != nil && !dir.created.IsZero() && above != nil && within(now, above.filled, pause)
}

// IsAmongNewNames reports whether p is in a tree whose bulk work of new names has had no pause.
func (d *Detector) IsAmongNewNames(p dfs.Path) bool {
	now := d.h.Now()
	d.mu.Lock()
	defer d.mu.Unlock()

	dir, _ := d.outermostWork(NewNames, p, dfs.Root, now)
	return dir != nil && within(now, dir.lastUse, pause)
}

// within reports whether t is less than limit ago. A clock that was set back makes it false.
func within(now, t time.Time, limit time.Duration) bool {
	return !now.Before(t) && now.Sub(t) < limit
}
