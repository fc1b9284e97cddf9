package understore

import (
	"context"
	"sync"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// maxDirectWrites bounds DirectWrites. At this number, all writes are forgotten.
const maxDirectWrites = 1 << 16

// DirectWrites remembers the open writes that go directly to a file's path in an under store,
// instead of to a staged object. It is safe for concurrent use.
//
// A worker commits such a write without a path lock. If the file left its path meanwhile, another
// file may have used that path, and removed or replaced the object. The leader must then confirm
// the object in the store. If nothing was renamed during the write, the worker's response is proof
// enough. A write that is not remembered, as after a failover, is always confirmed.
type DirectWrites struct {
	mu     sync.Mutex
	moves  uint64 // counts the operations that can take a file from its path
	byFile map[dfs.FileVersion]DirectWrite
}

// DirectWrite is the state of the namespace when a write began.
type DirectWrite struct {
	path   dfs.Path
	moves  uint64
	mounts *mounttable.Table
}

// Snapshot returns the current state for a write to p.
func (d *DirectWrites) Snapshot(p dfs.Path, mounts *mounttable.Table) DirectWrite {
	d.mu.Lock()
	defer d.mu.Unlock()
	return DirectWrite{p, d.moves, mounts}
}

// Add remembers a write.
func (d *DirectWrites) Add(file dfs.FileVersion, w DirectWrite) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.byFile == nil || len(d.byFile) >= maxDirectWrites {
		d.byFile = map[dfs.FileVersion]DirectWrite{}
	}
	d.byFile[file] = w
}

// End forgets a write, and returns what Add recorded, or the zero value.
func (d *DirectWrites) End(file dfs.FileVersion) DirectWrite {
	d.mu.Lock()
	defer d.mu.Unlock()
	w := d.byFile[file]
	delete(d.byFile, file)
	return w
}

// Path returns the path that the write began with.
func (w DirectWrite) Path() dfs.Path { return w.path }

// RecordMove records an operation that can take a file from its path. The caller calls it both
// before and after the operation.
func (d *DirectWrites) RecordMove() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.moves++
}

// RemoveRefused removes the object that a refused direct write has created at p, so that a file
// that was removed or renamed does not reappear. It leaves any other object alone, and also one
// that the namespace has loaded. The caller must not hold a path lock.
func (m *Manager) RemoveRefused(ctx context.Context, p dfs.Path, fingerprint string) error {
	lock, err := m.Evaluator.LockPaths(ctx, p)
	if err != nil {
		return err
	}
	defer lock.Unlock()

	// A deposed leader could refuse a write that its successor accepts.
	if err := m.Barrier(ctx); err != nil {
		return err
	}

	n, _, _, err := m.State.Peek(p)
	if err != nil || (n != nil && !n.Unpublished) {
		return err
	}

	at, err := m.Locate(ctx, p)
	if err != nil || at.Store == nil {
		return err
	}

	if entry, err := at.Store.Stat(ctx, at.Rel); err != nil || entry.Dir || entry.Fingerprint != fingerprint {
		return err
	}

	m.Writes.RecordMove() // Another write of the same content may have created the object.
	return RemoveIfExists(ctx, at.Store, at.Rel)
}

// AwaitsContent reports whether n is an empty file that has never reached the under store. The
// first overwrite of such a file is a direct write.
func AwaitsContent(n *inodestore.Inode) bool {
	return n.Type == dfs.TypeFile && n.Unpublished && n.Version == 1 && n.Length == 0
}

// LoadStoredContent replaces the content of the empty, unpersisted file n with whatever the under
// store has at its location, which loses no data. The caller holds lock on the file's path.
func (m *Manager) LoadStoredContent(
	ctx context.Context, lock *namespace.PathLock, at Location, n *inodestore.Inode,
) error {
	entry, err := at.Store.Stat(ctx, at.Rel)
	if err == nil {
		err = m.Evaluator.SetPersisted(ctx, lock, at.Path(), n.ID, n.Version, ufs.Entry{})
	}
	if err == nil {
		_, err = m.Evaluator.SyncChildren(ctx, lock, at.Path().Parent(), []namespace.SyncEntry{{Entry: entry}}, false,
			m.onRemoved)
	}
	return err
}
