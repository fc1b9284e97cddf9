package namespace

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/ufs"
)

// File is an inode and its path.
type File struct {
	Path  dfs.Path
	Inode *inodestore.Inode
}

// PersistQueue returns up to limit files that wait to be persisted, starting at inode ID from. A
// page with fewer than limit files is the last. It omits files in removed directories. It fails if
// an inode cannot be read, because an unmount would otherwise miss an unpersisted file.
func (m *StateMachine) PersistQueue(from dfs.InodeID, limit int) ([]File, error) {
	return m.filesOf(inodestore.TablePersist, from, limit)
}

// NextInodeID returns an ID that is greater than that of any existing inode.
func (e *Evaluator) NextInodeID() dfs.InodeID {
	e.mu.Lock()
	defer e.mu.Unlock()
	return dfs.InodeID(e.nextID)
}

// Replicated returns the files that have replication bounds, paged like PersistQueue.
func (m *StateMachine) Replicated(from dfs.InodeID, limit int) ([]File, error) {
	return m.filesOf(inodestore.TableReplicas, from, limit)
}

// ReplicatedFiles returns those of the files with the given IDs that have replication bounds.
func (m *StateMachine) ReplicatedFiles(ids []dfs.InodeID) (files []File, err error) {
	err = m.View(func(r inodestore.Reader) error {
		for _, id := range ids {
			f, err := fileByID(r, id)
			if err != nil {
				return err
			}
			if f.Inode != nil && replicated(f.Inode) {
				files = append(files, f)
			}
		}
		return nil
	})
	return files, err
}

// filesOf returns a page of the files whose IDs are the keys of table, from the applied state.
func (m *StateMachine) filesOf(table inodestore.Table, from dfs.InodeID, limit int) (files []File, err error) {
	err = m.View(func(r inodestore.Reader) error {
		files, err = filesOf(r, table, from, limit)
		return err
	})
	return files, err
}

// filesOf returns a page of the files whose IDs are the keys of table.
func filesOf(r inodestore.Reader, table inodestore.Table, from dfs.InodeID, limit int) (files []File, err error) {
	var fault error
	err = r.Records(table, nil, idKey(uint64(from)), func(key, _ []byte) bool {
		var f File
		f, fault = fileByID(r, dfs.InodeID(keyID(key)))
		if f.Inode != nil {
			files = append(files, f)
		}
		return fault == nil && len(files) < limit
	})
	return files, cmp.Or(err, fault)
}

// fileByID returns the inode with the given ID and its path. The result is empty if the inode has
// no location or is in a removed directory.
func fileByID(r inodestore.Reader, id dfs.InodeID) (File, error) {
	if id == dfs.RootID {
		root, err := r.Child(0, "")
		return File{dfs.Root, root}, err
	}

	n, err := inodeByID(r, r.Record, id)
	if err != nil || n == nil {
		return File{}, err
	}

	p, err := pathOf(r, r.Record, n)
	if dfs.IsKind(err, dfs.NotFound) {
		return File{}, nil
	}
	return File{p, n}, err
}

// RequestPersist queues a file for persistence with r's rights, even if it is queued already. It
// does nothing for a file that is persisted or not a regular file. It returns Incomplete for a file
// without content.
func (e *Evaluator) RequestPersist(ctx context.Context, r Request, p dfs.Path) (Outcome, error) {
	return e.change(ctx, r, p, "persist", func(_ *txn, n *inodestore.Inode) error {
		if err := checkAccess(&r, n, permWrite, "persist", p); err != nil {
			return err
		}
		if n.IsDir() || n.Persist == dfs.Persisted || isContentless(n) {
			return nil
		}
		if err := checkWritable(e.m.Mounts(), "persist", p, dfs.WriteAsyncThrough); err != nil {
			return err
		}
		if n.Version == 0 {
			return dfs.Errorf(dfs.Incomplete, "persist", string(p), "it is still being written")
		}

		if n.Unpublished {
			if err := e.checkPersist(r, p, nil); err != nil {
				return err
			}
		}

		n.Persist = dfs.ToBePersisted
		n.Writer = e.requester(&r, n, n.Parent)
		return nil
	}, nil)
}

// CheckPersisted returns the file at p if it has the given ID and version, and Stale otherwise. It
// checks no permissions.
func (e *Evaluator) CheckPersisted(p dfs.Path, id dfs.InodeID, version uint64) (*inodestore.Inode, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.persisting(p, id, version)
}

// persisting is CheckPersisted for a caller that holds e.mu.
func (e *Evaluator) persisting(p dfs.Path, id dfs.InodeID, version uint64) (*inodestore.Inode, error) {
	f, err := lookup(e.view, &Request{Superuser: "root", Identity: dfs.Identity{User: "root"}}, p)
	switch {
	case err != nil && !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.NotDirectory):
		return nil, err
	case err != nil || f.inode == nil || f.inode.ID != id || f.inode.Version != version:
		return nil, dfs.Errorf(dfs.Stale, "set persisted", string(p), "the file was moved, removed or replaced")
	}
	return f.inode, nil
}

// SetPersisted marks a version of the file at p, and its ancestors, as persisted, and waits until
// that is applied. The caller holds lock on p. It returns Stale if the file was moved, removed or
// overwritten. It is idempotent and checks no permissions.
func (e *Evaluator) SetPersisted(
	ctx context.Context, lock *PathLock, p dfs.Path, id dfs.InodeID, version uint64, stored ufs.Entry,
) error {
	t, err := e.do(ctx, Request{Superuser: "", Lock: lock, Identity: dfs.Identity{User: "root"}}, []dfs.Path{p}, func(
		t *txn,
	) error {
		n, err := e.persisting(p, id, version)
		if err != nil {
			return err
		}

		after := *asPersisted(n, &stored)
		recordStored(&after, &stored)
		t.putInode(&after)
		t.reindex(n, &after)
		t.deleteRecord(inodestore.TableMeta, persistIntentKey(id))
		if err = t.persistParents(&after); err == nil {
			e.newFiles.endPublish(id)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// asPersisted returns a copy of the file n that is in the under store as stored.
func asPersisted(n *inodestore.Inode, stored *ufs.Entry) *inodestore.Inode {
	after := *n
	after.Persist = dfs.Persisted
	after.Fingerprint = stored.Fingerprint
	after.ChangeStamp = stored.ChangeStamp
	after.Unpublished, after.OverwriteUnconfirmed = false, false
	after.Replaces = ""
	after.Writer = ""
	return &after
}

// Unpersisted returns files whose content is only on workers. Each call examines up to limit
// records of TableLocation, starting at inode ID from. next is the ID at which to continue, or 0 at
// the end.
func (m *StateMachine) Unpersisted(from dfs.InodeID, limit int) (files []File, next dfs.InodeID, err error) {
	err = m.View(func(r inodestore.Reader) error {
		var fault error
		err := r.Records(inodestore.TableLocation, nil, idKey(uint64(from)), func(key, _ []byte) bool {
			id := dfs.InodeID(keyID(key))
			limit--
			if limit < 0 {
				next = id
				return false
			}

			var n *inodestore.Inode
			n, fault = inodeByID(r, r.Record, id)
			if n == nil || n.IsDir() || n.Persist == dfs.Persisted || n.Length == 0 {
				return fault == nil
			}

			if p, err := pathOf(r, r.Record, n); err == nil {
				files = append(files, File{p, n})
			} else if !dfs.IsKind(err, dfs.NotFound) {
				fault = err
			}
			return fault == nil
		})
		return errors.Join(err, fault)
	})
	return files, next, err
}

// An inode's mode and ownership can legitimately differ from its under store's: a server that is
// not root cannot chown, ACLs exist only in the namespace, and a read-only store is never changed.
// A sync must not undo such differences, yet it must follow a chmod or chown made in the store. So
// the inode remembers what the store last had whenever that differs from its own attributes, and a
// sync adopts only what has changed since.

func attributesOf(n *inodestore.Inode) ufs.Attributes {
	return ufs.Attributes{Mode: n.Mode, Owner: n.Owner, Group: n.Group}
}

func attributesIn(e ufs.Entry) ufs.Attributes {
	return ufs.Attributes{Mode: e.Mode, Owner: e.Owner, Group: e.Group}
}

// StoredAttributes returns the attributes that n had in its under store when it was last seen
// there.
func StoredAttributes(n *inodestore.Inode) ufs.Attributes {
	a, _ := parseStored(n)
	return a
}

func storedDirectoryID(n *inodestore.Inode) string {
	_, id := parseStored(n)
	return id
}

// parseStored decodes what setStored has recorded.
func parseStored(n *inodestore.Inode) (_ ufs.Attributes, directoryID string) {
	const count = 4
	fields := strings.SplitN(n.StoredAttributes, "\x00", count)
	if len(fields) != count {
		return attributesOf(n), ""
	}

	mode, err := strconv.ParseUint(fields[0], 8, 32)
	if err != nil {
		return attributesOf(n), ""
	}
	return ufs.Attributes{Mode: uint32(mode), Owner: fields[1], Group: fields[2]}, fields[3]
}

func setStored(n *inodestore.Inode, a ufs.Attributes, directoryID string) {
	n.StoredAttributes = ""
	if a != attributesOf(n) {
		n.StoredAttributes = fmt.Sprintf("%o\x00%s\x00%s\x00%s", a.Mode, a.Owner, a.Group, directoryID)
	}
}

// recordStored records e, which Forebay has just written, as n's entry in the under store. It does
// nothing if e is nil or comes from a store without ownership.
func recordStored(n *inodestore.Inode, e *ufs.Entry) {
	if e != nil && e.Owner != "" {
		setStored(n, attributesIn(*e), e.DirectoryID)
	}
}

// recordOverwritten records the under-store attributes e of a file after a completed write. An
// under store preserves a file's mode when the file is overwritten. If the mode in e has changed,
// another program ran chmod during the write, and n adopts the new mode.
func recordOverwritten(before, n *inodestore.Inode, e *ufs.Entry) {
	if e != nil && e.Owner != "" && before.Persist == dfs.Persisted &&
		(e.Mode^StoredAttributes(before).Mode)&0o1777 != 0 {
		chmod(n, e.Mode)
	}
	recordStored(n, e)
}

// keepStored is called when the inode at p is changed in the namespace but not in the under store.
// The arguments before and after are the old and the new inode. keepStored records the under
// store's unchanged attributes in the new inode, so that a later sync does not undo the change.
func keepStored(mounts *mounttable.Table, p dfs.Path, before, after *inodestore.Inode) {
	inStore := before.Persist == dfs.Persisted || before.Replaces != ""
	if attributesOf(before) == attributesOf(after) || !inStore {
		return
	}
	if mount, _ := mounts.Resolve(p); mount != nil && mount.POSIX {
		setStored(after, StoredAttributes(before), storedDirectoryID(before))
	}
}

// AttributesChanged reports whether the mode, ownership or ACLs of the under-store entry e differ
// from what was last recorded for the inode n.
func AttributesChanged(n *inodestore.Inode, e ufs.Entry) bool {
	if e.Owner == "" {
		return false
	}
	trial := *n
	return attributesIn(e) != StoredAttributes(n) || adoptACLs(&trial, &e) || e.OtherDirectory(storedDirectoryID(n))
}

// adoptAttributes updates n with the permissions that have changed in its under-store entry e, and
// reports whether any have. If n was given fewer permissions than the store's, it gains none.
func adoptAttributes(n *inodestore.Inode, e ufs.Entry) bool {
	if !AttributesChanged(n, e) {
		return false
	}

	if e.OtherDirectory(storedDirectoryID(n)) { // It keeps restrictions, but no grants.
		old := *n
		putACL(n, dfs.ACLXattr, nil)
		putACL(n, dfs.DefaultACLXattr, nil)
		setStoredPermissions(n, &e)
		restrictLike(n, &old, 0o077)
		recordStored(n, &e)
		n.Prunable = false
		return true
	}

	was := StoredAttributes(n)
	if e.Owner != was.Owner {
		n.Owner = e.Owner
	}
	if e.Group != was.Group {
		n.Group = e.Group
	}

	// Adopt the mode even if only the owner changed, so that n keeps no set-ID bit that the store
	// has cleared.
	mode := e.Mode
	if withheld := was.Mode &^ n.Mode & 0o077; n.Explicit && withheld != 0 {
		mode &^= 0o077 &^ n.Mode
	}

	chmod(n, mode)
	adoptACLs(n, &e)
	setStored(n, attributesIn(e), e.DirectoryID)
	n.Prunable = false
	return true
}

// AsStored returns a copy of n with the permissions that a sync with its entry e would give it.
func AsStored(n *inodestore.Inode, e ufs.Entry) *inodestore.Inode {
	current := *n
	adoptAttributes(&current, e)
	return &current
}

// CheckRemoval returns PermissionDenied unless r may list the directory parent and remove n from
// it, as the recursive removal of p must.
func CheckRemoval(r *Request, parent, n *inodestore.Inode, p dfs.Path) error {
	if err := checkAccess(r, parent, permRead, "remove", p); err != nil {
		return err
	}
	return checkUnlink(r, parent, n, "remove", p)
}

// NewAttributes returns the attributes that an entry created by r in parent gets in the under
// store. With a default ACL, the mode grants no more than the ACL does.
func NewAttributes(r *Request, mount *mounttable.Mount, parent *inodestore.Inode, mode uint32) ufs.Attributes {
	if a := dfs.ACLIn(parent.Xattr, dfs.DefaultACLXattr); a != nil {
		mode = a.Limit(mode)
		if !parent.StoreACL {
			mode = a.Plain(mode)
		}
	}
	return ufs.Attributes{Mode: mode, Owner: r.Identity.User, Group: groupOf(r, mount, parent)}
}

// PlainAttributes returns the attributes that n should have in an under store, which gets no ACL.
func PlainAttributes(n *inodestore.Inode) ufs.Attributes {
	return ufs.Attributes{Mode: StoreMode(n, n.Mode), Owner: n.Owner, Group: n.Group}
}

// StoreMode returns the mode that n should have in an under store if it has the given mode here.
func StoreMode(n *inodestore.Inode, mode uint32) uint32 {
	if n.StoreACL {
		return mode
	}
	return dfs.ACLIn(n.Xattr, dfs.ACLXattr).Plain(mode)
}

// SetDirectoryPersisted records that the caller has created the directory p in the under store. The
// argument stored is the directory's entry in the store. The caller's lock covers p or something
// below it.
func (e *Evaluator) SetDirectoryPersisted(ctx context.Context, lock *PathLock, p dfs.Path, stored *ufs.Entry) error {
	return e.update(ctx, lock, p, func(n *inodestore.Inode) bool {
		if !n.IsDir() || n.Persist == dfs.Persisted {
			return false
		}
		n.Persist = dfs.Persisted
		n.Writer = ""
		recordStored(n, stored)
		return true
	})
}

// SyncAttributes updates the inode at p with any change to its permissions in the under store.
func (e *Evaluator) SyncAttributes(ctx context.Context, lock *PathLock, p dfs.Path, stored ufs.Entry) error {
	return e.update(ctx, lock, p, func(n *inodestore.Inode) bool { return adoptAttributes(n, stored) })
}

// replacement returns the value for Inode.Replaces, which identifies the under-store object that an
// unpersisted overwrite will replace. The value includes the path, because a rename can change the
// fingerprint.
func replacement(p dfs.Path, fingerprint string) string { return string(p) + "\x00" + fingerprint }

// syncsAt reports whether path is valid, and is in a mount that follows other programs' changes.
func syncsAt(mounts *mounttable.Table, path string) bool {
	p, err := dfs.ParsePath(path)
	if err != nil {
		return false
	}
	mount, _ := mounts.Resolve(p)
	return mount != nil && !dfs.NeverSyncs(mount.SyncInterval)
}

// Superseded reports whether another program has changed the under-store object at p since the file
// n was overwritten. n is the inode after the overwrite, which is not persisted yet. e is the
// store's current entry at p.
func Superseded(n *inodestore.Inode, p dfs.Path, e ufs.Entry) bool {
	fingerprint, ok := replacedFingerprint(n, p)
	return ok && e.Size >= 0 && e.Fingerprint != fingerprint
}

// replacedFingerprint returns the fingerprint of the object at p that the unpersisted file n is to
// replace, if that is known.
func replacedFingerprint(n *inodestore.Inode, p dfs.Path) (fingerprint string, known bool) {
	return strings.CutPrefix(n.Replaces, string(p)+"\x00")
}

// replacedInStore reports whether the under-store entry e is a different file from n, rather than a
// new version of n. It assumes so if e has different content, and also a different owner or group
// or fewer permissions. The distinction matters because access that was granted to n, such as
// through open descriptors, must not carry over to a different file.
//
// The files of all users without an account have one owner in the store. Their attributes do not
// tell them apart, so for those any other content counts.
func replacedInStore(n *inodestore.Inode, e ufs.Entry) bool {
	was := StoredAttributes(n)
	return !n.IsDir() && e.Owner != "" && e.Fingerprint != n.Fingerprint &&
		(e.Owner != was.Owner || e.Owner != n.Owner || e.Group != was.Group || was.Mode&^e.Mode&0o666 != 0)
}

// SetUnpublished sets the Unpublished flag of the file at p, if the file has the given ID, and
// clears its Replaces field.
func (e *Evaluator) SetUnpublished(
	ctx context.Context, lock *PathLock, p dfs.Path, id dfs.InodeID, unpublished bool,
) error {
	return e.update(ctx, lock, p, func(n *inodestore.Inode) bool {
		n.Unpublished, n.Replaces = unpublished, ""
		return n.ID == id
	})
}

// update calls edit on a copy of the inode at p, if the inode exists. If edit returns true, update
// logs the copy and waits until it is applied. edit must not change a field that records in other
// tables depend on.
func (e *Evaluator) update(ctx context.Context, lock *PathLock, p dfs.Path, edit func(*inodestore.Inode) bool) error {
	return e.withEntry(ctx, lock, p, func(t *txn, f found) error {
		if f.inode == nil {
			return nil
		}
		if n := *f.inode; edit(&n) {
			t.putInode(&n)
		}
		return nil
	})
}

// withEntry looks up p, runs change as a transaction of the leader under lock, and waits until that
// is applied.
func (e *Evaluator) withEntry(ctx context.Context, lock *PathLock, p dfs.Path, change func(*txn, found) error) error {
	r := rootRequest(lock)
	t, err := e.do(ctx, *r, lock.paths, func(t *txn) error {
		f, err := lookup(e.view, r, p)
		if err != nil {
			return err
		}
		return change(t, f)
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// rootRequest returns a request that passes all permission checks. lock may be nil.
func rootRequest(lock *PathLock) *Request {
	return &Request{Identity: dfs.Identity{User: "root"}, Lock: lock}
}
