package namespace

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Rename moves a file or directory in one journal entry, with the semantics of rename(2). An open
// write continues at the new path. onReplaced, if not nil, is called for a replaced file. r.Stored,
// if not nil, has the fingerprint that the file's content has at its new path. The same entry
// updates or deletes the record r.Rename.
//
// It returns NotFound, AlreadyExists, NotEmpty, IsDirectory, NotDirectory or CrossMount.
func (e *Evaluator) Rename(
	ctx context.Context, r Request, from, to dfs.Path, op *proto.Rename, onReplaced Removed,
) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{from, to}, func(t *txn) error {
		plan, err := e.planRename(&r, from, to, op.NoReplace)
		if err != nil {
			return err
		}

		if err := e.newFiles.checkMetadataOnly(&r, plan.source, plan.replaced); err != nil {
			return err
		}

		t.result.inode = plan.source.ID
		t.result.version = plan.source.Version
		out.Inode = plan.source
		if plan.same {
			return nil
		}

		if plan.replaced != nil {
			t.drop(plan.replaced)
			if !plan.replaced.IsDir() && onReplaced != nil {
				t.then(func() { onReplaced(plan.replaced) })
			}
		}

		moved := *plan.source
		moved.Parent = plan.parent.ID
		moved.Name = to.Name()
		if r.Stored != nil {
			moved.Fingerprint = r.Stored.Fingerprint
			moved.ChangeStamp = r.Stored.ChangeStamp
		}

		if moved.IsDir() {
			t.attributesChanged(&moved, false)
		} else {
			e.m.moves.add(&moved)
		}

		if moved.IsDir() && moved.ID < e.m.Identity().FirstInode {
			e.oldMoves.Add(1)
		}

		t.touch(plan.source.Parent)
		t.touch(moved.Parent)

		if moved.Parent != plan.source.Parent {
			if err := t.noteEmptied(plan.source, from); err != nil {
				return err
			}
		}

		if moved.IsDir() && moved.Parent != plan.source.Parent {
			u, err := e.usage(moved.ID)
			if err != nil {
				return err
			}

			moved.Mover = ""
			if u.Unpersisted > 0 {
				moved.Mover = cmp.Or(e.requester(&r, &moved, moved.Parent), r.Identity.User)
			}
		}

		e.redirectPersist(&r, &moved, plan.parent, to, op.NoReplace)
		if r.Rename != nil && r.Rename.Overwrites && moved.Persist != dfs.Persisted {
			moved.Unpublished = false
			moved.Replaces = replacement(to, r.Rename.Replaces)
			moved.LastVersion = max(moved.LastVersion, 2) // See neverStored.
		}

		moved.Prunable = false
		t.deleteInode(plan.source)
		t.putInode(&moved)

		if moved.IsDir() {
			t.subdirs(plan.source.Parent, -1)
			t.subdirs(moved.Parent, 1)
		}

		if err := t.commitRename(r.Rename); err != nil {
			return err
		}

		if err := t.relocate(&moved); err != nil {
			return err
		}

		if moved.Persist == dfs.Persisted {
			if err := t.persistParents(&moved); err != nil {
				return err
			}
		}

		out.Inode = &moved
		return nil
	})
	return out, err
}

// redirectPersist records for whom an entry that r has moved to the path to, in parent, will be
// persisted, and what it may replace then.
func (e *Evaluator) redirectPersist(r *Request, moved, parent *inodestore.Inode, to dfs.Path, noReplace bool) {
	// The superuser's rename may replace whatever is at the target. Unless the caller has removed
	// that from the under store, persisting the file does so.
	cleared := r.Rename != nil && syncsAt(e.m.Mounts(), string(to))
	moved.Unpublished = (noReplace || cleared || !r.super()) && unpublishedAfterMove(moved)
	if moved.Persist == dfs.Persisted {
		return
	}

	moved.Writer = e.requester(r, moved, parent.ID)
	moved.OverwriteUnconfirmed = false
	moved.Replaces = ""
	moved.StoredAttributes = ""

	// The store will give the entry only the ACLs that it inherits there.
	inherited := &inodestore.Inode{Type: moved.Type, Mode: moved.Mode}
	inherit(inherited, parent)
	moved.StoreACL = inherited.StoreACL && sameACLs(moved, inherited)
}

// FingerprintChange says that the under store has given a new fingerprint to unchanged content.
type FingerprintChange struct {
	Path          dfs.Path
	Before, After string
}

// fingerprintsPerEntry bounds the journal entries of ReplaceFingerprints.
var fingerprintsPerEntry = host.NewLimit("namespace.fingerprintsPerEntry", 500, 1)

// ReplaceFingerprints applies the changes to the files that still have the old fingerprints, and
// waits until that is applied. The files keep their versions, and so their cached data. The caller
// holds lock on a directory above them.
func (e *Evaluator) ReplaceFingerprints(ctx context.Context, lock *PathLock, changes []FingerprintChange) error {
	root := &Request{Superuser: "root", Identity: dfs.Identity{User: "root"}}
	for batch := range slices.Chunk(changes, fingerprintsPerEntry.On(e.h)) {
		paths := make([]dfs.Path, len(batch))
		for i, change := range batch {
			paths[i] = change.Path
		}

		t, err := e.do(ctx, Request{Lock: lock, Identity: root.Identity}, paths, func(t *txn) error {
			for _, change := range batch {
				f, err := lookup(e.view, root, change.Path)
				if err != nil || f.inode == nil || f.inode.Fingerprint != change.Before {
					continue // The next sync compares this path.
				}

				after := *f.inode
				after.Fingerprint = change.After
				t.putInode(&after)
			}
			return nil
		})
		if err == nil {
			err = t.Wait(ctx)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// relocate updates the location and open-write records of a moved inode.
func (t *txn) relocate(moved *inodestore.Inode) error {
	if needsLocation(moved) {
		t.putLocation(moved)
	}
	if !moved.Writing {
		return nil
	}

	open, found, err := openWriteOf(t.e.view.Record, moved.ID)
	if err != nil || !found {
		return err
	}

	open.location = location{moved.Parent, moved.Name}
	t.putOpenWrite(moved.ID, open)
	return nil
}

// renamePlan is a checked rename, valid while e.mu is held. replaced is the existing target, or
// nil. same means that the two paths are equal, so there is nothing to do.
type renamePlan struct {
	source, replaced, parent *inodestore.Inode
	same                     bool
}

// CheckRename returns the inode that Rename would move, or the error that it would return. It
// returns nil if the two paths are equal. A path lock keeps the result valid, except that an open
// write of the source may complete.
func (e *Evaluator) CheckRename(r Request, from, to dfs.Path, noReplace bool) (source *inodestore.Inode, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	plan, err := e.planRename(&r, from, to, noReplace)
	if plan.same {
		return nil, err
	}
	return plan.source, err
}

// planRename checks a rename without effects, in the order of rename(2). r.OnlyIf applies to the
// target. The caller holds e.mu.
func (e *Evaluator) planRename(r *Request, from, to dfs.Path, noReplace bool) (renamePlan, error) {
	const what = "rename"
	var plan renamePlan
	if err := checkRenamePaths(e.m.Mounts(), from, to, r.Rename != nil); err != nil {
		return plan, err
	}

	src, err := lookup(e.view, r, from)
	if err == nil {
		err = src.mustExist(what, from)
	}
	if err == nil {
		err = checkUnlink(r, src.parent, src.inode, what, from)
	}
	if err != nil {
		return plan, dfs.Wrap(err, what, string(from))
	}

	plan.source = src.inode
	dst, err := lookup(e.view, r, to)
	if err != nil {
		return plan, dfs.Wrap(err, what, string(to))
	}
	if dst.missing > 1 {
		return plan, dst.mustExist(what, to)
	}

	if src.inode.IsDir() && from != to {
		if err := e.snapshots.CheckMovable(what, from, to); err != nil {
			return plan, err
		}
	}

	plan.parent = dst.deepest
	if dst.inode != nil {
		plan.parent = dst.parent
	}

	err = cmp.Or(CheckParent(r.SourceParent, src.parent, what, from),
		CheckParent(r.TargetParent, plan.parent, what, to))
	if err != nil {
		return plan, err
	}

	plan.same = from == to
	if plan.same {
		return plan, nil
	}

	if r.OnlyIf != nil && dst.inode == nil {
		return plan, dfs.Errorf(dfs.Stale, what, string(to), "the file to be replaced no longer exists")
	}

	if dst.inode == nil {
		if err := checkAccess(r, plan.parent, permWrite|permExecute, what, to); err != nil {
			return plan, err
		}
		if err := checkMove(r, &src, plan.parent, from); err != nil {
			return plan, err
		}
		return plan, e.checkRenameQuota(r, &plan, to)
	}

	plan.replaced = dst.inode
	if err := r.onlyIf(dst.inode, what, to); err != nil {
		return plan, err
	}

	if noReplace {
		return plan, dfs.Errorf(dfs.AlreadyExists, what, string(to), "it exists, and replacing it was not requested")
	}
	if err := checkUnlink(r, plan.parent, dst.inode, what, to); err != nil {
		return plan, err
	}
	if err := checkMove(r, &src, plan.parent, from); err != nil {
		return plan, err
	}
	if err := e.checkReplace(src.inode, dst.inode, to); err != nil {
		return plan, err
	}
	return plan, e.checkRenameQuota(r, &plan, to)
}

// checkMove checks that r may give a directory another parent, which needs write permission on the
// directory itself (see EACCES in rename(2)).
func checkMove(r *Request, src *found, to *inodestore.Inode, p dfs.Path) error {
	if !src.inode.IsDir() || src.parent.ID == to.ID {
		return nil
	}
	return checkAccess(r, src.inode, permWrite, "rename", p)
}

// checkRenamePaths rejects a rename of the root, of a directory into itself, of a mount point or
// its ancestors, between mounts, or in a read-only mount unless the under store has begun it.
func checkRenamePaths(mounts *mounttable.Table, from, to dfs.Path, begun bool) error {
	const what = "rename"
	if from.IsRoot() || to.IsRoot() {
		return dfs.Errorf(dfs.InvalidArgument, what, string(from), "the root cannot be renamed or replaced")
	}
	if from != to && from.Contains(to) {
		return dfs.Errorf(dfs.InvalidArgument, what, string(from), "the target %q is inside it", to)
	}

	for _, p := range []dfs.Path{from, to} {
		if mounts.At(p) != nil || len(mounts.Below(p)) > 0 {
			return dfs.Errorf(dfs.InvalidArgument, what, string(p), "it is or contains a mount point: unmount first")
		}
	}

	a, _ := mounts.Resolve(from)
	b, rel := mounts.Resolve(to)
	if a != b {
		return dfs.Errorf(dfs.CrossMount, what, string(from),
			"%q is in another under-store mount: move the files with 'forebay fs mv'", to)
	}

	if a != nil && a.ReadOnly && !begun {
		return a.ErrReadOnly(what, from)
	}
	return checkName(what, to, rel)
}

// checkReplace checks that source may replace target. The caller holds e.mu.
func (e *Evaluator) checkReplace(source, target *inodestore.Inode, to dfs.Path) error {
	const what = "rename"
	switch {
	case target.IsDir() && !source.IsDir():
		return dfs.Errorf(dfs.IsDirectory, what, string(to), "a directory cannot be replaced by a file")
	case !target.IsDir() && source.IsDir():
		return dfs.Errorf(dfs.NotDirectory, what, string(to), "a file cannot be replaced by a directory")
	case !target.IsDir():
		return nil
	}

	full, err := e.view.hasChildren(target.ID)
	if err == nil && full {
		err = dfs.Errorf(dfs.NotEmpty, what, string(to), "only an empty directory can be replaced")
	}
	return err
}

// MayOverwrite reports whether a rename of source over the file target, in an object store, can
// leave target's object to be replaced by source's upload. The store then always has one of the
// two. Meanwhile source's permissions apply to that object, so they must grant no more than
// target's.
func MayOverwrite(source, target *inodestore.Inode) bool {
	areFiles := source.Type == dfs.TypeFile && target.Type == dfs.TypeFile
	sameUsers := source.Owner == target.Owner && source.Group == target.Group && sameACLs(source, target)
	grantsNoMore := sameUsers && source.Mode&^target.Mode == 0
	return areFiles && source.Persist == dfs.ToBePersisted && grantsNoMore
}

// unpublishedAfterMove returns the Unpublished flag for an inode that is renamed to an unused path.
// The flag means that the under store has no version of the file at the file's path. The rename of
// an unpersisted file sets the flag, because the file's older versions are not moved in the store.
func unpublishedAfterMove(n *inodestore.Inode) bool {
	return n.Unpublished || (!n.IsDir() && n.Persist != dfs.Persisted)
}

// Rename is the record of a rename that changes an under store. It exists from before the first
// change until after the last, and outlives the client's session. Every new leader locks both paths
// and continues it.
type Rename struct {
	ID        uint64 // see ufs.RenameOptions.ID
	Source    dfs.InodeID
	From, To  dfs.Path
	Via       []dfs.Path `json:",omitempty"` // see Evaluator.LockVia
	NoReplace bool
	// SparesStore is like NoReplace, but only for the under store.
	SparesStore bool `json:",omitempty"`
	Began       time.Time
	Stopped     bool `json:",omitempty"` // the under store must not be changed further, as after a restore

	// Stored is the source as the under store has it, or nil if it is not persisted.
	Stored      *RenamedObject `json:",omitempty"`
	DirectoryID string         `json:",omitempty"` // of the source, in a file system; see ufs.Entry
	Replaces    string         `json:",omitempty"` // see ufs.RenameOptions
	IfReplaces  bool           `json:",omitempty"`
	// Overwrites is set if the target's object stays until the queued source is uploaded over it.
	Overwrites bool `json:",omitempty"`
	// Committed is set by the entry that renames the inode, if the under store has yet to delete
	// the source. It describes what was copied.
	Committed *RenamedObject `json:",omitempty"`

	// These identify the client's mutation, so that its retry gets the same result.
	Identity dfs.Identity
	Session  dfs.SessionID
	Sequence uint64
}

// RenamedObject has the fields of a ufs.Entry that identify the source of a rename.
type RenamedObject struct {
	Dir         bool      `json:",omitempty"`
	Size        int64     `json:",omitempty"` // bytes
	ModTime     time.Time `json:",omitzero"`
	Fingerprint string    `json:",omitempty"`
}

// Entry returns o as a ufs.Entry, or nil if o is nil.
func (o *RenamedObject) Entry() *ufs.Entry {
	if o == nil {
		return nil
	}
	return &ufs.Entry{Dir: o.Dir, Size: o.Size, ModTime: o.ModTime, Fingerprint: o.Fingerprint}
}

// BeginRename logs r and waits until it is applied. The caller holds a lock on both paths.
func (e *Evaluator) BeginRename(ctx context.Context, lock *PathLock, r Rename) error {
	value, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return e.logOwn(ctx, lock, func(t *txn) { t.putRecord(inodestore.TableRename, idKey(uint64(r.Source)), value) })
}

// commitRename keeps the record r, which may be nil, only if the under store has work left.
func (t *txn) commitRename(r *Rename) error {
	if r == nil {
		return nil
	}

	key := idKey(uint64(r.Source))
	if r.Committed == nil {
		t.deleteRecord(inodestore.TableRename, key)
		return nil
	}

	value, err := json.Marshal(r)
	t.putRecord(inodestore.TableRename, key, value)
	return err
}

// EndRename removes the record of a rename, if there is one.
func (e *Evaluator) EndRename(ctx context.Context, lock *PathLock, r Rename) error {
	return e.logOwn(ctx, lock, func(t *txn) { t.deleteRecord(inodestore.TableRename, idKey(uint64(r.Source))) })
}

// AbortRename is EndRename for a rename that has failed after the under store may have changed.
// Unless it was committed, it leaves an intent, so that the client's retry does not start afresh.
func (e *Evaluator) AbortRename(ctx context.Context, lock *PathLock, r Rename) error {
	return e.logOwn(ctx, lock, func(t *txn) {
		t.deleteRecord(inodestore.TableRename, idKey(uint64(r.Source)))

		// If the session has ended, nothing would delete the intent.
		_, err := e.replay(Request{Session: r.Session, Sequence: r.Sequence})
		if r.Committed == nil && r.Sequence != 0 && err == nil {
			t.putRecord(inodestore.TableIntent, intentKey(r.Session, r.Sequence), encodeIntent(Subject{}, nil))
			t.dropAbandonedIntents(r.Session)
		}
	})
}

// logOwn logs unconditional effects of the leader and waits until they are applied.
func (e *Evaluator) logOwn(ctx context.Context, lock *PathLock, effects func(*txn)) error {
	t, err := e.do(ctx, Request{Lock: lock}, nil, func(t *txn) error {
		effects(t)
		return nil
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Renames returns the unfinished renames. There cannot be many, because a leader limits
// the number of under-store operations that run concurrently.
func (m *StateMachine) Renames() (all []Rename, err error) {
	var decodeErr error
	err = m.View(func(r inodestore.Reader) error {
		return r.Records(inodestore.TableRename, nil, nil, func(_, value []byte) bool {
			var rename Rename
			decodeErr = json.Unmarshal(value, &rename)
			if decodeErr == nil {
				all = append(all, rename)
			}
			return decodeErr == nil
		})
	})
	if err == nil && decodeErr != nil {
		err = dfs.Errorf(dfs.Corrupted, "decode unfinished rename", "", "%v", decodeErr)
	}
	return all, err
}
