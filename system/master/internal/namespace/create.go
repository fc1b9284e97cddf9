package namespace

import (
	"cmp"
	"context"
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
	Path     dfs.Path          // the path that holds the file's inode, if the request named another hard link
	// Left is set if a rename replaced one hard link of a file that has other links. It is the
	// inode of that file, and LeftPath is the path at which the inode is stored.
	Left     *inodestore.Inode
	LeftPath dfs.Path
}

// Result returns the mutation's result in the compact form that is recorded for retries.
func (t *Proposal) Result() (id dfs.InodeID, version uint32, count int64) {
	return t.result.inode, t.result.version, t.result.count
}

// LockDelegated reports whether a proposal of LockFile has given its session a delegation.
func (t *Proposal) LockDelegated() bool { return t.result.count == 1 }

// Create creates a file with an open write or, with op.Overwrite, opens a new version of an
// existing file. The file is visible at once, and keeps its previous length and version until
// Complete. With op.Empty it is complete immediately.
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

		f, err := lookup(e.view, &r, p)
		if op.IfInode != 0 &&
			(dfs.IsKind(err, dfs.NotDirectory) ||
				(err == nil && (f.inode == nil || uint64(fileID(f.inode)) != op.IfInode))) {
			return dfs.Errorf(dfs.Stale, what, string(p), "the file was removed, renamed or replaced")
		}

		if err != nil {
			return dfs.Wrap(err, what, string(p))
		}
		if f.inode != nil {
			out.Inode, err = t.overwrite(&r, f, p, op)
			return err
		}

		parent, err := t.parents(&r, f, p, op.Recursive, dfs.NotPersisted, what)
		if err == nil {
			err = e.checkCreateQuota(&r, f, p, op)
		}
		if err != nil {
			return err
		}

		// The first version of a file goes straight to its path in the under store, where an
		// overwrite may replace an unknown object. A quota could then no longer refuse it. Later
		// versions are staged.
		version := uint32(1)
		if op.Overwrite && !op.Empty && e.limitedBy(f.deepest.ID) != 0 {
			version++
		}

		out.Inode = t.newFile(&r, parent, p.Name(), version, op)
		return nil
	})
	return out, err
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

	f, err := lookup(e.view, &r, p)
	switch {
	case err != nil:
		return dfs.Wrap(err, what, string(p))
	case f.inode != nil && f.inode.IsDir():
		return dfs.Errorf(dfs.IsDirectory, what, string(p), "a directory has this name")
	case f.inode != nil && !op.Overwrite:
		return dfs.Errorf(dfs.AlreadyExists, what, string(p), "the file exists, and overwriting was not requested")
	case f.inode != nil:
		return checkAccess(&r, f.inode, permWrite, what, p)
	case f.missing > 1 && !op.Recursive:
		return f.mustExist(what, p)
	}
	return cmp.Or(checkAccess(&r, f.deepest, permWrite|permExecute, what, p), e.checkCreateQuota(&r, f, p, op))
}

// checkCreateQuota checks that there is room for a new file and its missing ancestors. A file that
// is about to be written needs at least one byte, which saves an upload that would be refused.
func (e *Evaluator) checkCreateQuota(r *Request, f found, p dfs.Path, op *proto.CreateFile) error {
	growth := dfs.Quota{Inodes: int64(f.missing)}
	if !op.Empty {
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
		return dfs.Errorf(dfs.ReadOnly, op, string(p), "the mount at %s is read-only", mount.Path)
	}
	return checkName(op, p, rel)
}

// checkName rejects names that are reserved for temporary objects in under stores.
func checkName(op string, p dfs.Path, rel string) error {
	if ufs.IsStaged(rel) {
		return dfs.Errorf(dfs.InvalidArgument, op, string(p), "names that begin with %q are reserved: choose another",
			ufs.TempPrefix)
	}
	return nil
}

// now returns the current time, but never a time earlier than one that it has already returned in
// this leadership epoch. The caller holds e.mu.
func (e *Evaluator) now() time.Time {
	e.lastTime = max(e.lastTime, e.h.Now().UnixNano())
	return time.Unix(0, e.lastTime)
}

// newFile creates a file. Unless op.Empty is set, the file has a write in progress, and its state
// is NotPersisted until the write completes.
func (t *txn) newFile(
	r *Request, parent *inodestore.Inode, name string, version uint32, op *proto.CreateFile,
) *inodestore.Inode {
	n := &inodestore.Inode{
		ID: dfs.InodeID(t.newID()), Parent: parent.ID, Name: name, Type: dfs.TypeFile, Mode: op.Mode & 0o7777,
		Owner: r.Identity.User, Group: groupOf(r, parent), ModTime: t.e.now(), BlockSize: op.BlockSize,
		LastVersion: version, Writing: true, Persist: dfs.NotPersisted,
		ReplicationMin: op.ReplicationMin, ReplicationMax: op.ReplicationMax, ReplicationDurable: op.ReplicationDurable,
		TTL: time.Duration(op.Ttl), TTLAction: dfs.TTLAction(op.TtlAction),
	}
	if n.BlockSize == 0 {
		n.BlockSize = dfs.DefaultBlockSizeBytes
	}

	switch {
	case op.Symlink != "":
		n.Type, n.Target = dfs.TypeSymlink, op.Symlink
	case op.Special != "":
		n.Type, n.Target = dfs.TypeSpecial, op.Special
	}

	inherit(n, parent)
	n.Unpublished = !op.Overwrite

	if !op.Empty {
		t.putInode(n)
		t.beginWrite(r, n, dfs.WriteType(op.WriteType))
		return n
	}

	n.Version, n.Writing = n.LastVersion, false
	if r.Stored != nil { // The caller has created a symbolic link in the under store.
		n.Persist, n.Unpublished = dfs.Persisted, false
		recordStored(n, r.Stored)
	} else if op.WriteType != proto.WriteType(dfs.WriteMustCache) && !isContentless(n) {
		n.Persist = dfs.ToBePersisted
	}

	t.putInode(n)
	t.reindex(&inodestore.Inode{ID: n.ID}, n)
	t.result.inode, t.result.version = n.ID, n.Version
	return n
}

// isContentless reports whether n is a symbolic link, a special file, or an additional hard link
// that only refers to another inode.
func isContentless(n *inodestore.Inode) bool {
	return n.Type == dfs.TypeSymlink || n.Type == dfs.TypeSpecial || linkedFile(n) != 0
}

// putOpenWrite records which session is writing a file. Any earlier writer of the file loses the
// right to complete its write.
func (t *txn) putOpenWrite(id dfs.InodeID, w openWrite) {
	t.putRecord(inodestore.TableOpenWrite, idKey(uint64(id)), w.encode())
}

// beginWrite records r as the writer of n.LastVersion, and returns that version as the result.
func (t *txn) beginWrite(r *Request, n *inodestore.Inode, w dfs.WriteType) {
	t.putOpenWrite(n.ID, openWrite{location{n.Parent, n.Name}, n.LastVersion, r.Session, w})
	t.result.inode, t.result.version = n.ID, n.LastVersion
}

// overwrite opens a new version of an existing file. The current version stays readable until
// Complete. Another client's open write is revoked, and its Complete will return Stale.
func (t *txn) overwrite(r *Request, f found, p dfs.Path, op *proto.CreateFile) (*inodestore.Inode, error) {
	const what = "create"
	switch {
	case f.inode.IsDir():
		return nil, dfs.Errorf(dfs.IsDirectory, what, string(p), "a directory has this name")
	case linkedFile(f.inode) != 0 && t.fileRemoved(linkedFile(f.inode)):
		return nil, ErrPrimaryMoved // The link is dangling and will be purged shortly.
	case !op.Overwrite:
		return nil, dfs.Errorf(dfs.AlreadyExists, what, string(p), "the file exists, and overwriting was not requested")
	case linkedFile(f.inode) != 0:
		return nil, ErrPrimaryMoved
	case f.inode.Type == dfs.TypeSpecial:
		return nil, dfs.Errorf(dfs.AlreadyExists, what, string(p),
			"a special file (%s) has this name: remove it first", f.inode.Target)
	case isContentless(f.inode):
		return nil, dfs.Errorf(dfs.AlreadyExists, what, string(p),
			"a symbolic link has this name: write to its target %q, or remove it first", f.inode.Target)
	}

	// A FUSE mount flushes writes made through descriptors that were opened earlier. As in POSIX, a
	// chmod after the open must not make those writes fail.
	flush := op.IfInode != 0 && r.opened(f.inode)
	if err := checkAccess(r, f.inode, permWrite, what, p); err != nil && !flush {
		return nil, err
	}
	if op.IfVersion != 0 && op.IfVersion != f.inode.Version {
		return nil, dfs.Errorf(dfs.Stale, what, string(p), "the file has version %d, not %d: read it again",
			f.inode.Version, op.IfVersion)
	}
	if f.inode.Writing && op.NoTakeover {
		return nil, dfs.Errorf(dfs.Incomplete, what, string(p), "another client is writing the file: try again")
	}
	if f.inode.Writing {
		t.unfinished(f.inode)
	}

	n := *f.inode
	// Clear Unpublished if the file has no completed version, because its earlier writer may
	// already have created an object at the file's path in the under store.
	n.Unpublished = n.Unpublished && n.Version > 0
	n.LastVersion = t.e.nextVersion(n.LastVersion)
	n.Writing = true
	if !r.super() && !flush { // A FUSE mount has already cleared the set-ID bits at the time of the write.
		n.Mode = withoutSetID(r, &n) // Writing clears the set-ID bits, as in write(2).
	}
	if op.BlockSize != 0 && n.Version == 0 {
		n.BlockSize = op.BlockSize
	}

	t.putInode(&n)
	t.beginWrite(r, &n, dfs.WriteType(op.WriteType))
	return &n, nil
}
