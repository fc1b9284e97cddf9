package fuse

import (
	"errors"
	"math"
	"os/user"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// What the kernel is told of sizes: programs choose their buffers by blockSize, du counts in sectors.
// st_blocks counts in sectors of 512 bytes whatever the block size is (stat(2)). nobody is the number that Linux itself
// shows for owners that it cannot map.
const (
	blockSize  = 128 << 10
	sectorSize = 512
	nobody     = 65534
)

// fill writes a status of n as the kernel reads it. A directory of which is not known how many are in it has one link: programs that would go by the number
// know this one.
//
// Blocks are reckoned from the length, so that a file with holes shows as a whole one: the cluster keeps the zeros. A
// symbolic link has its target's length, by which callers of readlink(2) choose their buffers.
func (f *fileSystem) fill(n *node, s *dfs.FileStatus, out *fuse.Attr) {
	out.Ino, out.Size, out.Blocks = uint64(s.ID), uint64(s.Length), uint64(s.Length+sectorSize-1)/sectorSize
	out.Mode, out.Nlink, out.Blksize = s.Mode&0o7777|typeOf(s), uint32(max(s.Links, 1)), blockSize
	if !f.o.ACL && len(s.Xattr) > 0 { // the kernel goes by the mode alone
		out.Mode = dfs.ACLIn(s.Xattr, dfs.ACLXattr).Plain(out.Mode)
	}
	_, out.Rdev = special(s)
	if target := linkText(s); target != "" {
		out.Size = uint64(len(target))
	}
	f.tree.timesOf(n, s, out)
	n.rights.Store(rightsOf(s))
	out.Uid, out.Gid = f.ids.uid(s.Owner), f.ids.gid(s.Group)
}

// linkText is where a program is told that a link leads. Links that programs have made are theirs. One that a policy has made leads to a path
// of the namespace: the way there from the link is right in every mount that has both.
func linkText(s *dfs.FileStatus) string {
	target := s.Symlink()
	if !s.Moved() {
		return unspelled(target)
	}
	way, err := filepath.Rel(string(s.Path.Parent()), target)
	if err != nil { // both are absolute
		return target
	}
	return unspelled(way)
}

// typeOf is the kernel's word for what s is.
func typeOf(s *dfs.FileStatus) uint32 {
	switch {
	case s.IsDir():
		return syscall.S_IFDIR
	case s.Symlink() != "":
		return syscall.S_IFLNK
	case s.Special() != "":
		if kind, _ := special(s); kind != 0 {
			return kind
		}
	}
	return syscall.S_IFREG
}

// statusOf is the kernel's error for err. What is a fault of the cluster's is EIO, and goes to the log.
//
// Errors that are an errno already, this package's own or those of the staging folder's file system, go on as they are.
func (f *fileSystem) statusOf(err error) fuse.Status {
	if err == nil {
		return fuse.OK
	}
	if no, ok := errnos[dfs.KindOf(err)]; ok {
		if no == syscall.ETIMEDOUT { // The error includes the last reply, such as a refusal by another cluster's master.
			f.o.Log.Warn("a request of the mount timed out", "error", err)
		}
		return fuse.Status(no)
	}
	if no := syscall.Errno(0); errors.As(err, &no) {
		return fuse.Status(no)
	}
	f.o.Log.Warn("a request of the mount failed", "error", err)
	return fuse.EIO
}

// errnos are the kinds of errors that programs know by a number of their own.
//
// ESTALE is never seen by a program that comes by a path: the kernel then walks the path once more, past all that it
// remembers, before it gives up. Who has only a descriptor does see it.
var errnos = map[dfs.Kind]syscall.Errno{
	dfs.NotFound: syscall.ENOENT, dfs.AlreadyExists: syscall.EEXIST, dfs.NotDirectory: syscall.ENOTDIR,
	dfs.IsDirectory: syscall.EISDIR, dfs.NotEmpty: syscall.ENOTEMPTY, dfs.InvalidArgument: syscall.EINVAL,
	dfs.NameTooLong: syscall.ENAMETOOLONG, dfs.PermissionDenied: syscall.EACCES, dfs.Incomplete: syscall.EBUSY,
	dfs.DeadlineExceeded: syscall.ETIMEDOUT, dfs.Canceled: syscall.EINTR, dfs.ResourceExhausted: syscall.EAGAIN,
	dfs.ReadOnly: syscall.EROFS, dfs.CrossMount: syscall.EXDEV, dfs.UnsupportedFeature: syscall.ENOTSUP,
	dfs.Conflict: syscall.EBUSY, dfs.NoSpace: syscall.ENOSPC, dfs.Stale: syscall.ESTALE,
}

// ids translates between the cluster's users and groups, which have names, and the kernel's, which have numbers. A name that this
// machine does not know is nobody's, a number without a name goes by its digits. Answers are remembered, at most maxIDs of a kind.
//
// Looking a name up reads files of the machine, or asks a server of its organisation, and stat of a directory of a
// million files asks a million times for the same few owners. An answer is remembered for the life of the mount, a wrong
// one too: who adds a user mounts again.
type ids struct {
	mu            sync.Mutex
	uids, gids    map[string]uint32
	users, groups map[uint32]string
	lookupUser    func(name string) (*user.User, error)
	lookupGroup   func(name string) (*user.Group, error)
	lookupUID     func(uid string) (*user.User, error)
	lookupGID     func(gid string) (*user.Group, error)
}

// maxIDs bounds each memory here, and those of groups and views. At the bound everything is forgotten, which costs a
// few look-ups once more; to keep an order of use would cost something in every request.
const maxIDs = 4096

func newIDs() *ids {
	return &ids{
		uids: make(map[string]uint32), gids: make(map[string]uint32), users: make(map[uint32]string), groups: make(map[uint32]string),
		lookupUser: user.Lookup, lookupGroup: user.LookupGroup, lookupUID: user.LookupId, lookupGID: user.LookupGroupId,
	}
}

// uid takes digits for themselves when no user is called so: what user made of a number without a name comes back as
// that number, also on another machine.
func (i *ids) uid(name string) uint32 {
	return remembered(i, i.uids, name, func() uint32 {
		if u, err := i.lookupUser(name); err == nil {
			return number(u.Uid)
		}
		return number(name)
	})
}

// gid is uid for groups.
func (i *ids) gid(name string) uint32 {
	return remembered(i, i.gids, name, func() uint32 {
		if g, err := i.lookupGroup(name); err == nil {
			return number(g.Gid)
		}
		return number(name)
	})
}

// user is the name by which the cluster knows a number of this machine. A number without a name goes by its digits, as it does in an archive.
func (i *ids) user(uid uint32) string {
	return remembered(i, i.users, uid, func() string {
		digits := strconv.FormatUint(uint64(uid), 10)
		if u, err := i.lookupUID(digits); err == nil {
			return u.Username
		}
		return digits
	})
}

// group is user for groups, which have numbers of their own.
func (i *ids) group(gid uint32) string {
	return remembered(i, i.groups, gid, func() string {
		digits := strconv.FormatUint(uint64(gid), 10)
		if g, err := i.lookupGID(digits); err == nil {
			return g.Name
		}
		return digits
	})
}

// number reads an id; what is none is nobody's.
//
// The largest number is none either: chown(2) has it mean that the owner stays.
func number(digits string) uint32 {
	n, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || n == math.MaxUint32 {
		return nobody
	}
	return uint32(n)
}

// remembered is memory's answer for key, or find's. The lock is not held while find looks into the machine's files.
func remembered[K comparable, V any](i *ids, memory map[K]V, key K, find func() V) V {
	i.mu.Lock()
	v, ok := memory[key]
	i.mu.Unlock()
	if ok {
		return v
	}
	v = find()
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(memory) >= maxIDs {
		clear(memory)
	}
	memory[key] = v
	return v
}
