package local

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// Mode bits that grant the privileges of a file's owner and group.
const (
	modeSetUID = 0o4000
	modeSetGID = 0o2000
)

// SetAttr implements ufs.AttrSetter. Owner and group are names or numbers. The changes are applied
// one after the other, so after an error the caller must repeat all of them. A symbolic link is
// changed itself and ignores mode.
func (s *Store) SetAttr(
	ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time,
) error {
	const op = "set attributes"
	uid, gid, err := lookupIDs(op, path, owner, group)
	if err != nil {
		return err
	}

	dir, name, err := s.openParent(ctx, op, path, forWriting)
	if err != nil {
		return err
	}
	defer dir.close()

	st, err := dir.lstat(name)
	if err != nil {
		return convert(err, op, path)
	}

	if (uid >= 0 && uint32(uid) != st.Uid) || (gid >= 0 && uint32(gid) != st.Gid) {
		if err := unix.Fchownat(dir.fd, name, uid, gid, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return convert(err, op, path)
		}
	}

	if mode != nil && !isSymlink(st) {
		if err := dir.chmod(name, *mode, uid, gid); err != nil {
			return convert(err, op, path)
		}
	}

	if modTime == nil {
		return nil
	}

	mtime, err := unix.TimeToTimespec(*modTime)
	if err == nil {
		err = unix.UtimesNanoAt(dir.fd, name, []unix.Timespec{st.Atim, mtime}, unix.AT_SYMLINK_NOFOLLOW)
	}
	return convert(err, op, path)
}

// safeMode returns mode without the setuid bit unless the file described by st is owned by uid, and
// without the setgid bit unless its group is gid. Directories keep both bits, which grant no
// privileges there.
func safeMode(mode uint32, st *unix.Stat_t, uid, gid int) uint32 {
	if !isDir(st) && int(st.Uid) != uid {
		mode &^= modeSetUID
	}
	if !isDir(st) && int(st.Gid) != gid {
		mode &^= modeSetGID
	}
	return mode & 0o7777
}

// fchmodSafely sets the mode of the open file fd, without the setuid and setgid bits that safeMode
// rejects.
func fchmodSafely(fd int, mode uint32, uid, gid int) error {
	st, err := fstat(fd)
	if err != nil {
		return err
	}
	return unix.Fchmod(fd, safeMode(mode, st, uid, gid))
}

// keepAttributes copies the owner, extended attributes and mode of an existing file to the open
// file fd that will replace it. The arguments dir and name locate the existing file, and old is its
// stat result.
//
// The arguments mode, uid and gid are those that the writer requested. The setuid bit is kept only
// if mode has it too and the file belongs to uid. The same applies to the setgid bit and gid.
func keepAttributes(fd int, dir directory, name string, old *unix.Stat_t, mode uint32, uid, gid int) error {
	chown := func(uid, gid int) error { return unix.Fchown(fd, uid, gid) }
	if err := chownIfPermitted(chown, int(old.Uid), int(old.Gid)); err != nil {
		return err
	}
	if err := copyXattrs(dir, name, fd); err != nil {
		return err
	}
	return fchmodSafely(fd, permissions(old)&(0o1777|mode), uid, gid)
}

// knownIDs resolves the owner and group of a new file to numeric IDs. Unlike lookupIDs, it returns
// -1 instead of an error for a name that this host does not know.
func knownIDs(owner, group string) (uid, gid int) {
	uid, gid = -1, -1
	if id, _, err := lookupIDs("", "", &owner, nil); err == nil {
		uid = id
	}
	if _, id, err := lookupIDs("", "", nil, &group); err == nil {
		gid = id
	}
	return uid, gid
}

// chownIfPermitted calls chown with uid and gid. If that is not permitted, it tries to change only
// the group. A lack of permission is not an error.
func chownIfPermitted(chown func(uid, gid int) error, uid, gid int) error {
	if uid < 0 && gid < 0 {
		return nil
	}

	err := chown(uid, gid)
	if refused(err) && uid >= 0 && gid >= 0 {
		err = chown(-1, gid)
	}
	if refused(err) {
		return nil
	}
	return err
}

// refused reports whether err means that the process or the file system cannot make a change, as
// opposed to an I/O failure.
func refused(err error) bool {
	return errors.Is(err, unix.EPERM) || errors.Is(err, unix.EACCES) || errors.Is(err, unix.EINVAL) ||
		errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.ENOSYS)
}

// maxXattrBytes is Linux's limit on a list of attribute names and on one value.
const maxXattrBytes = 64 << 10

// copyXattrs copies the extended attributes of the file name in dir to the open file fd. It skips
// attributes that the process may not read or set, and security attributes that are tied to the old
// content.
func copyXattrs(dir directory, name string, fd int) error {
	from, err := dir.open(name, unix.O_RDONLY|unix.O_NONBLOCK|unix.O_NOFOLLOW, 0)
	if refused(err) || errors.Is(err, unix.ENOENT) {
		return nil
	} else if err != nil {
		return err
	}
	defer func() { _ = unix.Close(from) }()

	if size, err := unix.Flistxattr(from, nil); refused(err) || (err == nil && size == 0) {
		return nil
	}

	buf := make([]byte, maxXattrBytes)
	size, err := unix.Flistxattr(from, buf)
	if err != nil {
		return err
	}

	// Reverse alphabetical order sets the "user." attributes before the "system." ones, whose ACL
	// could revoke the write permission needed to set them.
	for _, attr := range slices.Backward(slices.Sorted(strings.SplitSeq(string(buf[:size]), "\x00"))) {
		if attr == "" || attr == "security.capability" || attr == "security.ima" || attr == "security.evm" {
			continue
		}
		size, err := unix.Fgetxattr(from, attr, buf)
		if err == nil {
			err = unix.Fsetxattr(fd, attr, buf[:size], 0)
		}
		if err != nil && !refused(err) {
			return fmt.Errorf("keep extended attribute %s: %w", attr, err)
		}
	}
	return nil
}

// lookupIDs resolves a user and a group to numeric IDs, returning -1 for a nil argument. A numeric
// string is used as is, even if this host does not know the ID, because on NFS the IDs are the
// server's.
func lookupIDs(op, path string, owner, group *string) (uid, gid int, err error) {
	uid, gid = -1, -1
	if owner != nil {
		uid, err = numericID(op, path, *owner)
		if err != nil {
			return 0, 0, err
		}

		if uid < 0 {
			u, err := user.Lookup(*owner)
			if err != nil {
				return 0, 0, dfs.Errorf(dfs.InvalidArgument, op, path, "this host has no user %q: use a numeric ID",
					*owner)
			}
			uid, _ = strconv.Atoi(u.Uid)
		}
	}

	if group != nil {
		gid, err = numericID(op, path, *group)
		if err != nil {
			return 0, 0, err
		}

		if gid < 0 {
			g, err := user.LookupGroup(*group)
			if err != nil {
				return 0, 0, dfs.Errorf(dfs.InvalidArgument, op, path, "this host has no group %q: use a numeric ID",
					*group)
			}
			gid, _ = strconv.Atoi(g.Gid)
		}
	}
	return uid, gid, nil
}

// numericID parses a numeric ID, or returns -1 if text is a name. It rejects values that chown(2)
// would misread: 2^32 would become root, and 2^32-1 means no change.
func numericID(op, path, text string) (int, error) {
	if strings.Trim(text, "0123456789") != "" || text == "" {
		return -1, nil
	}
	id, err := strconv.ParseUint(text, 10, 32)
	if err != nil || id == math.MaxUint32 {
		return 0, dfs.Errorf(dfs.InvalidArgument, op, path, "%s is not a valid user or group ID: the maximum is %d",
			text, uint32(math.MaxUint32-1))
	}
	return int(id), nil
}

// idNames caches the names of users and groups. Each map is cleared when it reaches idNamesMax
// entries; until then, a renamed user or group keeps its old name.
type idNames struct {
	mu            sync.Mutex
	users, groups map[uint32]string
}

const idNamesMax = 4096

// user returns the name of a user, or its decimal ID if the lookup fails.
func (n *idNames) user(id uint32) string {
	return n.lookup(&n.users, id, func(s string) (string, error) {
		u, err := user.LookupId(s)
		if err != nil {
			return "", err
		}
		return u.Username, nil
	})
}

// group returns the name of a group, or its decimal ID if the lookup fails.
func (n *idNames) group(id uint32) string {
	return n.lookup(&n.groups, id, func(s string) (string, error) {
		g, err := user.LookupGroupId(s)
		if err != nil {
			return "", err
		}
		return g.Name, nil
	})
}

// lookup returns the cached name of id, calling find on a miss. It holds the lock during find, so
// that concurrent listings look up a new ID only once.
func (n *idNames) lookup(names *map[uint32]string, id uint32, find func(string) (string, error)) string {
	n.mu.Lock()
	defer n.mu.Unlock()

	if name, ok := (*names)[id]; ok {
		return name
	}

	name, err := find(strconv.FormatUint(uint64(id), 10))
	if err != nil {
		name = strconv.FormatUint(uint64(id), 10)
	}

	if *names == nil || len(*names) >= idNamesMax {
		*names = map[uint32]string{}
	}

	(*names)[id] = name
	return name
}
