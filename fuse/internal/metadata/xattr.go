package metadata

import (
	"context"
	"maps"
	"slices"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/dfs"
)

// aclXattrs maps the kernel's names for ACLs to the cluster's.
var aclXattrs = map[string]string{
	"system.posix_acl_access": dfs.ACLXattr, "system.posix_acl_default": dfs.DefaultACLXattr,
}

// ACLXattr returns the cluster's name for an ACL attribute. It returns "" for other attributes, and
// if ACLs are disabled.
func (fs *FS) ACLXattr(name string) string {
	if !fs.ACL {
		return ""
	}
	return aclXattrs[name]
}

// IsUserXattr reports whether applications may set an attribute. The kernel restricts "trusted." to
// root.
func IsUserXattr(name string) bool {
	return strings.HasPrefix(name, "user.") || strings.HasPrefix(name, "trusted.")
}

// VerifiedPath returns the path of a request's node. It returns Stale if another file has taken the
// path, because the kernel checked the permissions of the original file.
func (fs *FS) VerifiedPath(header *fuse.InHeader) (dfs.Path, error) {
	n := fs.Inodes.Get(header.NodeId)
	if n == nil {
		return "", dfs.Errorf(dfs.NotFound, "resolve", "", "the node is unknown")
	}

	path, err := fs.Inodes.Path(n)
	if err != nil || n.ID == inode.RootID {
		return path, err
	}

	s, err := fs.Callers.Client(header.Caller).Stat(context.Background(), string(path))
	if err == nil && fs.Inodes.InodeOf(n) != s.ID {
		return "", ErrReplaced(path)
	}
	return path, nil
}

// XattrErrno is like Errno, but maps NotFound to ENOATTR. An unlinked file therefore has no
// extended attributes.
func (fs *FS) XattrErrno(err error) fuse.Status {
	if dfs.IsKind(err, dfs.NotFound) {
		return fuse.ENOATTR
	}
	return fs.Errno(err)
}

// GetXAttr implements fuse.RawFileSystem.
func (fs *FS) GetXAttr(_ <-chan struct{}, header *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	if aclName := fs.ACLXattr(name); aclName != "" {
		a, err := fs.FetchACL(header, aclName)
		if err != nil {
			// Do not return ENOATTR here, because the kernel would then ignore the ACL and check
			// only the mode.
			return 0, fs.Errno(err)
		}
		if a == nil {
			return 0, fuse.ENOATTR
		}
		return copyXattr(dest, fs.Callers.EncodeACL(a))
	}

	if !IsUserXattr(name) {
		return 0, fuse.ENOATTR
	}

	path, err := fs.VerifiedPath(header)
	if err != nil {
		return 0, fs.XattrErrno(err)
	}

	value, err := fs.Callers.Client(header.Caller).Xattr(context.Background(), string(path), inode.Escape(name))
	if err != nil {
		return 0, fs.XattrErrno(err)
	}
	return copyXattr(dest, value)
}

// ListXAttr implements fuse.RawFileSystem.
func (fs *FS) ListXAttr(_ <-chan struct{}, header *fuse.InHeader, dest []byte) (uint32, fuse.Status) {
	path, err := fs.VerifiedPath(header)
	if err != nil {
		return 0, fs.Errno(err)
	}

	s, err := fs.Callers.Client(header.Caller).Stat(context.Background(), string(path))
	if err != nil {
		return 0, fs.Errno(err)
	}

	var names []byte
	for _, name := range slices.Sorted(maps.Keys(s.Xattr)) {
		if IsUserXattr(name) && (header.Uid == 0 || strings.HasPrefix(name, "user.")) {
			names = append(append(names, inode.Unescape(name)...), 0)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(aclXattrs)) {
		if s.Xattr[fs.ACLXattr(name)] != nil {
			names = append(append(names, name...), 0)
		}
	}
	return copyXattr(dest, names)
}

// copyXattr copies value to dest, or returns only its size if it does not fit.
func copyXattr(dest, value []byte) (uint32, fuse.Status) {
	if len(dest) < len(value) {
		return uint32(len(value)), fuse.ERANGE
	}
	return uint32(copy(dest, value)), fuse.OK
}

// FetchACL returns a node's access or default ACL, or nil. It acts as the mount's own user, because
// the kernel caches the result for all callers. An access ACL is adjusted to match the mode that
// this mount reports for the file.
func (fs *FS) FetchACL(header *fuse.InHeader, name string) (dfs.ACL, error) {
	n := fs.Inodes.Get(header.NodeId)
	if n == nil {
		return nil, syscall.ENOENT
	}

	s, unlinked, err := fs.profile.Status(header.Caller, n)
	if err != nil {
		return nil, err
	}

	xattrs := s.Xattr
	if path, err := fs.Inodes.Path(n); err == nil && !unlinked && fs.caching.Revalidate && !n.InSnapshot() {
		current, err := fs.StatNode(context.Background(), fs.Client, n, path, nil)
		if err == nil && current.ID == s.ID {
			xattrs = current.Xattr
		} else if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return nil, err
		}
	}

	a := dfs.ACLIn(xattrs, name)
	if name == dfs.ACLXattr {
		a = a.WithMode(s.Mode)
	}
	return a, nil
}
