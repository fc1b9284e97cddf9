package metasync

import (
	"context"
	"fmt"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// listLocked merges a listing of dir into the namespace. The caller must hold a path lock on dir.
// gone is true if the under store no longer has the directory; the caller must then release the
// lock and sync the path itself.
//
// If the listing fails midway, batches already committed remain, later children are left unchanged,
// and the directory is not marked as loaded.
func (s *Syncer) listLocked(
	ctx context.Context, lock *namespace.PathLock, store ufs.Store, dir dfs.Path, rel string,
) (gone bool, err error) {
	m := merge{s: s, ctx: ctx, lock: lock, dir: dir}
	for entry, err := range store.List(ctx, rel, "") {
		if dfs.IsKind(err, dfs.NotFound) || dfs.IsKind(err, dfs.NotDirectory) {
			n, _, _, err := s.m.Peek(dir)
			if err != nil || rel == "" || n == nil || n.Persist == dfs.Persisted {
				return true, err
			}
			break // The directory exists only in the namespace.
		}
		if err != nil {
			return false, dfs.Wrap(err, "list the under store", string(dir))
		}
		if err := m.add(entry); err != nil {
			return false, err
		}
	}
	return false, m.finish()
}

// merge joins a sorted under-store listing with the sorted children in the namespace. It holds one
// page of children and one batch of uncommitted results, regardless of the directory's size.
type merge struct {
	s    *Syncer
	ctx  context.Context
	lock *namespace.PathLock
	dir  dfs.Path

	children []*inodestore.Inode // current page of children in the namespace
	after    string
	drained  bool
	batch    []namespace.SyncEntry

	unmappable namespace.UnmappableList
}

// add processes the next entry of the listing, after marking the children that sort before it as
// missing. The descendants of a missing directory are removed before the directory itself, so a
// crash in between leaves an empty directory for the next sync to remove.
func (m *merge) add(entry ufs.Entry) error {
	if entry.Unmappable == "" {
		entry.Unmappable = ufs.WhyUnmappable(entry.Name)
	}
	if entry.Unmappable == "" && len(m.dir.Join(entry.Name)) > dfs.MaxPathBytes {
		entry.Unmappable = fmt.Sprintf("the path is longer than %d bytes", dfs.MaxPathBytes)
	}
	if entry.Unmappable != "" {
		m.unmappable.Add(entry)
		return nil
	}
	if err := m.markMissingBefore(entry.Name, true); err != nil {
		return err
	}
	if len(m.children) > 0 && m.children[0].Name == entry.Name {
		if err := m.s.removeDescendants(m.ctx, m.lock, m.dir.Join(entry.Name), m.children[0], entry); err != nil {
			return err
		}
		m.children = m.children[1:]
	}
	return m.push(namespace.SyncEntry{Entry: entry})
}

// markMissingBefore marks the children that sort before name as missing, or all remaining children
// if bounded is false.
func (m *merge) markMissingBefore(name string, bounded bool) error {
	for {
		if err := m.refill(); err != nil {
			return err
		}
		if len(m.children) == 0 || bounded && m.children[0].Name >= name {
			return nil
		}
		gone := namespace.SyncEntry{Entry: ufs.Entry{Name: m.children[0].Name}, Gone: true}
		if err := m.s.removeDescendants(m.ctx, m.lock, m.dir.Join(gone.Name), m.children[0], ufs.Entry{}); err != nil {
			return err
		}
		m.children = m.children[1:]
		if err := m.push(gone); err != nil {
			return err
		}
	}
}

// refill loads the next page of the directory's children from the namespace when the current page
// is used up. Later pages cannot have changed: the path lock prevents concurrent creates and
// renames, and the merge itself changes only earlier names.
func (m *merge) refill() error {
	if len(m.children) > 0 || m.drained {
		return nil
	}
	n, _, _, err := m.s.m.Peek(m.dir)
	if err != nil || n == nil {
		m.drained = true
		return err
	}
	m.children, err = m.s.page(n.ID, m.after)
	m.drained = len(m.children) < batchEntries
	if len(m.children) > 0 {
		m.after = m.children[len(m.children)-1].Name
	}
	return err
}

// push adds a result to the batch, and flushes the batch when it is full.
func (m *merge) push(entry namespace.SyncEntry) error {
	m.batch = append(m.batch, entry)
	if len(m.batch) < batchEntries {
		return nil
	}
	return m.flush(false)
}

// flush commits the batch. loaded marks it as the last batch of a complete listing.
func (m *merge) flush(loaded bool) error {
	_, err := m.s.e.SyncChildren(m.ctx, m.lock, m.dir, m.batch, loaded, m.s.onRemoved)
	m.batch = m.batch[:0]
	return err
}

// finish marks the remaining children as missing and the directory as loaded, after a complete
// listing.
func (m *merge) finish() error {
	if err := m.markMissingBefore("", false); err != nil {
		return err
	}
	// Log the entries with invalid names before marking the directory as loaded. Otherwise a
	// client's listing could omit those entries without reporting them.
	if err := m.s.e.SetUnmappable(m.ctx, m.lock, m.dir, &m.unmappable); err != nil {
		return err
	}
	return m.flush(true)
}
