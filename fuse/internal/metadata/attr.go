package metadata

import (
	"fmt"
	"strings"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/dfs"
)

const (
	ioBlockBytes = 128 << 10 // st_blksize, from which applications choose their buffer size
	sectorBytes  = 512       // the unit of st_blocks
	variantShift = 44        // puts inode.Node.Variant above the bits in which the IDs of one leader differ
)

// FillAttr converts n's status to the kernel's format.
//
// A directory with an unknown number of subdirectories gets a link count of 1, which tools such as
// find(1) treat as unknown. The block count derives from the length, because the cluster stores
// holes as zeros.
func (fs *FS) FillAttr(n *inode.Node, s *dfs.FileStatus, out *fuse.Attr) {
	out.Ino = uint64(s.ID) ^ uint64(n.Variant())<<variantShift
	out.Size = uint64(s.Length)
	out.Blocks = uint64(s.Length+sectorBytes-1) / sectorBytes
	out.Mode = s.Mode&0o7777 | FileType(s)
	out.Nlink = uint32(max(s.Links, 1))
	out.Blksize = ioBlockBytes

	if !fs.ACL && len(s.Xattr) > 0 {
		// Without ACL support the kernel checks only the mode, so reduce the mode until it grants
		// no more than the ACL.
		out.Mode = dfs.ACLIn(s.Xattr, dfs.ACLXattr).Plain(out.Mode)
	}

	_, out.Rdev = parseSpecial(s)
	if target := inode.Unescape(s.Symlink()); target != "" {
		out.Size = uint64(len(target))
	}

	atime, ctime := fs.Inodes.Times(n, s)
	out.SetTimes(&atime, &s.ModTime, &ctime)
	n.Permissions.Store(identity.HashPermissions(s))
	if s.IsDir() {
		fs.Inodes.UpdateStatus(n, s)
	}

	out.Uid = fs.Callers.UID(s.Owner)
	out.Gid = fs.Callers.GID(s.Group)
	if fs.Inodes.IsVirtual(n) && !s.Unreadable {
		fs.admitChanges(out)
	}
}

// FileType returns the S_IFMT bits for s.
func FileType(s *dfs.FileStatus) uint32 {
	switch {
	case s.IsDir():
		return syscall.S_IFDIR
	case s.Symlink() != "":
		return syscall.S_IFLNK
	case s.Special() != "":
		if fileType, _ := parseSpecial(s); fileType != 0 {
			return fileType
		}
	}
	return syscall.S_IFREG
}

// specialTypes maps the names in dfs.FileStatus.Special to file types. The names are stored in the
// namespace and must not change.
var specialTypes = map[string]uint32{
	"fifo": syscall.S_IFIFO, "socket": syscall.S_IFSOCK, "char": syscall.S_IFCHR, "block": syscall.S_IFBLK,
}

// FormatSpecial returns the cluster's description of a special file, such as "char 1:3". It returns
// "" for other file types.
func FormatSpecial(fileType uint32, device uint64) string {
	for name, t := range specialTypes {
		switch {
		case t != fileType:
		case t == syscall.S_IFCHR || t == syscall.S_IFBLK:
			return fmt.Sprintf("%s %d:%d", name, unix.Major(device), unix.Minor(device))
		default:
			return name
		}
	}
	return ""
}

// parseSpecial reverses FormatSpecial. It returns type 0 for an unknown description.
func parseSpecial(s *dfs.FileStatus) (fileType, device uint32) {
	if s.Special() == "" {
		return 0, 0
	}
	name, numbers, _ := strings.Cut(s.Special(), " ")
	var major, minor uint32
	_, _ = fmt.Sscanf(numbers, "%d:%d", &major, &minor) // missing numbers stay 0
	return specialTypes[name], uint32(unix.Mkdev(major, minor))
}
