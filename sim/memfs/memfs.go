// Package memfs is the in-memory file system behind a simulated disk. It stores names and bytes and
// tracks which of them are synced. Package world adds latency, faults and randomized crash
// outcomes.
//
// It behaves like Pebble's crashable vfs.MemFS, and a test compares the two. Unlike MemFS, it
// stores small files compactly (see packed.go), because a run may have twenty million of them. It
// is not safe for concurrent use.
//
// # Durability
//
//   - Syncing a file makes its contents durable, but not its directory entry.
//   - Syncing a directory makes its entries durable, but not the contents of its files and
//     subdirectories.
//   - Nothing else is durable. Package world models what a real disk may write back on its own.
//
// Timestamps, permissions, symbolic links and ".." are not supported. Holes in large files are
// stored as zeros.
package memfs

import (
	"errors"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS is an in-memory file system. Paths are relative to its root, with or without a leading slash.
type FS struct {
	root   *node
	locked map[string]bool
}

// New returns an empty file system.
func New() *FS { return &FS{root: newDirectory()} }

// Synced returns a copy that contains only the synced state. Hard links become separate files.
func (fs *FS) Synced() *FS { return &FS{root: fs.root.syncedCopy()} }

// Clone returns a copy with the same synced and unsynced state, and without locks.
func (fs *FS) Clone() *FS { return &FS{root: fs.root.clone(map[*node]*node{})} }

// FlipBit flips a bit in the first occurrence of pattern in any file, in its synced contents too.
func (fs *FS) FlipBit(pattern []byte) (path string, offset int64, found bool) {
	return fs.root.flipBit("", pattern)
}

func pathError(name string, err error) error { return &os.PathError{Op: "open", Path: name, Err: err} }

// parent returns the directory that contains the last component of name, and that component. The
// component is "" for the root and after a trailing slash.
func (fs *FS) parent(name string) (dir *node, base string, err error) {
	if name == "." {
		return fs.root, "", nil
	}

	dir, base = fs.root, name
	for {
		first, rest, more := strings.Cut(base, "/")
		if !more {
			return dir, base, nil
		}

		base = rest
		if first == "" {
			continue
		}

		dir = dir.entries[first]
		if dir == nil {
			return nil, "", pathError(name, os.ErrNotExist)
		}
		if !dir.isDir() {
			return nil, "", pathError(name, syscall.ENOTDIR)
		}
	}
}

// entryParent is like parent, but fails if the last component is empty.
func (fs *FS) entryParent(name string) (dir *node, base string, err error) {
	dir, base, err = fs.parent(name)
	if err == nil && base == "" {
		err = pathError(name, os.ErrInvalid)
	}
	return dir, base, err
}

// find returns the node at a path. Its errors work with os.IsNotExist.
func (fs *FS) find(name string) (*node, error) {
	n, base, err := fs.parent(name)
	if err != nil || base == "" {
		return n, err
	}
	n = n.entries[base]
	if n == nil {
		return nil, pathError(name, os.ErrNotExist)
	}
	return n, nil
}

// Create implements vfs.FS. It always creates a new file; open handles keep referring to the old
// one.
func (fs *FS) Create(name string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	dir, base, err := fs.entryParent(name)
	if err != nil {
		return nil, err
	}
	n := &node{}
	dir.set(base, n)
	return &file{n: n, writable: true}, nil
}

// Open implements vfs.FS.
func (fs *FS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) {
	n, err := fs.find(name)
	if err != nil {
		return nil, err
	}
	return &file{n: n}, nil
}

// OpenReadWrite implements vfs.FS. It creates the file if necessary.
func (fs *FS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	dir, base, err := fs.entryParent(name)
	if err != nil {
		return nil, err
	}
	n := dir.entries[base]
	if n == nil {
		n = &node{}
		dir.set(base, n)
	}
	return &file{n: n, writable: true}, nil
}

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(name string) (vfs.File, error) { return fs.Open(name) }

// Link implements vfs.FS.
func (fs *FS) Link(oldname, newname string) error {
	n, err := fs.find(oldname)
	if err != nil {
		return err
	}

	dir, base, err := fs.entryParent(newname)
	if err != nil {
		return err
	}
	if dir.entries[base] != nil {
		return pathError(newname, os.ErrExist)
	}

	dir.set(base, n)
	return nil
}

// Remove implements vfs.FS.
func (fs *FS) Remove(name string) error {
	n, err := fs.find(name)
	if err != nil {
		return err
	}
	if n.isDir() && len(n.entries) > 0 {
		return pathError(name, syscall.ENOTEMPTY)
	}
	return fs.RemoveAll(name)
}

// RemoveAll implements vfs.FS. A missing path is not an error.
func (fs *FS) RemoveAll(name string) error {
	dir, base, err := fs.entryParent(name)
	if err == nil {
		dir.set(base, nil)
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Rename implements vfs.FS. It replaces any existing target. Unlike in Pebble's MemFS, a failed
// rename keeps the old name.
func (fs *FS) Rename(oldname, newname string) error {
	from, oldBase, err := fs.entryParent(oldname)
	if err != nil {
		return err
	}

	n := from.entries[oldBase]
	if n == nil {
		return pathError(oldname, os.ErrNotExist)
	}

	from.set(oldBase, nil) // unlink first, so that a directory cannot move into itself
	to, newBase, err := fs.entryParent(newname)
	if err != nil {
		to, newBase = from, oldBase
	}

	to.set(newBase, n)
	return err
}

// ReuseForWrite implements vfs.FS.
func (fs *FS) ReuseForWrite(oldname, newname string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := fs.Rename(oldname, newname); err != nil {
		return nil, err
	}
	return fs.OpenReadWrite(newname, category)
}

// MkdirAll implements vfs.FS.
func (fs *FS) MkdirAll(name string, _ os.FileMode) error {
	dir := fs.root
	for base := range strings.SplitSeq(name, "/") {
		if base == "" || base == "." {
			continue
		}
		if dir.entries[base] == nil {
			dir.set(base, newDirectory())
		}
		dir = dir.entries[base]
		if !dir.isDir() {
			return pathError(name, syscall.ENOTDIR)
		}
	}
	return nil
}

// Lock implements vfs.FS. It returns EAGAIN if the lock is held. A copy made by Synced has no
// locks.
func (fs *FS) Lock(name string) (io.Closer, error) {
	if fs.locked[name] {
		return nil, syscall.EAGAIN
	}
	if _, err := fs.Create(name, vfs.WriteCategoryUnspecified); err != nil {
		return nil, err
	}
	if fs.locked == nil {
		fs.locked = map[string]bool{}
	}

	fs.locked[name] = true
	return &lock{fs.locked, name}, nil
}

// lock is a file lock returned by FS.Lock.
type lock struct {
	locked map[string]bool // nil after Close
	name   string
}

// Close releases the lock. It is idempotent.
func (l *lock) Close() error {
	delete(l.locked, l.name)
	l.locked = nil
	return nil
}

// List implements vfs.FS. The names are sorted, to keep runs deterministic.
func (fs *FS) List(name string) ([]string, error) {
	dir, _, err := fs.parent(name + "/")
	if err != nil {
		return nil, err
	}
	return slices.Sorted(maps.Keys(dir.entries)), nil
}

// Stat implements vfs.FS.
func (fs *FS) Stat(name string) (vfs.FileInfo, error) {
	n, err := fs.find(name)
	if err != nil {
		return nil, err
	}
	return info{path.Base(name), n.size(), n.isDir()}, nil
}

// PathBase implements vfs.FS.
func (*FS) PathBase(p string) string { return path.Base(p) }

// PathJoin implements vfs.FS.
func (*FS) PathJoin(elem ...string) string { return path.Join(elem...) }

// PathDir implements vfs.FS.
func (*FS) PathDir(p string) string { return path.Dir(p) }

// GetDiskUsage implements vfs.FS. It is not supported.
func (*FS) GetDiskUsage(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, vfs.ErrUnsupported }

// Unwrap implements vfs.FS.
func (*FS) Unwrap() vfs.FS { return nil }

// Exchange swaps the file or directory called name in the root of a with the one in the root of b,
// and syncs both roots.
func Exchange(a, b *FS, name string) {
	x, y := a.root.entries[name], b.root.entries[name]
	a.root.set(name, y)
	b.root.set(name, x)
	a.root.sync()
	b.root.sync()
}
