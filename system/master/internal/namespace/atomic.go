package namespace

import (
	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Atomic writes. The writer of a whole object expects what a bucket gives: its unfinished write is
// invisible and blocks no one, and the last write to complete wins. Until it completes, such a
// write exists only as a record in TableOpenWrite, which holds its CreateFile operation. Complete
// evaluates that operation again, for whatever file then has the path.
//
// Blocks are named by inode and version, which are therefore chosen when the write begins:
//
//   - A write-through becomes a new version of the file at its path. It reserves that file's next
//     version if it can. If it loses a race for that name, it gets another one at completion, and
//     the data is cached again from the under store.
//   - Any other write has its only copy in those blocks. It gets an inode ID of its own, and that
//     inode takes the place and the attributes of the file.

var probeAtomicReplaces = host.NewProbe("an atomic write replaces a file")

// beginAtomic opens an atomic write to p, at which the lookup f has found a file or nothing.
func (t *txn) beginAtomic(r *Request, f found, p dfs.Path, op *proto.CreateFile) (*inodestore.Inode, error) {
	if err := t.e.checkTarget(r, f, p, op); err != nil {
		return nil, err
	}

	kept := protobuf.CloneOf(op)
	kept.Path = string(p)
	w := openWrite{version: 1, session: r.Session, writeType: dfs.WriteType(op.WriteType), atomic: kept}
	if f.inode != nil {
		w.version = t.e.nextVersion(f.inode.LastVersion)
		kept.BlockSize, kept.ReplicationDurable = f.inode.BlockSize, f.inode.ReplicationDurable
	}

	var id dfs.InodeID
	if f.inode != nil && !f.inode.Writing && w.through() {
		reserved := *f.inode
		reserved.LastVersion = w.version
		t.putInode(&reserved)
		id, w.reserved = reserved.ID, true
	} else {
		id = dfs.InodeID(t.newID())
	}

	t.putOpenWrite(id, w)
	t.result.inode, t.result.version = id, w.version
	return w.pendingInode(id), nil
}

// pendingInode describes the atomic write w as an inode that is not in the tree.
func (w openWrite) pendingInode(id dfs.InodeID) *inodestore.Inode {
	n := newInode(id, w.version, w.atomic)
	n.Name = dfs.Path(w.atomic.Path).Name()
	return n
}

// planAtomic checks that the atomic write of the inode id may take its path now.
func (e *Evaluator) planAtomic(r *Request, id dfs.InodeID, open openWrite, length int64) (Completion, error) {
	const what = "complete"
	op, p := open.atomic, dfs.Path(open.atomic.Path)
	c := Completion{Conditional: op.IfInode != 0, Exclusive: !op.Overwrite, open: open}
	if err := checkWritable(e.m.Mounts(), what, p, open.writeType); err != nil {
		return c, err
	}

	if err := e.snapshots.checkWritable(e.view, what, p); err != nil {
		return c, err
	}

	var err error
	c.target, err = e.findTarget(r, p, op)
	if err != nil {
		return c, err
	}

	c.Replaced = c.target.inode
	if err := e.checkTargetAccess(r, c.target, p, op); err != nil {
		return c, err
	}

	if c.Replaced == nil {
		c.File = open.pendingInode(id)
		e.placeInode(r, p, c.File, c.target.deepest, c.target.deepest.ID)
		growth := dfs.Quota{Inodes: int64(c.target.missing), Bytes: length}
		return c, e.checkQuota(r, c.target.deepest.ID, 0, growth, "write", p)
	}

	c.File = e.successor(r, c.Replaced, id, open)
	return c, e.checkQuota(r, c.File.Parent, 0, dfs.Quota{Bytes: length - c.Replaced.Length}, "write", p)
}

// successor returns the inode that has the path of old after the atomic write w of the inode id.
func (e *Evaluator) successor(r *Request, old *inodestore.Inode, id dfs.InodeID, w openWrite) *inodestore.Inode {
	n := *old
	n.BlockSize = w.pendingInode(id).BlockSize
	n.Version = w.version
	n.Unpublished = old.Unpublished && old.Version > 0
	if !r.super() {
		n.Mode = withoutSetID(r, &n)
	}

	switch {
	case !w.through():
		n.ID, n.DiscoveredHour = id, 0
		// A file that has had only one version is taken to have no older object in the under store.
		n.LastVersion = max(w.version, 2)
	case old.ID != id || old.Version > w.version:
		n.LastVersion = e.nextVersion(old.LastVersion)
		n.Version = n.LastVersion
	}
	return &n
}

// install puts the completed inode n of an atomic write into the tree.
func (t *txn) install(r *Request, c Completion, n *inodestore.Inode) error {
	old := c.Replaced
	if old == nil {
		n.Version = c.open.version
		if c.open.reserved { // The ID belongs to a file that was removed or renamed.
			n.ID = dfs.InodeID(t.newID())
		}

		state := dfs.NotPersisted
		if n.Persist == dfs.Persisted { // The write has created its parents in the under store.
			state = dfs.Persisted
		}

		op := c.open.atomic
		parent, err := t.parents(r, c.target, dfs.Path(op.Path), op, state, "complete")
		if err == nil && state == dfs.Persisted && c.target.missing > 1 {
			err = t.persistUp(t.latest(c.target.deepest))
		}
		if err != nil {
			return err
		}

		n.Parent = parent.ID
		t.publish(&inodestore.Inode{ID: n.ID}, n)
		return nil
	}

	if old.ID == n.ID {
		if old.Writing { // publish revokes that write.
			t.unfinished(old)
		}
		t.publish(old, n)
		return nil
	}

	probeAtomicReplaces.Reached(t.e.h)
	t.reindexPin(old, &inodestore.Inode{ID: old.ID})
	t.drop(old)
	t.touch(n.Parent)
	t.publish(&inodestore.Inode{ID: n.ID}, n)
	return nil
}
