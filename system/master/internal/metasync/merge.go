package metasync

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

const (
	// minStagedDirectories new directories are imported too. One by one, each waits for a journal
	// entry, and readers that give up on the listing meanwhile send their own lookups.
	minStagedDirectories = 64
	// maxPause limits the pause between two batches, which is otherwise half of a batch's duration.
	maxPause = 10 * time.Millisecond
)

// maxSyncedDirectories limits the sync times that one listing records, so that an import does
// not displace all others.
var maxSyncedDirectories = host.NewLimit("metasync.maxSyncedDirectories", 10_000, 1)

// minStaged is the number of inodes in new directories from which a chunk is imported as a
// sorted table. Smaller tables would litter the inode store.
var minStaged = host.NewLimit("metasync.minStaged", 4096, 1)

// merge merges one chunk into the namespace. New directories are staged as a whole. In the others,
// it joins the sorted listing with the sorted children, and logs only the differences.
type merge struct {
	*attempt
	lock *namespace.PathLock // nil unless the chunk was listed under it
	done Progress

	trees               []namespace.NewTree
	inodes, directories int // in trees
}

// run merges chunk, which is the listing of the root.
func (m *merge) run(chunk *namespace.Listing) error {
	root, _, _, err := m.s.m.Peek(m.root)
	if err == nil && root == nil && m.lock != nil { // A listing of an object store may precede its lookup.
		if _, err = m.s.e.SyncChildren(m.ctx, m.lock, m.root, nil, false, nil); err == nil {
			root, _, _, err = m.s.m.Peek(m.root)
		}
	}

	switch {
	case err != nil:
		return err
	case root == nil || !root.IsDir():
		return dfs.Errorf(dfs.NotFound, "sync", string(m.root), "the directory was removed meanwhile")
	}

	// Staging checks no permissions, so use it only for the superuser or in an object store.
	mount := m.s.m.Mounts().ByID(m.mountID)
	if m.user == nil || (mount != nil && !mount.POSIX) {
		if err := m.findNewTrees(root, chunk); err != nil {
			return err
		}
	}

	large := len(m.trees) > 0 && m.inodes >= minStaged.On(m.s.h)
	if (large || m.directories >= minStagedDirectories) && m.s.e.MayStage() {
		defer m.s.e.Discard(m.trees)
		if err := m.s.e.Stage(m.ctx, m.trees, m.inodes, mount); err != nil {
			return err
		}
	}
	return m.directory(m.root, root, chunk)
}

// findNewTrees adds the listed directories below dir that the namespace lacks to m.trees.
func (m *merge) findNewTrees(dir *inodestore.Inode, l *namespace.Listing) error {
	for _, name := range slices.Sorted(maps.Keys(l.Subdirs)) {
		sub := l.Subdirs[name]
		n, err := m.s.m.Store().Child(dir.ID, name)
		i, listed := slices.BinarySearchFunc(l.Entries, name, func(e *ufs.Entry, name string) int {
			return strings.Compare(e.Name, name)
		})
		switch {
		case err != nil:
		case n == nil && listed && !(dir.Loaded && (l.Partial || m.onlyUnknown)):
			m.trees = append(m.trees, namespace.NewTree{Parent: dir, Entry: l.Entries[i], Listing: sub})
			m.inodes += 1 + countEntries(sub)
			m.directories += countDirectories(sub)
		case n != nil && n.IsDir() && n.MountID == 0:
			err = m.findNewTrees(n, sub)
		}

		if err != nil {
			return err
		}
	}
	return nil
}

// countEntries returns the number of entries in l and the listings of its subdirectories.
func countEntries(l *namespace.Listing) int {
	n := len(l.Entries)
	for _, sub := range l.Subdirs {
		n += countEntries(sub)
	}
	return n
}

// countDirectories returns the number of listings at and below l.
func countDirectories(l *namespace.Listing) int {
	n := 1
	for _, sub := range l.Subdirs {
		n += countDirectories(sub)
	}
	return n
}

// directory merges l into the directory dir at p, and continues with its subdirectories.
func (m *merge) directory(p dfs.Path, dir *inodestore.Inode, l *namespace.Listing) error {
	if m.user != nil {
		if err := namespace.CheckAccess(m.user, dir, namespace.PermRead|namespace.PermSearch, "load", p); err != nil {
			if l.After == "" { // Report it only once.
				m.done.Skipped = append(m.done.Skipped, err)
			}
			return nil
		}
	}

	j := &join{merge: m, dir: dir, listing: l, sync: namespace.ListingSync{
		Watch: m.watch, Lock: m.lock, Dir: p, ID: dir.ID, OnRemoved: m.s.onRemoved,
	}}
	if err := j.run(); err != nil {
		return err
	}

	m.count(p, l)
	for _, name := range slices.Sorted(maps.Keys(l.Subdirs)) {
		sub := l.Subdirs[name]
		if sub.Staged.Attached() {
			m.countTree(p.Join(name), sub)
			continue
		}

		n, err := m.s.m.Store().Child(dir.ID, name)
		if err == nil && n != nil && n.IsDir() && n.MountID == 0 {
			err = m.directory(p.Join(name), n, sub)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// count adds the merged listing of the directory p to the progress, and records its sync time.
func (m *merge) count(p dfs.Path, l *namespace.Listing) {
	for _, e := range l.Entries {
		if !e.Dir {
			m.done.Files++
		}
	}

	if l.Unmappable != nil {
		m.done.addUnmappable(p, l.Unmappable.Message())
	}
	if l.After == "" && l.Complete && !l.Partial && !m.onlyUnknown && m.synced < maxSyncedDirectories.On(m.s.h) {
		m.synced++
		m.s.MarkSynced(Target{p, Children}, m.began)
	}
}

// countTree calls count for a directory and its descendants.
func (m *merge) countTree(p dfs.Path, l *namespace.Listing) {
	m.count(p, l)
	for _, name := range slices.Sorted(maps.Keys(l.Subdirs)) {
		m.countTree(p.Join(name), l.Subdirs[name])
	}
}

// join compares the listing of one directory with its children in the namespace. It holds one page
// of children and one batch of differences, regardless of the directory's size.
type join struct {
	*merge
	dir     *inodestore.Inode
	listing *namespace.Listing
	sync    namespace.ListingSync
	batch   []namespace.Difference
}

// run applies the differences, and then records that the listing was merged.
func (j *join) run() error {
	l, entries := j.listing, j.listing.Entries
	if j.onlyUnknown && j.dir.Loaded {
		return nil
	}
	if l.Partial && (j.dir.Loaded || len(entries) == 0) {
		return nil // A partial listing must not add entries to a loaded directory.
	}

	for n, err := range j.children {
		for ; err == nil && len(entries) > 0 && entries[0].Name < n.Name; entries = entries[1:] {
			err = j.compare(nil, entries[0])
		}

		switch {
		case err != nil:
		case len(entries) > 0 && entries[0].Name == n.Name:
			err = j.compare(n, entries[0])
			entries = entries[1:]
		case l.Covers((&ufs.Entry{Name: n.Name, Dir: n.IsDir()}).Key()):
			err = j.compare(n, nil)
		}

		if err != nil {
			return err
		}
	}

	for _, e := range entries {
		if err := j.compare(nil, e); err != nil {
			return err
		}
	}

	// Log the entries with invalid names before marking the directory as loaded. Otherwise a
	// client's listing could omit those entries without reporting them.
	if err := j.sync.SetUnmappable(j.ctx, l); err != nil {
		return err
	}
	if j.dir.Loaded || l.Partial {
		l = nil
	}
	return j.flush(l)
}

// children yields the namespace's children whose keys may be in the listing's range, by name.
func (j *join) children(yield func(*inodestore.Inode, error) bool) {
	l, store := j.listing, j.s.m.Store()
	after := strings.TrimSuffix(l.After, "/")
	if l.Partial { // Only the listed names matter.
		first := l.Entries[0].Name
		after = first[:len(first)-1]
	}

	for i := 1; i <= len(after) && !l.Partial; i++ { // The key of a directory "a" is greater than "a.txt".
		if i == len(after) || after[i] < '/' {
			if n, err := store.Child(j.dir.ID, after[:i]); (n != nil || err != nil) && !yield(n, err) {
				return
			}
		}
	}

	for more := true; more; {
		var page []*inodestore.Inode
		err := store.List(j.dir.ID, after, func(n *inodestore.Inode) bool {
			more = n.Name <= l.Last || (l.Complete && !l.Partial)
			if more {
				page, after = append(page, n), n.Name
			}
			return more && len(page) < batchEntries.On(j.s.h)
		})
		if err != nil {
			yield(nil, err)
			return
		}

		more = more && len(page) == batchEntries.On(j.s.h)
		for _, n := range page {
			if !yield(n, nil) {
				return
			}
		}
	}
}

// compare handles one name, which the namespace has as n and the listing as e. One of them may be
// nil.
func (j *join) compare(n *inodestore.Inode, e *ufs.Entry) error {
	d := namespace.Difference{Known: n}
	switch {
	case n == nil:
		d.Entry = *e
		if e.Dir && j.listing.Subdirs[e.Name] != nil {
			d.Staged = j.listing.Subdirs[e.Name].Staged
		}
	case j.listing.Partial || j.onlyUnknown || (e == nil && namespace.Protected(n)) ||
		(e != nil && !namespace.Differs(n, e)):
		return nil
	case e != nil:
		d.Entry = *e
	case n.IsDir() && n.Persist != dfs.Persisted:
		return nil
	default:
		d.Name, d.Gone = n.Name, true
	}

	if j.lock == nil && j.s.e.IsRenaming(j.sync.Dir.Join(d.Name)) { // Its sync would wait until the end.
		return nil
	}

	if n != nil && n.IsDir() != d.Dir {
		// A whole tree is at stake, and a flat listing may have both an object and a directory with
		// this name. Unless the listing is locked, ask the store again.
		p := j.sync.Dir.Join(n.Name)
		if e != nil && n.IsDir() && j.s.m.DatasetSnapshots().Keeps(p) {
			addUnmappable(j.listing, n.Name, "a dataset snapshot keeps a directory with the same name as this file")
		}

		if j.lock == nil {
			return j.syncAgain(p, d.Gone)
		}
		if err := j.s.removeDescendants(j.ctx, j.lock, p, n, d.Entry); err != nil {
			return err
		}
	}

	// Attaching a directory logs its unmappable names, and many such lists would not fit one
	// journal entry.
	large := d.Staged != nil && j.listing.Subdirs[d.Name].Unmappable != nil
	j.batch = append(j.batch, d)
	if len(j.batch) < batchEntries.On(j.s.h) && !large {
		return nil
	}

	began := j.s.h.Now()
	err := j.flush(nil)
	if err == nil && j.lock == nil && len(j.listing.Entries) > smallChunk { // Let client requests run.
		err = j.s.h.Sleep(j.ctx, min(j.s.h.Now().Sub(began)/2, maxPause))
	}
	return err
}

// syncAgain syncs the entry at p. If it is an unlisted directory that the store has by now, its
// tree is synced too, because the listing has not covered what the namespace has there.
func (j *join) syncAgain(p dfs.Path, unlisted bool) error {
	if err := j.s.syncPath(j.ctx, p); err != nil || !unlisted || j.shallow {
		return err
	}
	if n, _, _, _ := j.s.m.Peek(p); n == nil || !n.IsDir() || n.MountID != 0 || n.Persist != dfs.Persisted {
		return nil
	}

	below := &treeSync{
		s: j.s, mountID: j.mountID, store: j.store, root: p, rel: ufs.Join(j.rel, j.root.Relative(p)), user: j.user,
		maxEntries: smallChunk / 10, progress: &Progress{path: p},
	}

	switch err := below.run(j.ctx, false); {
	case errors.Is(err, errPaused): // A large listing must not wait inside another one.
		return namespace.ErrListingOutdated
	case isAbsent(err):
		return j.s.syncPath(j.ctx, p)
	default:
		j.done.Skipped = append(j.done.Skipped, below.progress.Skipped...)
		return err
	}
}

// flush applies the batch. finished is nil, or the listing if this is its last batch.
func (j *join) flush(finished *namespace.Listing) error {
	if len(j.batch) == 0 && finished == nil {
		return nil
	}

	if len(j.batch) > 0 {
		j.s.markChanged(j.sync.Dir)
		j.noteChanges()
	}

	recheck, err := j.sync.Apply(j.ctx, j.batch, finished)
	j.batch = j.batch[:0]

	for i := 0; i < len(recheck) && err == nil; i++ {
		err = j.s.syncPath(j.ctx, j.sync.Dir.Join(recheck[i]))
	}

	if err != nil || len(recheck) == 0 {
		return err
	}
	return j.flush(finished)
}
