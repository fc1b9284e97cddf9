package namespace

import (
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// File is an inode and its path.
type File struct {
	Path  dfs.Path
	Inode *inodestore.Inode
}

// PersistQueue returns up to limit files that wait to be persisted, starting at inode ID from. A
// shorter page is the last. It omits files in removed directories. An unreadable inode is an error,
// because an unmount must not mistake it for the end of the queue.
func (m *StateMachine) PersistQueue(from dfs.InodeID, limit int) ([]File, error) {
	return m.filesOf(inodestore.TablePersist, from, limit)
}

// Replicated returns the files that have replication bounds, paged like PersistQueue.
func (m *StateMachine) Replicated(from dfs.InodeID, limit int) ([]File, error) {
	return m.filesOf(inodestore.TableReplicas, from, limit)
}

// filesOf returns a page of the files whose IDs are the keys of table.
func (m *StateMachine) filesOf(table inodestore.Table, from dfs.InodeID, limit int) ([]File, error) {
	var queue []File
	err := m.View(func(r inodestore.Reader) error {
		var fault error
		err := r.Records(table, nil, idKey(uint64(from)), func(key, _ []byte) bool {
			var n *inodestore.Inode
			if n, fault = inodeByID(r, r.Record, dfs.InodeID(keyID(key))); n == nil {
				return fault == nil
			}
			p, err := pathOf(r, r.Record, n)
			if err == nil {
				queue = append(queue, File{p, n})
			} else if !dfs.IsKind(err, dfs.NotFound) {
				fault = err
			}
			return fault == nil && len(queue) < limit
		})
		if err == nil {
			err = fault
		}
		return err
	})
	return queue, err
}

// RequestPersist queues a cache-only file for persistence. It does nothing for a file that is
// persisted, already queued or not a regular file. It returns Incomplete for a file without
// content.
func (e *Evaluator) RequestPersist(ctx context.Context, r Request, p dfs.Path) (Outcome, error) {
	return e.change(ctx, r, p, "persist", func(_ *txn, n *inodestore.Inode) error {
		if err := checkAccess(&r, n, permWrite, "persist", p); err != nil {
			return err
		}
		if n.IsDir() || n.Persist != dfs.NotPersisted || isContentless(n) {
			return nil
		}
		if err := e.checkWritable("persist", p, dfs.WriteAsyncThrough); err != nil {
			return err
		}
		if n.Version == 0 {
			return dfs.Errorf(dfs.Incomplete, "persist", string(p), "it is still being written")
		}
		n.Persist = dfs.ToBePersisted
		return nil
	}, nil)
}

// CheckPersisted returns the file at p if it has the given ID and version, and Stale otherwise. It
// checks no permissions.
func (e *Evaluator) CheckPersisted(p dfs.Path, id dfs.InodeID, version uint32) (*inodestore.Inode, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.persisting(p, id, version)
}

// persisting is CheckPersisted for a caller that holds e.mu.
func (e *Evaluator) persisting(p dfs.Path, id dfs.InodeID, version uint32) (*inodestore.Inode, error) {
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
	ctx context.Context, lock *PathLock, p dfs.Path, id dfs.InodeID, version uint32, stored ufs.Entry,
) error {
	t, err := e.do(ctx, Request{Superuser: "", Lock: lock, Identity: dfs.Identity{User: "root"}}, []dfs.Path{p}, func(
		t *txn,
	) error {
		n, err := e.persisting(p, id, version)
		if err != nil {
			return err
		}
		after := *n
		after.Persist, after.Fingerprint, after.Unpublished = dfs.Persisted, stored.Fingerprint, false
		after.Replaces = ""
		recordStored(&after, &stored)
		t.putInode(&after)
		t.reindex(n, &after)
		if err = t.persistParents(&after); err == nil {
			e.published(id)
		}
		return err
	})
	if err != nil {
		return err
	}
	return t.Wait(ctx)
}

// Unpersisted examines up to limit location records, starting at inode ID from, and returns the
// files among them whose content only workers have. next is where to continue, or 0 at the end.
func (m *StateMachine) Unpersisted(from dfs.InodeID, limit int) (files []File, next dfs.InodeID, err error) {
	err = m.View(func(r inodestore.Reader) error {
		var fault error
		err := r.Records(inodestore.TableLocation, nil, idKey(uint64(from)), func(key, _ []byte) bool {
			id := dfs.InodeID(keyID(key))
			if limit--; limit < 0 {
				next = id
				return false
			}
			var n *inodestore.Inode
			if n, fault = inodeByID(r, r.Record, id); n == nil || n.IsDir() ||
				n.Persist == dfs.Persisted || n.Length == 0 {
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
