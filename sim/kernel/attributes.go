package kernel

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// This file has the system calls that read and change the attributes of a path.

// Stat is lstat(2).
func (k *Kernel) Stat(path string) (attr fuse.Attr, err error) {
	err = k.at(path, func(n *inode, pid uint32) (err error) {
		attr, err = n.stat(pid, nil)
		return err
	})
	return attr, err
}

// Readlink is readlink(2).
func (k *Kernel) Readlink(path string) (string, error) {
	var target []byte
	err := k.at(path, func(n *inode, pid uint32) error {
		if n.fileType != syscall.S_IFLNK {
			return syscall.EINVAL
		}
		return k.call("READLINK", n.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) (status fuse.Status) {
			target, status = fs.Readlink(nil, &h)
			return status
		})
	})
	return string(target), err
}

// Truncate is truncate(2) of a regular file.
func (k *Kernel) Truncate(path string, size int64) error {
	return k.at(path, func(n *inode, pid uint32) error { return n.truncate(pid, nil, size) })
}

// Chmod is chmod(2).
func (k *Kernel) Chmod(path string, mode uint32) error {
	return k.setAttr(path, fuse.SetAttrInCommon{Valid: fuse.FATTR_MODE, Mode: mode})
}

// SetModTime is utimensat(2) for the mtime.
func (k *Kernel) SetModTime(path string, t time.Time) error {
	return k.setAttr(path, fuse.SetAttrInCommon{
		Valid: fuse.FATTR_MTIME, Mtime: uint64(t.Unix()), Mtimensec: uint32(t.Nanosecond()),
	})
}

// setAttr sends SETATTR without a size (fuse_do_setattr).
func (k *Kernel) setAttr(path string, in fuse.SetAttrInCommon) error {
	return k.at(path, func(n *inode, pid uint32) error {
		defer n.acquire()()

		var out fuse.AttrOut
		err := k.call("SETATTR", n.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			in.InHeader = h
			out = fuse.AttrOut{}
			return fs.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: in}, &out)
		})
		if err == nil {
			n.applySetAttr(&out)
		}
		return err
	})
}

// SetXattr is setxattr(2).
func (k *Kernel) SetXattr(path, name string, value []byte, flags uint32) error {
	return k.changeXattr("SETXATTR", path, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		buffer := slices.Clone(value)
		defer clear(buffer) // The real daemon reuses its buffers.
		return fs.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: h, Size: uint32(len(value)), Flags: flags}, name, buffer)
	})
}

// RemoveXattr is removexattr(2).
func (k *Kernel) RemoveXattr(path, name string) error {
	return k.changeXattr("REMOVEXATTR", path, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		return fs.RemoveXAttr(nil, &h, name)
	})
}

func (k *Kernel) changeXattr(request, path string, handle handler) error {
	return k.at(path, func(n *inode, pid uint32) error {
		defer n.acquire()()
		err := k.call(request, n.id, pid, handle)
		if err == nil {
			n.statStale = true
		}
		return err
	})
}

// GetXattr calls getxattr(2) for the size, and then for the value.
func (k *Kernel) GetXattr(path, name string) ([]byte, error) {
	return k.readXattr("GETXATTR", path, func(fs fuse.RawFileSystem, h fuse.InHeader, to []byte) (uint32, fuse.Status) {
		return fs.GetXAttr(nil, &h, name, to)
	})
}

// ListXattr calls listxattr(2) for the size, and then for the names.
func (k *Kernel) ListXattr(path string) ([]string, error) {
	names, err := k.readXattr("LISTXATTR", path,
		func(fs fuse.RawFileSystem, h fuse.InHeader, to []byte) (uint32, fuse.Status) {
			return fs.ListXAttr(nil, &h, to)
		})
	return strings.FieldsFunc(string(names), func(r rune) bool { return r == 0 }), err
}

// An xattrReader fills a buffer. If that is too short, it returns the size that it needs.
type xattrReader func(fs fuse.RawFileSystem, header fuse.InHeader, to []byte) (uint32, fuse.Status)

func (k *Kernel) readXattr(request, path string, read xattrReader) (data []byte, err error) {
	err = k.at(path, func(n *inode, pid uint32) error {
		var size uint32
		send := func() error {
			data = make([]byte, size)
			return k.call(request, n.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) (status fuse.Status) {
				size, status = read(fs, h, data)
				return status
			})
		}

		if err := send(); !errors.Is(err, syscall.ERANGE) {
			return err
		}
		return send()
	})
	return data, err
}
