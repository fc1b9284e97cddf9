package dataset

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/system/dfs"
)

// The kernel checks permissions by itself, with attributes that it caches for all users. It does
// not know that the masters have removed a user from a group. The attributes of the entries that
// this affects are therefore not cached. Each permission check then sends a GETATTR as its user,
// which the daemon can refuse.

// checksEachUse implements metadata.Caching.ChecksEachUse.
func (fs *FS) checksEachUse(s *dfs.FileStatus) bool { return fs.Callers.AffectedByRemovals(s) }

// GetAttr implements fuse.RawFileSystem. The requests that reads of an open file cause are never
// refused.
func (fs *FS) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	n := fs.Inodes.Get(in.NodeId)
	if n == nil {
		return fuse.ENOENT
	}

	s, unlinked, err := fs.Status(in.Caller, n)
	if err != nil {
		return fs.Errno(err)
	}
	if in.Flags()&fuse.FUSE_GETATTR_FH == 0 && fs.refuses(in.Caller, s) {
		return fuse.EACCES
	}
	return fs.ReplyAttr(in.Caller, n, s, unlinked, out)
}

// refuses reports whether the masters deny the caller what the kernel may allow for s.
func (fs *FS) refuses(caller fuse.Caller, s *dfs.FileStatus) bool {
	if s.IsDir() {
		return fs.Callers.HasLost(caller, s, identity.Execute)
	}
	return fs.Callers.HasLost(caller, s, identity.Read)
}

// OpenDir implements fuse.RawFileSystem. In a dataset snapshot, the kernel may have the listing
// from another user.
func (fs *FS) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if n := fs.Inodes.Get(in.NodeId); n != nil {
		if s := fs.Inodes.Status(n).Status(); s != nil && fs.Callers.HasLost(in.Caller, s, identity.Read) {
			return fuse.EACCES
		}
	}
	return fs.FS.OpenDir(cancel, in, out)
}
