package namespace

import (
	protobuf "google.golang.org/protobuf/proto"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/proto"
)

// Atomic writes. The writer of a whole object expects what a bucket gives: its unfinished write is
// invisible and blocks no one, and the last write to complete wins. Blocks are named by inode and
// version, and a file has only one open version, so such a write gets an inode ID of its own. Until
// it completes, it exists only as a record in TableOpenWrite, which holds its CreateFile operation.
// Complete evaluates that operation again, and the new inode takes the place and the attributes of
// whatever file then has the path.

var probeAtomicReplaces = host.NewProbe("an atomic write replaces a file")

// hasLinks reports whether replacing the inode n would separate it from other names of its file.
func hasLinks(n *inodestore.Inode) bool { return n != nil && (everLinked(n) || linkedFile(n) != 0) }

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

	id := dfs.InodeID(t.newID())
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

	var err error
	c.target, err = e.findTarget(r, p, op)
	if err != nil {
		return c, err
	}

	c.Replaced = c.target.inode
	if hasLinks(c.Replaced) && op.Overwrite {
		return c, dfs.Errorf(dfs.Conflict, what, string(p), "the file got a hard link during the write: write again")
	}
	if err := e.checkTargetAccess(r, c.target, p, op); err != nil {
		return c, err
	}

	if c.Replaced == nil {
		c.File = open.pendingInode(id)
		placeInode(r, c.File, c.target.deepest)
		growth := dfs.Quota{Inodes: int64(c.target.missing), Bytes: length}
		return c, e.checkQuota(r, c.target.deepest.ID, 0, growth, "write", p)
	}

	c.File = successor(r, c.Replaced, open.pendingInode(id))
	return c, e.checkQuota(r, c.File.Parent, 0, dfs.Quota{Bytes: length - c.Replaced.Length}, "write", p)
}

// successor returns the inode that replaces old when the atomic write pending completes.
func successor(r *Request, old, pending *inodestore.Inode) *inodestore.Inode {
	n := *old
	n.ID = pending.ID
	n.BlockSize = pending.BlockSize
	n.DiscoveredHour = 0
	n.Unpublished = old.Unpublished && old.Version > 0

	// A file that has had only one version is taken to have no older object in the under store.
	n.LastVersion = max(pending.LastVersion, 2)
	if !r.super() {
		n.Mode = withoutSetID(r, &n)
	}
	return &n
}

// install puts the completed inode n of an atomic write into the tree.
func (t *txn) install(r *Request, c Completion, n *inodestore.Inode) error {
	old := c.Replaced
	if old == nil {
		op := c.open.atomic
		parent, err := t.parents(r, c.target, dfs.Path(op.Path), op.Recursive, dfs.NotPersisted, "complete")
		if err != nil {
			return err
		}

		n.Parent = parent.ID
		t.publish(&inodestore.Inode{ID: n.ID}, n)
		return nil
	}

	probeAtomicReplaces.Reached(t.e.h)
	var stamp []byte // New content does not renew a held TTL.
	if when := expiry(old); !when.IsZero() && old.Completed() {
		stamp = t.keptStamp(inodestore.TableTTL, ttlKey(when, old.ID))
	}

	t.reindexPin(old, &inodestore.Inode{ID: old.ID})
	t.drop(old)
	t.touch(n.Parent)
	t.publish(&inodestore.Inode{ID: n.ID}, n)
	if stamp != nil {
		t.putRecord(inodestore.TableTTL, ttlKey(expiry(n), n.ID), stamp)
	}
	return nil
}
