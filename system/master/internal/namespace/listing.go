package namespace

import (
	"context"
	"encoding/binary"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// Listing is a contiguous part of the under store's listing of one directory, with the same part of
// the listings of its subdirectories.
type Listing struct {
	Entries []*ufs.Entry        // sorted by name
	Subdirs map[string]*Listing // by name; a directory without one was not listed
	// The part covers the entries whose keys (see ufs.Entry.Key) are greater than After, up to
	// Last. If Complete is set, it covers all that are greater than After.
	After, Last string
	Complete    bool
	// Partial means that the store may also have other entries in that range.
	Partial    bool
	Unmappable *UnmappableList // nil if there are no such entries
	Staged     *Staged         // set by Stage
}

// Covers reports whether l is authoritative for key: if l has no such entry, neither has the store.
func (l *Listing) Covers(key string) bool {
	return !l.Partial && key > l.After && (l.Complete || key <= l.Last)
}

// Difference is an entry in which a Listing differs from the namespace.
type Difference struct {
	SyncEntry
	Known  *inodestore.Inode // the namespace's entry, or nil
	Staged *Staged           // for a new directory, its contents; may be nil
}

// Differs reports whether a sync with the entry e would change n, which has the same name.
func Differs(n *inodestore.Inode, e *ufs.Entry) bool {
	switch {
	case (n.Writing && n.Version == 0) || yieldsToStore(n):
		return true
	case Protected(n):
		return false
	case n.IsDir() != e.Dir || AttributesChanged(n, *e):
		return true
	case n.IsDir():
		return n.Persist != dfs.Persisted
	}

	return n.Target != e.Symlink || n.Fingerprint != e.Fingerprint || n.Length != e.Size ||
		MayBeRewritten(n, e) || lacksChangeStamp(n, e) ||
		n.StorageClass != e.StorageClass || syncedProperties(n, e) != nil
}

// Protected reports whether a sync leaves n alone, because it is a mount point or has newer content
// than the under store.
func Protected(n *inodestore.Inode) bool {
	return n.MountID != 0 || (n.Persist != dfs.Persisted && !n.IsDir())
}

// ListingSync applies differences between a listing and the namespace to one directory.
type ListingSync struct {
	Watch     *Watch    // began before the listing did
	Lock      *PathLock // if not nil, covers Dir and was taken before Watch began
	Dir       dfs.Path
	ID        dfs.InodeID // of Dir
	OnRemoved Removed
}

// Apply applies differences to the namespace, as SyncChildren does, and waits until that is
// applied. The Known inodes must have been read after the Watch began. Unless there is a Lock, it
// returns the names of entries that others have changed since then, which the caller must sync one
// by one. Apply attaches or discards each Staged tree, unless it fails.
//
// If finished is not nil, the caller has applied all of that part of the listing. The directory is
// marked as loaded once such parts cover it.
//
// It returns ErrListingOutdated if the listing cannot be used.
func (s ListingSync) Apply(
	ctx context.Context, differences []Difference, finished *Listing,
) (recheck []string, err error) {
	e := s.Watch.e
	r := Request{Identity: dfs.Identity{User: "root"}, Lock: s.Lock, watch: s.Watch, fromRead: true}
	paths := []dfs.Path{s.Dir.Join("\x00")} // No entry has this name, so only locks on Dir and its ancestors conflict.
	if s.Lock != nil {
		paths = s.Lock.paths
	}

	proposal, err := e.do(ctx, r, paths, func(t *txn) error {
		f, err := lookup(e.view, &r, s.Dir)
		if err != nil && !dfs.IsKind(err, dfs.NotDirectory) {
			return err
		}
		if err != nil || f.inode == nil || f.inode.ID != s.ID || (s.Lock == nil && s.Watch.outdated(s.Dir)) {
			return ErrListingOutdated
		}

		recheck = nil
		firstNew := e.nextID

		for i := range differences {
			d := &differences[i]
			if d.Staged != nil {
				d.Staged.attached = false // A discarded evaluation may have set it.
			}

			applied, err := s.applyOne(t, f.inode, d)
			if err != nil {
				return err
			}
			if !applied {
				recheck = append(recheck, d.Name)
			}
			if d.Staged != nil && !d.Staged.attached {
				t.putRecord(inodestore.TablePurgeQueue, idKey(uint64(d.Staged.root.ID)), []byte{})
			}
		}

		t.touchIfSynced(f.inode, firstNew)
		if finished == nil || f.inode.Loaded || len(recheck) > 0 || s.Watch.unloaded[s.ID] {
			return nil
		}
		return t.advanceListing(f.inode, finished)
	})
	if err != nil {
		for _, d := range differences {
			if d.Staged != nil {
				d.Staged.attached = false
			}
		}
		if errors.Is(err, errTooLarge) && len(differences) > 1 {
			return s.applyHalves(ctx, differences, finished)
		}
		return nil, err
	}

	for _, d := range differences {
		if d.Staged != nil {
			d.Staged.settled = true
		}
	}
	return recheck, proposal.Wait(ctx)
}

// applyHalves is Apply for differences that do not fit into one journal entry.
func (s ListingSync) applyHalves(ctx context.Context, differences []Difference, finished *Listing) ([]string, error) {
	half := len(differences) / 2
	recheck, err := s.Apply(ctx, differences[:half], nil)
	if err != nil {
		return nil, err
	}
	if len(recheck) > 0 {
		finished = nil
	}

	more, err := s.Apply(ctx, differences[half:], finished)
	return append(recheck, more...), err
}

// applyOne applies d, unless the listing may be outdated for that entry.
func (s ListingSync) applyOne(t *txn, parent *inodestore.Inode, d *Difference) (applied bool, err error) {
	n := d.Known
	if s.Watch.changed(parent.ID, s.Dir, d.Name) {
		if s.Lock == nil {
			return false, nil
		}
		n, err = t.e.view.Child(parent.ID, d.Name)
		if err != nil {
			return false, err
		}
	}

	if n == nil && d.Staged != nil && d.Staged.root.Parent == parent.ID &&
		samePermissions(d.Staged.parent, parent) && d.Staged.parent.Expected == parent.Expected {
		t.attach(d.Staged)
		if parent.Loaded {
			t.touch(parent.ID)
		}
		return true, nil
	}

	_, err = t.syncChild(parent, n, d.SyncEntry, s.Dir, s.OnRemoved)
	return true, err
}

// advanceListing records that the directory dir, which is not loaded, has all entries that l
// covers. It does nothing unless earlier parts of a listing have covered all keys up to l.After.
func (t *txn) advanceListing(dir *inodestore.Inode, l *Listing) error {
	key := idKey(uint64(dir.ID))
	reached, err := t.e.view.Record(inodestore.TableListing, key)
	switch {
	case err != nil || l.Partial || string(reached) < l.After:
	case l.Complete:
		loaded := *t.latest(dir)
		loaded.Loaded = true
		t.putInode(&loaded)
		if reached != nil {
			t.deleteRecord(inodestore.TableListing, key)
		}
	case l.Last > string(reached):
		t.putRecord(inodestore.TableListing, key, []byte(l.Last))
	}
	return err
}

// Bulk import. A directory that the namespace does not have yet is imported with all of its
// descendants, in two steps:
//
//  1. Stage gives the descendants new IDs, and logs them as sorted tables that every master
//     ingests. Nothing refers to them yet, so this needs no lock and invalidates no cache.
//  2. ListingSync.Apply attaches the directory to its parent, in an ordinary transaction.
//
// In between, the directory is in the purge queue, marked with the current epoch, which Purge
// skips. So if the leader fails, the next one deletes what was staged.

// maxTableBytes is the size at which a sorted table is closed. It leaves room for other mutations
// in the same journal entry.
var maxTableBytes = host.NewLimit("namespace.maxTableBytes", 13<<18, 1)

var probeStaged = host.NewProbe("an import attaches a staged directory")

// Staged is a directory whose descendants are in the inode store, but which is not in the tree.
type Staged struct {
	stagedDirectory
	parent   *inodestore.Inode // from which the tree has inherited its permissions
	attached bool              // the tree has it
	settled  bool              // it was attached or discarded
}

// Attached reports whether the directory has become part of the tree.
func (s *Staged) Attached() bool { return s != nil && s.attached }

// stagedDirectory holds a new directory's inode and the data for its records.
type stagedDirectory struct {
	root    *inodestore.Inode
	listing *Listing
	up      *stagedDirectory // nil if the parent is not staged
	usage   Usage
	subdirs uint64
}

// NewTree is a directory to be staged.
type NewTree struct {
	Parent  *inodestore.Inode
	Entry   *ufs.Entry
	Listing *Listing // must begin at the start of the directory
}

// Stage logs the descendants of new directories, waits until they are applied, and sets each
// Listing.Staged. inodes is the number of the directories and all of their descendants. The caller
// must call Discard afterwards, even if Stage fails.
func (e *Evaluator) Stage(ctx context.Context, trees []NewTree, inodes int, mount *mounttable.Mount) error {
	s := &staging{e: e, ctx: ctx, source: sourceOf(mount), tableBytes: maxTableBytes.On(e.h)}
	defer func() { _, _ = s.table.Finish() }() // Release the writer after an error.

	_, err := e.do(ctx, Request{}, nil, func(t *txn) error {
		s.nextID = t.newIDs(uint64(inodes))
		s.now = e.now()
		return nil
	})
	if err != nil {
		return err
	}

	for _, tree := range trees {
		root := new(inodestore.Inode)
		s.describe(root, tree.Parent, tree.Entry, tree.Listing)
		holdIfUnknown(mount, tree.Parent, root, tree.Entry)
		tree.Listing.Staged = &Staged{
			stagedDirectory: stagedDirectory{root: root, listing: tree.Listing}, parent: tree.Parent,
		}
		s.dirs = append(s.dirs, &tree.Listing.Staged.stagedDirectory)
		s.log(effect{
			kind: effectPutRecord, table: inodestore.TablePurgeQueue, key: idKey(uint64(root.ID)),
			value: idKey(e.epoch),
		})
	}

	for i := 0; i < len(s.dirs) && s.err == nil; i++ { // Breadth first, which is the order of the IDs.
		s.addEntries(s.dirs[i])
	}

	s.logTable()
	for i := len(s.dirs) - 1; i >= len(trees) && s.err == nil; i-- { // children before their parents
		d := s.dirs[i]
		d.up.usage.include(&d.usage, 1)
		s.log(d.records()...)
		s.log(effect{
			kind: effectPutRecord, table: inodestore.TableUsage, key: idKey(uint64(d.root.ID)), value: d.usage.encode(),
		})
	}

	s.flush()
	if s.err != nil {
		return s.err
	}
	return s.last.applied(ctx)
}

// Discard queues those of the staged trees for purging that ListingSync.Apply has not dealt with.
func (e *Evaluator) Discard(trees []NewTree) {
	s := &staging{e: e, ctx: e.ctx} // After an error, the next leader purges them.
	for _, tree := range trees {
		if staged := tree.Listing.Staged; staged != nil && !staged.settled {
			s.log(effect{
				kind: effectPutRecord, table: inodestore.TablePurgeQueue, key: idKey(uint64(staged.root.ID)),
				value: []byte{},
			})
		}
	}
	s.flush()
}

// staging is a running call of Stage. After the first error, which it keeps, it logs nothing.
type staging struct {
	e          *Evaluator
	ctx        context.Context
	now        time.Time
	source     source
	nextID     uint64
	dirs       []*stagedDirectory // in the order of their IDs
	table      inodestore.TableWriter
	tableBytes int

	effects []effect // not yet proposed
	bytes   int      // the size of effects
	last    *Proposal
	err     error
}

// describe sets n to a new inode for entry. l is the listing of a directory, or nil.
func (s *staging) describe(n, parent *inodestore.Inode, entry *ufs.Entry, l *Listing) {
	*n = fromStore(dfs.InodeID(s.nextID), parent, entry, s.source, s.now)
	n.Loaded = l != nil && l.Complete && !l.Partial
	s.nextID++
}

// addEntries adds the entries of d to the sorted table.
func (s *staging) addEntries(d *stagedDirectory) {
	d.usage = newUsage(d.root.Parent)
	d.usage.Changed = s.now.Unix()
	if d.listing == nil {
		return
	}

	var n inodestore.Inode
	for i, entry := range d.listing.Entries {
		var sub *Listing
		if entry.Dir {
			sub = d.listing.Subdirs[entry.Name]
		}

		s.describe(&n, d.root, entry, sub)
		if entry.Dir {
			s.dirs = append(s.dirs, &stagedDirectory{root: new(n), listing: sub, up: d})
			d.subdirs++
		}

		d.usage.count(&n, 1)
		s.err = s.table.Add(&n)
		if s.err == nil && i%sizeCheckInterval == 0 && s.table.Size() >= s.tableBytes {
			s.logTable()
		}
		if s.err != nil {
			return
		}
	}
}

// sizeCheckInterval is the number of inodes between checks of a sorted table's size.
const sizeCheckInterval = 16

// logTable proposes the sorted table, if it has any inodes, and starts the next one.
func (s *staging) logTable() {
	table, err := s.table.Finish()
	if s.err == nil {
		s.err = err
	}
	if s.err == nil && !s.e.MayStage() {
		s.err = dfs.Errorf(dfs.NoSpace, "import", "", "the leading master's disk has filled up: free space on it")
	}
	if table != nil {
		s.log(effect{kind: effectIngest, value: table})
	}
}

// log adds effects to the next proposal, and makes that proposal if it is large enough.
func (s *staging) log(effects ...effect) {
	for _, e := range effects {
		if s.bytes+e.size() > stepBytes {
			s.flush()
		}
		s.effects, s.bytes = append(s.effects, e), s.bytes+e.size()
	}
}

// flush proposes the collected effects.
func (s *staging) flush() {
	if s.err == nil && len(s.effects) > 0 {
		s.last, s.err = s.e.do(s.ctx, Request{bytes: s.bytes}, nil, func(t *txn) error {
			t.effects = append(t.effects, s.effects...)
			return nil
		})
	}
	s.effects, s.bytes = s.effects[:0], 0
}

// records returns the effects that write the records of d, except for its usage.
func (d *stagedDirectory) records() []effect {
	key := idKey(uint64(d.root.ID))
	var effects []effect
	put := func(table inodestore.Table, value []byte) {
		if len(value) > 0 {
			effects = append(effects, effect{kind: effectPutRecord, table: table, key: key, value: value})
		}
	}

	put(inodestore.TableLocation, location{d.root.Parent, d.root.Name}.encode())
	put(inodestore.TableDirs, binary.AppendUvarint(nil, d.subdirs))

	if l := d.listing; l != nil {
		put(inodestore.TableUnmappable, l.Unmappable.encode())
		if !l.Complete && !l.Partial {
			put(inodestore.TableListing, []byte(l.Last))
		}
	}
	return effects
}

// attach makes a staged directory part of the tree.
func (t *txn) attach(s *Staged) {
	probeStaged.Reached(t.e.h)
	s.attached = true
	t.seedUsage(s.root.ID, s.usage)
	t.putInode(s.root)
	t.reindexHeld(s.root, s.root)
	t.effects = append(t.effects, s.records()...)
	t.subdirs(s.root.Parent, 1)
	t.deleteRecord(inodestore.TablePurgeQueue, idKey(uint64(s.root.ID)))
}
