package namespace

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Completion is a checked CompleteFile operation.
type Completion struct {
	// File has the attributes of the new version.
	File *inodestore.Inode
	// Replaced is the inode at the file's path, or nil. It is File unless the write is atomic.
	Replaced *inodestore.Inode
	// A write is Conditional if it may replace only the version that its writer has seen, and
	// Exclusive if it may replace nothing.
	Conditional, Exclusive bool

	open   openWrite
	target found // of an atomic write
}

// Parents describes the directories that the write creates.
func (c Completion) Parents() ParentOptions { return c.open.atomic }

// Condition returns what the namespace expects the under store to have at the file's path p.
// mayReplace reports whether the write may replace something else instead.
func (c Completion) Condition(p dfs.Path) (condition ufs.Condition, mayReplace bool) {
	n, mayReplace := c.Replaced, !c.Conditional && !c.Exclusive
	if n == nil || n.Unpublished {
		return ufs.Condition{Absent: true}, mayReplace
	}

	if fingerprint := StoredFingerprint(n, p); fingerprint != "" {
		condition.Fingerprint = fingerprint
		if c.Conditional && n.Persist == dfs.Persisted { // An edit keeps only the bytes that it knows of.
			condition.Size = new(n.Length)
		}
		return condition, mayReplace
	}
	return ufs.Condition{Absent: true}, true // The store may have any older version of the file.
}

// StoredFingerprint returns the fingerprint of the under store's object for the file n at p, which
// may be an older version. It returns "" if n is nil or no such object is known.
func StoredFingerprint(n *inodestore.Inode, p dfs.Path) string {
	if n == nil || n.IsDir() {
		return ""
	}
	if n.Persist == dfs.Persisted && n.Fingerprint != "" {
		return n.Fingerprint
	}
	if fingerprint, ok := replacedFingerprint(n, p); ok {
		return fingerprint
	}
	return ""
}

// CheckReplace returns an error unless r may overwrite the entry that another program has put at
// the path p of the completion c. It sets r.Overwritten if that entry is not a version of c's file.
func (e *Evaluator) CheckReplace(r *Request, c Completion, p dfs.Path, there ufs.Entry) error {
	if !isForeignTo(c.Replaced) {
		if !AttributesChanged(c.File, there) {
			return nil
		}
		return checkAccess(r, AsStored(c.File, there), permWrite, "overwrite", p)
	}

	_, dir, missing, err := e.m.Peek(p)
	if err != nil {
		return err
	}

	mount, _ := e.m.Mounts().Resolve(p)
	for ; missing > 1; missing-- {
		dir = Discovered(mount, dir, ufs.Entry{Dir: true})
	}
	r.Overwritten = Discovered(mount, dir, there)
	if err := checkAccess(r, r.Overwritten, permWrite, "overwrite", p); err != nil {
		return err
	}

	if private := c.File.Mode&0o044 != 0o044; private && r.Overwritten.Owner != c.File.Owner {
		return dfs.Errorf(dfs.Stale, "overwrite", string(p),
			"the under store has a file of %q there, who would own the private content: check it, and write again",
			r.Overwritten.Owner)
	}
	return nil
}

// AfterOverwrite returns the new file n with the permissions of r.Overwritten, if that is set, as
// if the namespace had known that entry. It stays closed to the classes that n excludes.
func AfterOverwrite(r *Request, n *inodestore.Inode) *inodestore.Inode {
	if r.Overwritten == nil {
		return n
	}

	after := *n
	copyPermissions(&after, r.Overwritten)
	excluded := 0o044 &^ n.Mode
	chmod(&after, after.Mode&^(excluded|modeSetUID|modeSetGID))
	return &after
}

// Complete publishes the version that the session was writing. For a write-through, the caller must
// have committed it to the under store, and set r.Stored. onApplied, if not nil, is called on the
// leader with the inode before and after.
//
// It returns Stale if the version is no longer being written, PermissionDenied for another session
// or user, and NotFound if the file was removed. An atomic write also has the errors of Create.
func (e *Evaluator) Complete(
	ctx context.Context, r Request, op *proto.CompleteFile, onApplied func(before, after *inodestore.Inode),
) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, e.atomicTarget(VersionWritten(op)), func(t *txn) error {
		c, err := e.planComplete(&r, op, r.Stored != nil)
		if err != nil {
			return err
		}

		before := cmp.Or(c.Replaced, c.File)
		n := *AfterOverwrite(&r, c.File)
		if c.open.atomic == nil {
			n.Version = op.Version
		}
		n.Length = op.Length
		n.ModTime = e.now()
		if op.ModTime != nil {
			n.ModTime = time.Unix(0, *op.ModTime)
		}

		if op.WrittenTime != 0 && dfs.UnixNanos(before.ModTime) != op.BaseModTime &&
			before.ChangeTime.After(time.Unix(0, op.WrittenTime)) {
			// Another client set the modification time after this client's last buffered write, so
			// keep it.
			n.ModTime = before.ModTime
		}

		n.Fingerprint, n.Writing = "", false
		n.ChangeStamp = 0
		n.Xattr = withContentXattrs(n.Xattr, op.Xattrs)
		n.Persist = persistAfter(c.open.writeType)
		completeProperties(e.m.Mounts(), c, op, &n)

		if n.Persist == dfs.Persisted {
			n = *asPersisted(&n, r.Stored)
			recordOverwritten(before, &n, r.Stored)
		} else if err := e.deferPersist(&r, before, &n, cmp.Or(c.open.atomic.GetPath(), op.Path)); err != nil {
			return err
		}

		if c.open.atomic == nil {
			t.publish(before, &n)
		} else {
			t.deleteRecord(inodestore.TableOpenWrite, c.open.key(dfs.InodeID(op.Inode)))
			if err := t.install(&r, c, &n); err != nil {
				return err
			}
		}

		if err := t.keepAccessTime(&n, e.now()); err != nil {
			return err
		}

		if n.Persist == dfs.Persisted {
			if err := t.persistParents(&n); err != nil {
				return err
			}
		}

		t.result.inode, t.result.version = n.ID, n.Version
		if onApplied != nil {
			t.then(func() { onApplied(before, &n) })
		}

		out.Inode = &n
		return nil
	})
	return out, err
}

// deferPersist records for whom the cached version n of the file before will be persisted, and what
// it may replace then. path is where its writer says it is.
func (e *Evaluator) deferPersist(r *Request, before, n *inodestore.Inode, path string) error {
	guarded := !mayReplaceUnseen(r, e.m.Mounts(), path)
	if before.Version == 0 { // The store had nothing here, so what it gets from now on is another program's.
		n.Unpublished = n.Unpublished || guarded
	}
	if !n.Unpublished { // Otherwise it is still the creator who adds a name to the store.
		n.Writer = e.requester(r, n, n.Parent)
	}
	if !guarded || before.Persist != dfs.Persisted || before.Fingerprint == "" {
		return nil
	}

	p, err := dfs.ParsePath(path)
	if !r.super() {
		p, err = pathOf(e.view, e.view.Record, before)
	}
	n.Replaces = replacement(p, before.Fingerprint)
	return err
}

// VersionWritten returns the version that op completes.
func VersionWritten(op *proto.CompleteFile) dfs.FileVersion {
	return dfs.FileVersion{Inode: dfs.InodeID(op.Inode), Version: op.Version}
}

// atomicTarget returns the path that the write of f will take if it is atomic, and otherwise nil.
func (e *Evaluator) atomicTarget(f dfs.FileVersion) []dfs.Path {
	e.mu.Lock()
	defer e.mu.Unlock()
	if open, _, _ := writeOf(e.view.Record, f); open.atomic != nil {
		return []dfs.Path{dfs.Path(open.atomic.Path)}
	}
	return nil
}

// CheckComplete returns what Complete would do once a write-through is committed at p, or the error
// that it would return. It returns Stale if the file does not have that path. If r has a lock, it
// reserves the room that the write needs in quotas.
func (e *Evaluator) CheckComplete(r Request, p dfs.Path, op *proto.CompleteFile) (Completion, error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	c, err := e.planComplete(&r, op, true)
	if err != nil {
		return c, err
	}

	now := dfs.Path(c.open.atomic.GetPath())
	if c.open.atomic == nil {
		now, err = pathOf(e.view, e.view.Record, c.File)
	}
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && now != p) {
		err = dfs.Errorf(dfs.Stale, "complete", string(p), "the file was removed or moved while it was being written")
	}
	return c, err
}

// planComplete checks a completion without effects. committed says whether the caller commits the
// version to the under store. That must agree with the write type from the create request, so that
// a client cannot skip the store by naming another type later. The caller holds e.mu.
func (e *Evaluator) planComplete(r *Request, op *proto.CompleteFile, committed bool) (Completion, error) {
	const what = "complete"
	id := dfs.InodeID(op.Inode)
	n, open, err := e.writing(r, cmp.Or(dfs.SessionID(op.CreateSession), r.Session), id, op.Version, what, op.Path)
	if err == nil && committed != (persistAfter(open.writeType) == dfs.Persisted) {
		err = dfs.Errorf(dfs.InvalidArgument, what, op.Path,
			"the file was created with %s, and only a write-through names a prepared write", open.writeType)
	}

	if err == nil {
		err = cmp.Or(e.checkStillWritable(n, open, what, op.Path),
			checkLength(op.Length, n.BlockSize, what, op.Path),
			checkContentXattrs(op.Xattrs, what, op.Path))
	}

	if err != nil {
		return Completion{}, err
	} else if open.atomic != nil {
		return e.planAtomic(r, id, open, op.Length)
	}

	c := Completion{
		File: n, Replaced: n, Conditional: op.Conditional, Exclusive: n.Version == 0 && n.Unpublished, open: open,
	}
	return c, e.checkQuota(r, n.Parent, 0, dfs.Quota{Bytes: op.Length - n.Length}, "write", dfs.Path(op.Path))
}

// checkStillWritable rejects a write of n if its under-store mount has become read-only since the
// write began, because a migration would miss the new version. path is the one that the writer
// knows. If a migration has switched stores since, it leads to the new store, and n is in the old.
func (e *Evaluator) checkStillWritable(n *inodestore.Inode, open openWrite, op, path string) error {
	mounts := e.m.Mounts()
	if !mounts.HasReadOnly() {
		return nil
	}

	var paths []dfs.Path
	if p, err := dfs.ParsePath(path); err == nil {
		paths = append(paths, p)
	}

	if open.atomic == nil {
		now, err := pathOf(e.view, e.view.Record, n)
		if err == nil {
			paths = append(paths, now)
		} else if !dfs.IsKind(err, dfs.NotFound) {
			return err
		}
	}

	for _, p := range paths {
		if mount, _ := mounts.Resolve(p); mount != nil && mount.ReadOnly {
			return dfs.Errorf(dfs.ReadOnly, op, path,
				"the mount at %s became read-only while the file was being written", mount.Path)
		}
	}
	return nil
}

// persistAfter returns the state of a file after a completed write of type w.
func persistAfter(w dfs.WriteType) dfs.PersistState {
	switch w {
	case dfs.WriteMustCache:
		return dfs.NotPersisted
	case dfs.WriteAsyncThrough:
		return dfs.ToBePersisted
	}
	return dfs.Persisted
}

// writing returns the inode and open write of a version that session is writing. Session IDs are
// not secret, so r's user must also own the file or have write permission. For an atomic write,
// planAtomic checks the permission.
func (e *Evaluator) writing(
	r *Request, session dfs.SessionID, id dfs.InodeID, version uint64, op, path string,
) (*inodestore.Inode, openWrite, error) {
	n, open, err := e.view.openVersion(id, version, op, path)
	if err != nil {
		return n, open, err
	}
	if open.session != session {
		return nil, open, dfs.Errorf(dfs.PermissionDenied, op, path,
			"version %d of inode %d is being written by another session", version, id)
	}
	if open.atomic == nil && r.Identity.User != n.Owner {
		err = checkAccess(r, n, permWrite, op, dfs.Path(path))
	}
	return n, open, err
}

// openVersion returns the inode and open write of a version, regardless of its session.
func (o *overlay) openVersion(id dfs.InodeID, version uint64, op, path string) (*inodestore.Inode, openWrite, error) {
	open, found, err := writeOf(o.Record, dfs.FileVersion{Inode: id, Version: version})
	if err != nil {
		return nil, openWrite{}, dfs.Wrap(err, op, path)
	}

	if !found {
		return nil, openWrite{}, dfs.Errorf(dfs.Stale, op, path,
			"version %d of inode %d is not being written: it was completed, removed, taken over by another writer, "+
				"or its session expired", version, id)
	}

	n, err := open.inode(o, id)
	if err == nil && n == nil {
		err = dfs.Errorf(dfs.NotFound, op, path, "the file was removed while it was being written")
	}
	return n, open, err
}

// publish replaces the inode before with the completed inode n, ends the open write, and updates
// the file's index records.
func (t *txn) publish(before, n *inodestore.Inode) {
	t.putInode(n)
	t.deleteRecord(inodestore.TableOpenWrite, idKey(uint64(n.ID)))
	t.reindex(before, n)
}

// Abandon ends a write without publishing it, and removes the file if it has no other version. The
// version number is not reused. The errors are those of Complete.
func (e *Evaluator) Abandon(ctx context.Context, r Request, op *proto.AbandonFile) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, nil, func(t *txn) error {
		n, open, err := e.writing(&r, r.Session, dfs.InodeID(op.Inode), op.Version, "abandon", "")
		if err != nil {
			return err
		}
		t.abandon(n, open)
		return nil
	})
	return out, err
}

// abandon ends the open write of n.
func (t *txn) abandon(n *inodestore.Inode, open openWrite) {
	t.deleteRecord(inodestore.TableOpenWrite, open.key(n.ID))
	if open.atomic != nil {
		t.unfinished(n)
		return
	}

	if n.Version == 0 {
		t.dropUnfinished(n)
		return
	}

	t.unfinished(n)
	after := *n
	after.Writing = false
	t.putInode(&after)
	t.reindex(n, &after)
}

// dropUnfinished removes a file whose first write has been abandoned.
func (t *txn) dropUnfinished(n *inodestore.Inode) {
	t.drop(n)
	// Update the parent's modification time only if the parent still exists. A removed directory
	// must not get a new record.
	if dir, err := inodeByID(t.e.view, t.e.view.Record, n.Parent); (err == nil && dir != nil) ||
		n.Parent == dfs.RootID {
		t.touch(n.Parent)
	}
}

// unfinished reports n's open version to the OnUnfinished callback once the transaction is applied.
func (t *txn) unfinished(n *inodestore.Inode) {
	if f := t.e.onUnfinished; f != nil {
		version := dfs.FileVersion{Inode: n.ID, Version: n.LastVersion}
		t.then(func() { f(version) })
	}
}

// checkContentXattrs checks the attributes that a writer sets on a new version.
func checkContentXattrs(xattrs map[string][]byte, op, path string) error {
	total, valid := 0, true
	for name, value := range xattrs {
		total += len(name) + len(value)
		valid = valid && strings.HasPrefix(name, dfs.ContentXattrPrefix) && len(name) <= dfs.MaxNameBytes
	}

	if !valid || total > maxXattrBytes {
		return dfs.Errorf(dfs.InvalidArgument, op, path,
			"the attributes of a version must begin with %q, and have at most %d bytes in all",
			dfs.ContentXattrPrefix, maxXattrBytes)
	}

	_, err := dfs.DecodeProperties(xattrs[dfs.PropertiesXattr])
	return dfs.Wrap(err, op, path)
}

// withContentXattrs returns the attributes of a new version: those of old that do not describe the
// content, and content.
func withContentXattrs(old, content map[string][]byte) map[string][]byte {
	if len(old)+len(content) == 0 {
		return nil
	}

	all := make(map[string][]byte, len(content))
	maps.Copy(all, old)
	maps.DeleteFunc(all, func(name string, _ []byte) bool { return strings.HasPrefix(name, dfs.ContentXattrPrefix) })
	maps.Copy(all, content)
	if len(all) == 0 {
		return nil
	}
	return all
}
