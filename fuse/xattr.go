package fuse

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// chosen tells whether programs may choose the name. Of those that begin with trusted. the kernel
// has checked that the superuser asks. It asks for others of its own accord, such as
// security.capability before every write: there are none.
//
// For the others, lists of access rights without Options.ACL above all, programs take the refusal
// for "not on this file system" and go on by the modes.
func chosen(name string) bool {
	return strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "trusted.")
}

// A file that was removed while it was open has no attributes any more. A local disk would still
// have them; nothing was found that asks.
//
// nodePath returns Stale if another file has taken the path, because the kernel checked the
// permissions of the original file.
func (f *fileSystem) nodePath(header *fuse.InHeader) (dfs.Path, error) {
	n := f.tree.get(header.NodeId)
	if n == nil {
		return "", dfs.Errorf(dfs.NotFound, "find", "", "the node is unknown")
	}
	path, err := f.tree.path(n)
	if err != nil || n.id == rootNode {
		return path, err
	}
	if s, err := f.as(header.Caller).Stat(context.Background(), string(path)); err == nil && !f.tree.is(n, s.ID) {
		return "", dfs.Errorf(dfs.Stale, "find", string(path), "another client has replaced it")
	}
	return path, nil
}

// attrStatus is statusOf for a request about one attribute, which may be missing while its file is
// there.
func (f *fileSystem) attrStatus(err error) fuse.Status {
	if dfs.IsKind(err, dfs.NotFound) {
		return fuse.ENOATTR
	}
	return f.statusOf(err)
}

// GetXAttr reads an attribute, or tells its size when there is no room for it.
func (f *fileSystem) GetXAttr(
	_ <-chan struct{}, header *fuse.InHeader, name string, dest []byte,
) (uint32, fuse.Status) {
	if ours := f.aclName(name); ours != "" {
		return f.getACL(header, ours, dest)
	}
	if !chosen(name) {
		return 0, fuse.ENOATTR
	}
	path, err := f.nodePath(header)
	if err != nil {
		return 0, f.attrStatus(err)
	}
	value, err := f.as(header.Caller).Xattr(context.Background(), string(path), spelled(name))
	if err != nil {
		return 0, f.attrStatus(err)
	}
	return answer(dest, value)
}

// answer is how both calls that read attributes give bytes: whole, or their number alone.
func answer(dest, value []byte) (uint32, fuse.Status) {
	if len(dest) < len(value) {
		return uint32(len(value)), fuse.ERANGE
	}
	return uint32(copy(dest, value)), fuse.OK
}

// ListXAttr lists the names, each with a zero byte behind it.
func (f *fileSystem) ListXAttr(_ <-chan struct{}, header *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	path, err := f.nodePath(header)
	if err != nil {
		return 0, f.statusOf(err)
	}
	s, err := f.as(header.Caller).Stat(context.Background(), string(path))
	if err != nil {
		return 0, f.statusOf(err)
	}
	var names []byte
	for _, name := range slices.Sorted(maps.Keys(s.Xattr)) {
		if chosen(name) && (header.Uid == 0 || strings.HasPrefix(name, "user.")) {
			names = append(append(names, unspelled(name)...), 0)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(aclNames)) {
		if s.Xattr[f.aclName(name)] != nil {
			names = append(append(names, name...), 0)
		}
	}
	return answer(dest, names)
}

// SetXAttr sets an attribute.
//
// The value is copied: its buffer belongs to the next request when this returns, and one that was
// given up may still be on its way. The time of change moves also when the cluster refuses, which
// makes somebody look once too often.
func (f *fileSystem) SetXAttr(_ <-chan struct{}, input *fuse.SetXAttrIn, name string, value []byte) fuse.Status {
	if ours := f.aclName(name); ours != "" {
		return f.statusOf(f.setACL(&input.InHeader, ours, value))
	}
	if !chosen(name) {
		return fuse.Status(syscall.ENOTSUP)
	}
	mode := client.XattrAny
	switch {
	case input.Flags&unix.XATTR_CREATE != 0:
		mode = client.XattrCreate
	case input.Flags&unix.XATTR_REPLACE != 0:
		mode = client.XattrReplace
	}
	path, err := f.nodePath(&input.InHeader)
	if err == nil {
		err = f.as(input.Caller).SetXattr(context.Background(), string(path), spelled(name), slices.Clone(value), mode)
	}
	if resent(&input.InHeader) && dfs.IsKind(err, dfs.AlreadyExists) {
		if there, failed := f.as(input.Caller).Xattr(context.Background(), string(path),
			spelled(name)); failed == nil && slices.Equal(there, value) {
			err = nil
		}
	}
	f.tree.touch(f.tree.get(input.NodeId), changed)
	return f.attrStatus(err)
}

// RemoveXAttr removes an attribute.
func (f *fileSystem) RemoveXAttr(_ <-chan struct{}, header *fuse.InHeader, name string) fuse.Status {
	path, err := f.nodePath(header)
	if err == nil {
		err = f.as(header.Caller).RemoveXattr(context.Background(), string(path),
			cmp.Or(f.aclName(name), spelled(name)))
		if resent(header) && dfs.IsKind(err, dfs.NotFound) {
			err = nil
		}
	}
	f.tree.touch(f.tree.get(header.NodeId), changed)
	return f.attrStatus(err)
}
