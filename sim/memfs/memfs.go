// Package memfs is the file system in memory under a simulated disk. It owns names, bytes and which of them are synced; time,
// faults and the luck of a crash belong to package world, its caller.
//
// It behaves as Pebble's crashable vfs.MemFS does, and a test compares the two. It exists because a run may have twenty million
// small files, which it packs (packed.go). It has no locks, since one task runs at a moment, and files have no times.
//
// # What lasts
//
//	INV-1  A sync of a file makes its bytes last, under whatever name it has, and not its name.
//	INV-2  A sync of a directory makes its entries last, and neither their bytes nor the entries of directories in it.
//	INV-3  Nothing else lasts. What a real disk may have written by itself, package world adds.
//
// Left out: permissions, symbolic links, "..", and holes in large files, which take memory as zeros.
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

// FS is one tree of files. Paths begin at its root, with or without a slash.
type FS struct {
	root   *node
	locked map[string]bool
}

// New makes an empty file system.
func New() *FS { return &FS{root: newDirectory()} }

// Synced is a copy that has what was synced and nothing else. Two names of one file become two files.
func (fs *FS) Synced() *FS { return &FS{root: fs.root.syncedCopy()} }

func pathError(name string, err error) error { return &os.PathError{Op: "open", Path: name, Err: err} }

// parent finds the directory that holds a path's last component. That is "" for the root, and after a slash at the end.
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
		if base = rest; first == "" {
			continue
		}
		if dir = dir.entries[first]; dir == nil {
			return nil, "", pathError(name, os.ErrNotExist)
		}
		if !dir.isDir() {
			return nil, "", pathError(name, syscall.ENOTDIR)
		}
	}
}

// place is parent for those who change an entry, which must have a name.
func (fs *FS) place(name string) (dir *node, base string, err error) {
	if dir, base, err = fs.parent(name); err == nil && base == "" {
		err = pathError(name, os.ErrInvalid)
	}
	return dir, base, err
}

// find is the node at a path. Errors are as package os has them, so that os.IsNotExist understands them.
func (fs *FS) find(name string) (*node, error) {
	n, base, err := fs.parent(name)
	if err != nil || base == "" {
		return n, err
	}
	if n = n.entries[base]; n == nil {
		return nil, pathError(name, os.ErrNotExist)
	}
	return n, nil
}

// Create implements vfs.FS. The file is a new one: who has the former one open keeps that.
func (fs *FS) Create(name string, _ vfs.DiskWriteCategory) (vfs.File, error) {
	dir, base, err := fs.place(name)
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

// OpenReadWrite implements vfs.FS. It makes a file that is missing.
func (fs *FS) OpenReadWrite(name string, _ vfs.DiskWriteCategory, _ ...vfs.OpenOption) (vfs.File, error) {
	dir, base, err := fs.place(name)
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
	dir, base, err := fs.place(newname)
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

// RemoveAll implements vfs.FS. What is not there is no error.
func (fs *FS) RemoveAll(name string) error {
	dir, base, err := fs.place(name)
	if err == nil {
		dir.set(base, nil)
	} else if !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

// Rename implements vfs.FS. It replaces whatever has the new name. Unlike Pebble's, one that fails keeps the old name.
func (fs *FS) Rename(oldname, newname string) error {
	from, oldBase, err := fs.place(oldname)
	if err != nil {
		return err
	}
	n := from.entries[oldBase]
	if n == nil {
		return pathError(oldname, os.ErrNotExist)
	}
	from.set(oldBase, nil) // first, so that no way leads from a directory into itself
	to, newBase, err := fs.place(newname)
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
		if dir = dir.entries[base]; !dir.isDir() {
			return pathError(name, syscall.ENOTDIR)
		}
	}
	return nil
}

// Lock implements vfs.FS: EAGAIN while somebody has the lock. A copy made by Synced has no locks.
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

// lock is a name that is held in FS.locked.
type lock struct {
	among map[string]bool // nil once it is closed
	name  string
}

// Close gives the lock up. A second call does nothing.
func (l *lock) Close() error {
	delete(l.among, l.name)
	l.among = nil
	return nil
}

// List implements vfs.FS: in the order of the names, since a map's would not follow from the seed.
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

// GetDiskUsage implements vfs.FS. This disk has no size.
func (*FS) GetDiskUsage(string) (vfs.DiskUsage, error) { return vfs.DiskUsage{}, vfs.ErrUnsupported }

// Unwrap implements vfs.FS.
func (*FS) Unwrap() vfs.FS { return nil }

// Exchange durably swaps the entries of one name in the root directories of two file systems.
func Exchange(a, b *FS, name string) {
	x, y := a.root.entries[name], b.root.entries[name]
	a.root.set(name, y)
	b.root.set(name, x)
	a.root.sync()
	b.root.sync()
}
