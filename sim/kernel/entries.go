package kernel

import (
	"context"
	"errors"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// This file has the system calls that add, remove and rename the entries of directories.

// NoReplace is RENAME_NOREPLACE.
const NoReplace = 1

// An entryCreator sends a request that creates a name.
type entryCreator func(fs fuse.RawFileSystem, header fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status

// createEntry adds a name that must not exist (create_new_entry).
func (k *Kernel) createEntry(request, path string, create entryCreator) error {
	return k.inParent(path, func(w walk, dir *inode, name string) error {
		w.revalidate = true // LOOKUP_EXCL
		existing, err := w.child(dir, name)
		if err == nil {
			existing.put()
			return syscall.EEXIST
		}
		if !errors.Is(err, syscall.ENOENT) {
			return err
		}

		var out fuse.EntryOut
		err = k.call(request, dir.id, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			out = fuse.EntryOut{}
			return create(fs, h, name, &out)
		})
		if err != nil {
			return err
		}

		dir.statStale = true
		dir.enter(name, &out, k.attrVersion).put()
		return nil
	})
}

// Mkdir is mkdir(2).
func (k *Kernel) Mkdir(path string, mode uint32) error {
	return k.createEntry("MKDIR", path,
		func(fs fuse.RawFileSystem, h fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
			return fs.Mkdir(nil, &fuse.MkdirIn{InHeader: h, Mode: mode}, name, out)
		})
}

// Mknod is mknod(2) for a regular file, a FIFO or a socket.
func (k *Kernel) Mknod(path string, mode uint32) error {
	return k.createEntry("MKNOD", path,
		func(fs fuse.RawFileSystem, h fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
			return fs.Mknod(nil, &fuse.MknodIn{InHeader: h, Mode: mode}, name, out)
		})
}

// Symlink is symlink(2).
func (k *Kernel) Symlink(target, path string) error {
	return k.createEntry("SYMLINK", path,
		func(fs fuse.RawFileSystem, h fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
			return fs.Symlink(nil, &h, target, name, out)
		})
}

// Link is linkat(2) with AT_EMPTY_PATH.
func (f *File) Link(path string) error {
	return f.n.k.createEntry("LINK", path,
		func(fs fuse.RawFileSystem, h fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
			return fs.Link(nil, &fuse.LinkIn{InHeader: h, Oldnodeid: f.n.id}, name, out)
		})
}

// Unlink is unlink(2).
func (k *Kernel) Unlink(path string) error { return k.remove(path, false) }

// Rmdir is rmdir(2).
func (k *Kernel) Rmdir(path string) error { return k.remove(path, true) }

func (k *Kernel) remove(path string, isDir bool) error {
	return k.inParent(path, func(w walk, dir *inode, name string) error {
		n, err := w.child(dir, name)
		if err != nil {
			return err
		}
		defer n.put()

		if err := n.checkVictim(isDir); err != nil {
			return err
		}
		defer n.acquire()()

		request, handle := "UNLINK", fuse.RawFileSystem.Unlink
		if isDir {
			request, handle = "RMDIR", fuse.RawFileSystem.Rmdir
		}
		err = k.call(request, dir.id, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			return handle(fs, nil, &h, name)
		})

		if err == nil {
			n.unlinked()
			dir.statStale = true
		}
		if err == nil || errors.Is(err, syscall.ENOENT) {
			dir.dropDentry(name)
		}
		return err
	})
}

// checkVictim checks the type of an inode that is to be removed or replaced (may_delete).
func (n *inode) checkVictim(wantDir bool) error {
	switch {
	case wantDir == n.isDir():
		return nil
	case wantDir:
		return syscall.ENOTDIR
	}
	return syscall.EISDIR
}

// unlinked records that the inode has lost its name (fuse_entry_unlinked).
func (n *inode) unlinked() {
	n.bumpVersion()
	n.statStale = true
}

// Rename is rename(2).
func (k *Kernel) Rename(from, to string) error { return k.RenameWith(from, to, 0) }

// RenameWith is renameat2(2). Neither path may be below the other.
func (k *Kernel) RenameWith(from, to string, flags uint32) error {
	return k.retryStale(func(w walk) error {
		fromDir, fromName, err := w.resolveParent(from)
		if err != nil {
			return err
		}
		defer fromDir.put()

		toDir, toName, err := w.resolveParent(to)
		if err != nil {
			return err
		}
		defer toDir.put()

		upper, lower := fromDir, toDir
		if strings.Count(to, "/") < strings.Count(from, "/") {
			upper, lower = toDir, fromDir
		}
		if upper != lower { // lock_rename
			_ = k.renames.Lock(context.Background())
			defer k.renames.Unlock()
			defer upper.acquire()()
		}
		defer lower.acquire()()

		return w.holdingLock().rename(entry{fromDir, fromName}, entry{toDir, toName}, flags)
	})
}

// entry is a name in a directory.
type entry struct {
	dir  *inode
	name string
}

func (w walk) rename(from, to entry, flags uint32) error {
	source, err := w.child(from.dir, from.name)
	if err != nil {
		return err
	}
	defer source.put()
	defer source.acquire()()

	target, err := w.child(to.dir, to.name)
	if err != nil && !errors.Is(err, syscall.ENOENT) {
		return err
	}

	if target != nil {
		defer target.put()
		if flags&NoReplace != 0 {
			return syscall.EEXIST
		}
		if err := target.checkVictim(source.isDir()); err != nil || target == source {
			return err
		}
		defer target.acquire()()
	}

	err = w.k.call("RENAME", from.dir.id, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		return fs.Rename(nil, &fuse.RenameIn{InHeader: h, Newdir: to.dir.id, Flags: flags}, from.name, to.name)
	})
	if err != nil {
		return err
	}

	if target != nil {
		target.unlinked()
	}
	source.statStale = true
	from.dir.statStale = true
	to.dir.statStale = true

	validUntil := source.detach()
	from.dir.dropDentry(from.name)
	to.dir.attach(to.name, source, validUntil)
	return nil
}
