package namespace

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Outcome is the result of evaluating a mutation.
type Outcome struct {
	Proposal *Proposal
	Inode    *inodestore.Inode // the inode as proposed; nil for a retry that got its recorded result
}

// Result returns the mutation's result in the compact form that is recorded for retries.
func (t *Proposal) Result() (id dfs.InodeID, version uint64, count int64) {
	return t.result.inode, t.result.version, t.result.count
}

// Create creates a file with an open write or, with op.Overwrite, opens a new version of an
// existing file. The file is visible at once, and keeps its previous length and version until
// Complete. With op.Empty it is complete immediately, and with op.Readable it looks so. With
// op.Atomic nothing is visible before Complete; see atomic.go.
//
// It returns AlreadyExists, IsDirectory, or InvalidArgument for invalid values and for a write type
// that needs a missing under store.
func (e *Evaluator) Create(ctx context.Context, r Request, p dfs.Path, op *proto.CreateFile) (Outcome, error) {
	const what = "create"
	if op.BlockSize != 0 &&
		(op.BlockSize < minBlockSizeBytes || op.BlockSize > maxBlockSizeBytes || op.BlockSize%dfs.PageSizeBytes != 0) {
		return Outcome{}, dfs.Errorf(dfs.InvalidArgument, what, string(p),
			"block size %d: want a multiple of 1 MiB between 1 MiB and 4 GiB", op.BlockSize)
	}

	if p.IsRoot() {
		return Outcome{}, dfs.Errorf(dfs.IsDirectory, what, string(p), "the root is a directory")
	}
	if err := checkCreate(op, p); err != nil {
		return Outcome{}, err
	}

	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		if err := checkWritable(e.m.Mounts(), what, p, dfs.WriteType(op.WriteType)); err != nil {
			return err
		}

		f, err := e.findTarget(&r, p, op)
		if err != nil {
			return err
		}

		if op.Atomic && !op.Empty {
			out.Inode, err = t.beginAtomic(&r, f, p, op)
			return err
		}
		if f.inode != nil {
			out.Inode, err = t.overwrite(&r, f, p, op)
			return err
		}

		state := dfs.NotPersisted
		if r.Stored != nil { // A symbolic link in the under store has created its parents there.
			state = dfs.Persisted
		}

		parent, err := t.parents(&r, f, p, op, state, what)
		if err == nil {
			err = e.checkCreateQuota(&r, f, p, op)
		}
		if err != nil {
			return err
		}

		out.Inode = t.newFile(&r, parent, f.deepest.ID, p, op)
		if state == dfs.Persisted {
			return t.persistUp(t.latest(f.deepest))
		}
		return nil
	})
	return out, err
}

// IsNewName reports whether p is known not to exist, without a search in the inode store. A result
// of false proves nothing.
func (e *Evaluator) IsNewName(p dfs.Path) bool {
	dir, _, _, _ := e.m.Peek(p.Parent())
	if dir == nil || p.IsRoot() {
		return false
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	return e.view.absent.absent(dir.ID, p.Name())
}

// CheckCreate returns the error that Create would return for the path and the permissions, without
// changing anything.
func (e *Evaluator) CheckCreate(r Request, p dfs.Path, op *proto.CreateFile) error {
	const what = "create"
	if err := cmp.Or(checkCreate(op, p),
		checkWritable(e.m.Mounts(), what, p, dfs.WriteType(op.WriteType))); err != nil {
		return err
	}

	e.mu.Lock()
	defer e.mu.Unlock()

	f, err := e.findTarget(&r, p, op)
	if err != nil {
		return err
	}
	return e.checkTarget(&r, f, p, op)
}

// findTarget looks up the path of a create. It returns Stale unless the path has the file that op
// requires.
func (e *Evaluator) findTarget(r *Request, p dfs.Path, op *proto.CreateFile) (found, error) {
	f, err := lookup(e.view, r, p)
	if op.IfInode != 0 &&
		(dfs.IsKind(err, dfs.NotDirectory) ||
			(err == nil && (f.inode == nil || uint64(f.inode.ID) != op.IfInode))) {
		return f, dfs.Errorf(dfs.Stale, "create", string(p), "the file was removed, renamed or replaced")
	}
	return f, dfs.Wrap(err, "create", string(p))
}

// checkTarget is checkTargetAccess, and also checks the quota for a new file.
func (e *Evaluator) checkTarget(r *Request, f found, p dfs.Path, op *proto.CreateFile) error {
	if err := e.checkTargetAccess(r, f, p, op); err != nil || f.inode != nil {
		return err
	}
	return e.checkCreateQuota(r, f, p, op)
}

// checkTargetAccess checks that op may create a file at p, or overwrite what the lookup f has found
// there.
func (e *Evaluator) checkTargetAccess(r *Request, f found, p dfs.Path, op *proto.CreateFile) error {
	const what = "create"
	switch {
	case f.inode == nil && f.missing > 1 && !op.Recursive:
		return f.mustExist(what, p)
	case f.inode == nil:
		return checkAccess(r, f.deepest, permWrite|permExecute, what, p)
	case f.inode.IsDir():
		return dfs.Errorf(dfs.IsDirectory, what, string(p), "a directory has this name")
	case !op.Overwrite:
		return dfs.Errorf(dfs.AlreadyExists, what, string(p), "the file exists, and overwriting was not requested")
	case f.inode.Type == dfs.TypeSpecial:
		return dfs.Errorf(dfs.AlreadyExists, what, string(p), "a special file (%s) has this name: remove it first",
			f.inode.Target)
	case isContentless(f.inode):
		return dfs.Errorf(dfs.AlreadyExists, what, string(p),
			"a symbolic link has this name: write to its target %q, or remove it first", f.inode.Target)
	}

	if err := checkAccess(r, f.inode, permWrite, what, p); err != nil && !isFlush(r, f.inode, op) {
		return err
	}
	if op.IfVersion != 0 && op.IfVersion != f.inode.Version {
		return dfs.Errorf(dfs.Stale, what, string(p), "the file has version %d, not %d: read it again",
			f.inode.Version, op.IfVersion)
	}
	return nil
}

// isFlush reports whether op is a FUSE mount's flush of writes to n through descriptors that were
// opened earlier. As in POSIX, a chmod after the open must not make those writes fail.
func isFlush(r *Request, n *inodestore.Inode, op *proto.CreateFile) bool {
	return op.IfInode != 0 && r.opened(n)
}

// checkCreateQuota checks that there is room for a new file and its missing ancestors. A file that
// is about to be written needs at least one byte, which saves an upload that would be refused.
func (e *Evaluator) checkCreateQuota(r *Request, f found, p dfs.Path, op *proto.CreateFile) error {
	growth := dfs.Quota{Inodes: int64(f.missing)}
	if !op.Empty && !op.Readable {
		growth.Bytes = 1
	}
	return e.checkQuota(r, f.deepest.ID, 0, growth, "create", p)
}

// checkWritable rejects writes to read-only mounts, and write types that need an under store where
// none is mounted.
func checkWritable(mounts *mounttable.Table, op string, p dfs.Path, w dfs.WriteType) error {
	mount, rel := mounts.Resolve(p)
	if mount == nil {
		if w == dfs.WriteMustCache {
			return nil
		}
		return dfs.Errorf(dfs.InvalidArgument, op, string(p),
			"no under store is mounted here, which %s needs: mount one with 'forebay fs mount', or write "+
				"with MUST_CACHE", w)
	}

	if mount.ReadOnly {
		return mount.ErrReadOnly(op, p)
	}
	return checkName(op, p, rel)
}

// checkName rejects names that are reserved for temporary objects and snapshot repositories.
func checkName(op string, p dfs.Path, rel string) error {
	if strings.Contains("/"+rel, "/"+ufs.TempPrefix) {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p), "names that begin with %q are reserved: choose another",
			ufs.TempPrefix)
	}
	if ufs.InRepository(rel) {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p),
			"the name %q is reserved for dataset snapshots: choose another", ufs.SnapshotRepository)
	}
	return nil
}

// now returns the current time, but never a time earlier than one that it has already returned in
// this leadership epoch. The caller holds e.mu.
func (e *Evaluator) now() time.Time {
	e.lastTime = max(e.lastTime, e.h.Now().UnixNano())
	return time.Unix(0, e.lastTime)
}

// newInode returns a file whose first write has begun, and which has no place and no owner yet.
func newInode(id dfs.InodeID, version uint64, op *proto.CreateFile) *inodestore.Inode {
	n := &inodestore.Inode{
		ID: id, Type: dfs.TypeFile, Mode: op.Mode & 0o7777, BlockSize: cmp.Or(op.BlockSize, dfs.DefaultBlockSizeBytes),
		LastVersion: version, Writing: true, Persist: dfs.NotPersisted, Unpublished: !op.Overwrite,
		ReplicationMin: op.ReplicationMin, ReplicationMax: op.ReplicationMax, ReplicationDurable: op.ReplicationDurable,
	}

	switch {
	case op.Symlink != "":
		n.Type, n.Target = dfs.TypeSymlink, op.Symlink
	case op.Special != "":
		n.Type, n.Target = dfs.TypeSpecial, op.Special
	}
	return n
}

// placeInode gives the new inode n, whose path is p, the parent, ownership and ACL that it gets
// when r creates it in that directory. existing is the nearest directory that the transaction has
// not created.
func (e *Evaluator) placeInode(r *Request, p dfs.Path, n, parent *inodestore.Inode, existing dfs.InodeID) {
	mount, _ := e.m.Mounts().Resolve(p)
	n.Parent, n.Owner, n.Group = parent.ID, r.Identity.User, groupOf(r, mount, parent)
	inherit(n, parent)
	n.Explicit = n.Mode&0o044 != 0o044 // A private file stays so if its directory is opened.

	n.Writer = e.requester(r, n, existing)
}

// newFile creates a file. Unless op.Empty is set, the file has a write in progress, and its state
// is NotPersisted until the write completes.
func (t *txn) newFile(
	r *Request, parent *inodestore.Inode, existing dfs.InodeID, p dfs.Path, op *proto.CreateFile,
) *inodestore.Inode {
	n := newInode(dfs.InodeID(t.newID()), 1, op)
	n.Name = p.Name()
	n.ModTime = t.e.now()
	t.e.placeInode(r, p, n, parent, existing)

	if op.Readable {
		n.Version, n.LastVersion = 1, 2
		t.reindex(&inodestore.Inode{ID: n.ID}, n)
	}
	if !op.Empty {
		t.putInode(n)
		t.beginWrite(r, n, op)
		return n
	}

	n.Version, n.Writing = n.LastVersion, false
	n.Unpublished = n.Unpublished || !mayReplaceUnseen(r, t.e.m.Mounts(), op.Path)
	if r.Stored != nil { // The caller has created a symbolic link in the under store.
		n.Persist, n.Unpublished = dfs.Persisted, false
		n.Writer = ""
		n.Fingerprint = r.Stored.Fingerprint
		recordStored(n, r.Stored)
	} else if op.WriteType != proto.WriteType(dfs.WriteMustCache) && !isContentless(n) {
		n.Persist = dfs.ToBePersisted
	}

	t.putInode(n)
	t.reindex(&inodestore.Inode{ID: n.ID}, n)
	t.result.inode, t.result.version = n.ID, n.Version
	return n
}

// isContentless reports whether n is a symbolic link or a special file.
func isContentless(n *inodestore.Inode) bool {
	return n.Type == dfs.TypeSymlink || n.Type == dfs.TypeSpecial
}

// putOpenWrite records which session is writing a file. Any earlier writer of the file loses the
// right to complete its write.
func (t *txn) putOpenWrite(id dfs.InodeID, w openWrite) {
	t.putRecord(inodestore.TableOpenWrite, w.key(id), w.encode())
}

// beginWrite records r as the writer of n.LastVersion, and returns that version as the result.
func (t *txn) beginWrite(r *Request, n *inodestore.Inode, op *proto.CreateFile) {
	mayRemove := isUnwritten(n) && (r.super() || r.Identity.User == n.Owner)
	t.putOpenWrite(n.ID, openWrite{
		location: location{n.Parent, n.Name}, version: n.LastVersion, session: r.Session,
		writeType: dfs.WriteType(op.WriteType), provisional: op.Provisional && mayRemove,
	})
	t.result.inode, t.result.version = n.ID, n.LastVersion
}

// overwrite opens a new version of an existing file. The current version stays readable until
// Complete. Another client's open write is revoked, and its Complete will return Stale.
func (t *txn) overwrite(r *Request, f found, p dfs.Path, op *proto.CreateFile) (*inodestore.Inode, error) {
	if err := t.e.checkTargetAccess(r, f, p, op); err != nil {
		return nil, err
	}

	// The creator of a readable file may keep its write open for long without writing anything.
	idle := isUnwritten(f.inode) && f.inode.LastVersion == 2 && f.inode.Persist == dfs.NotPersisted
	if f.inode.Writing && op.Provisional { // The creator may always replace its own write.
		open, _, err := openWriteOf(t.e.view.Record, f.inode.ID)
		if err != nil {
			return nil, err
		}
		idle = idle || open.provisional
	}
	if f.inode.Writing && op.NoTakeover && !idle {
		return nil, dfs.Errorf(dfs.Incomplete, "create", string(p), "another client is writing the file: try again")
	}

	if f.inode.Writing {
		t.unfinished(f.inode)
	}

	n := *f.inode
	n.Unpublished = n.Unpublished && n.Version > 0 // An exclusive create becomes an overwrite.
	n.LastVersion = t.e.nextVersion(n.LastVersion)
	n.Writing = true
	if !r.super() && !isFlush(r, f.inode, op) {
		// A FUSE mount has already cleared the set-ID bits at the time of the write.
		n.Mode = withoutSetID(r, &n) // Writing clears the set-ID bits, as in write(2).
	}
	if op.BlockSize != 0 && n.Version == 0 {
		n.BlockSize = op.BlockSize
	}

	t.putInode(&n)
	t.beginWrite(r, &n, op)
	return &n, nil
}
