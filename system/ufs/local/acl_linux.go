package local

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// The extended attributes in which Linux presents ACLs.
const (
	accessACLXattr  = "system.posix_acl_access"
	defaultACLXattr = "system.posix_acl_default"
	nfs4ACLXattr    = "system.nfs4_acl"
)

// rawACLs has the ACLs of a file by the names of their extended attributes. An ACL that may exist
// but cannot be read has a nil value.
type rawACLs map[string][]byte

// unreadableACLs stands for the ACLs of a file whose extended attributes cannot be listed.
var unreadableACLs = rawACLs{accessACLXattr: nil, defaultACLXattr: nil}

// acls returns the ACLs of the file or directory name. That costs one system call if it has none.
func (d directory) acls(name string, follow bool) (rawACLs, error) {
	if hasProc() { // Unlike opening the file, this needs no permission to read it.
		path := "/proc/self/fd/" + strconv.Itoa(d.fd) + "/" + name
		if follow {
			return readACLs(path, unix.Listxattr, unix.Getxattr)
		}
		return readACLs(path, unix.Llistxattr, unix.Lgetxattr)
	}

	flags := unix.O_RDONLY | unix.O_NONBLOCK
	if !follow {
		flags |= unix.O_NOFOLLOW
	}

	fd, err := d.open(name, flags, 0)
	if refused(err) {
		return unreadableACLs, nil
	} else if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(fd) }()
	return readACLs(fd, unix.Flistxattr, unix.Fgetxattr)
}

// readACLs reads the ACLs of a path or a descriptor with the matching system calls.
func readACLs[F any](
	file F, list func(F, []byte) (int, error), get func(F, string, []byte) (int, error),
) (rawACLs, error) {
	names, err := readXattr(func(buf []byte) (int, error) { return list(file, buf) })
	switch {
	case lacksXattr(err) || (err == nil && len(names) == 0):
		return nil, nil
	case refused(err) || errors.Is(err, unix.E2BIG):
		return unreadableACLs, nil
	case err != nil:
		return nil, err
	}

	all := rawACLs{}
	for _, attr := range []string{accessACLXattr, defaultACLXattr, nfs4ACLXattr} {
		if !bytes.Contains(names, []byte(attr)) {
			continue
		}

		value, err := readXattr(func(buf []byte) (int, error) { return get(file, attr, buf) })
		switch {
		case lacksXattr(err):
		case err == nil || refused(err) || errors.Is(err, unix.E2BIG):
			all[attr] = value
		default:
			return nil, err
		}
	}
	return all, nil
}

func lacksXattr(err error) bool {
	return errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.ENOSYS)
}

// readXattr calls read with a small buffer, and again with the largest one if that is too small.
func readXattr(read func([]byte) (int, error)) ([]byte, error) {
	for _, size := range []int{256, maxXattrBytes} {
		buf := make([]byte, size)
		err := ignoringEINTR(func() (err error) {
			size, err = read(buf)
			return err
		})
		if err == nil {
			return buf[:size], nil
		} else if !errors.Is(err, unix.ERANGE) {
			return nil, err
		}
	}
	return nil, unix.E2BIG
}

// addACLs completes the entry e of a file or directory in dir with its ACLs.
func (s *Store) addACLs(e *ufs.Entry, dir directory) error {
	all, err := dir.acls(e.Name, s.follow)
	s.applyACLs(e, all)
	return err
}

// effectiveMode returns the mode that Stat reports for the open file fd, which has the given mode.
func (s *Store) effectiveMode(fd int, mode uint32) (uint32, error) {
	all, err := readACLs(fd, unix.Flistxattr, unix.Fgetxattr)
	e := ufs.Entry{Mode: mode}
	s.applyACLs(&e, all)
	return e.Mode, err
}

func (s *Store) applyACLs(e *ufs.Entry, all rawACLs) {
	if value, ok := all[nfs4ACLXattr]; ok {
		e.Mode = limitByNFS4ACL(e.Mode, e.Dir, value)
	}
	if value, ok := all[accessACLXattr]; ok {
		e.SetACL(s.decodeACL(value))
	}
	if value, ok := all[defaultACLXattr]; ok && e.Dir {
		e.SetDefaultACL(s.decodeACL(value))
	}
}

// keepACL gives the open file fd the ACL of the file name in dir, instead of the one that fd has
// inherited from its directory. It returns false if that is not permitted.
func keepACL(fd int, dir directory, name string) (kept bool, err error) {
	old, err := dir.acls(name, false)
	if err != nil && !notExist(err) {
		return false, err
	}

	own, err := readACLs(fd, unix.Flistxattr, unix.Fgetxattr)
	if err != nil {
		return false, err
	}

	for _, attr := range []string{accessACLXattr, nfs4ACLXattr} {
		switch value, exists := old[attr]; {
		case exists && value == nil:
			return false, nil
		case bytes.Equal(value, own[attr]):
		case exists:
			err = unix.Fsetxattr(fd, attr, value, 0)
		default:
			err = unix.Fremovexattr(fd, attr)
		}

		if refused(err) {
			return false, nil
		} else if err != nil {
			return false, fmt.Errorf("keep the ACL: %w", err)
		}
	}
	return true, nil
}

// The format of a POSIX ACL, from linux/posix_acl_xattr.h.
const (
	aclHeader     = "\x02\x00\x00\x00"
	aclEntryBytes = 8

	tagOwner       = 0x01
	tagUser        = 0x02
	tagOwningGroup = 0x04
	tagGroup       = 0x08
	tagMask        = 0x10
	tagOther       = 0x20
)

// decodeACL returns the entries of a POSIX ACL, or nil if it is malformed or too long.
func (s *Store) decodeACL(value []byte) (a dfs.ACL) {
	value, ok := bytes.CutPrefix(value, []byte(aclHeader))
	if !ok || len(value)%aclEntryBytes != 0 || len(value) > dfs.MaxACLEntries*aclEntryBytes {
		return nil
	}

	for raw := range slices.Chunk(value, aclEntryBytes) {
		e := dfs.ACLEntry{Perm: uint32(raw[2] & 7)}
		id := binary.LittleEndian.Uint32(raw[4:])
		switch binary.LittleEndian.Uint16(raw) {
		case tagOwner:
			e.Class = dfs.ACLUser
		case tagUser:
			e.Class = dfs.ACLUser
			e.Name = s.names.user(id)
		case tagOwningGroup:
			e.Class = dfs.ACLGroup
		case tagGroup:
			e.Class = dfs.ACLGroup
			e.Name = s.names.group(id)
		case tagMask:
			e.Class = dfs.ACLMask
		case tagOther:
			e.Class = dfs.ACLOther
		default:
			return nil
		}
		a = append(a, e)
	}
	return a
}

// The types, flags and access bits of an entry of an NFSv4 ACL, from RFC 7530, section 6.2.1.
const (
	aceAllow = 0
	aceDeny  = 1

	aceInheritOnly = 0x08

	aceRead        = 0x01
	aceWrite       = 0x02 | 0x04 // write and append
	aceExecute     = 0x20
	aceDeleteChild = 0x40
)

// ace is an entry of an NFSv4 ACL.
type ace struct {
	kind, flags, access uint32
	who                 string
}

// decodeNFS4ACL returns the entries of an NFSv4 ACL in XDR, or nil if it is malformed.
func decodeNFS4ACL(value []byte) (all []ace) {
	const countBytes, headerBytes = 4, 16
	if len(value) < countBytes {
		return nil
	}

	word := binary.BigEndian.Uint32
	rest := value[countBytes:]
	for range word(value) {
		if len(rest) < headerBytes {
			return nil
		}

		end := headerBytes + int64(word(rest[12:]))
		padded := (end + 3) &^ 3
		if padded > int64(len(rest)) {
			return nil
		}
		all = append(all, ace{word(rest), word(rest[4:]), word(rest[8:]), string(rest[headerBytes:end])})
		rest = rest[padded:]
	}
	return all
}

// limitByNFS4ACL returns mode without the permissions that an NFSv4 ACL may withhold from any
// member of the group or from any other user. The owner, who can change the ACL, loses nothing.
func limitByNFS4ACL(mode uint32, dir bool, value []byte) uint32 {
	all := decodeNFS4ACL(value)
	return mode & (^uint32(0o077) | certainPermissions(all, dir, true)<<3 | certainPermissions(all, dir, false))
}

// certainPermissions returns the rwx bits that an NFSv4 ACL grants to all users but the owner who
// are, or are not, members of the file's group. A named entry may match any of them, or none.
func certainPermissions(all []ace, dir, member bool) (rwx uint32) {
	var allowed, denied uint32
	for _, e := range all {
		switch {
		case e.flags&aceInheritOnly != 0 || e.who == "OWNER@" || (e.who == "GROUP@" && !member):
		case e.kind == aceDeny:
			denied |= e.access &^ allowed
		case e.kind == aceAllow && (e.who == "GROUP@" || e.who == "EVERYONE@"):
			allowed |= e.access &^ denied
		}
	}

	if dir && denied&aceDeleteChild != 0 {
		allowed &^= aceWrite
	}
	for bit, access := range []uint32{aceExecute, aceWrite, aceRead} {
		if allowed&access == access {
			rwx |= 1 << bit
		}
	}
	return rwx
}
