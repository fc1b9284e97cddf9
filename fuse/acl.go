package fuse

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// With Options.ACL the kernel checks access control lists, which it reads and sets as attributes.
// Inheritance, the umask and keeping the mode in step are then the file system's. The kernel
// forgets a list whenever it forgets the file's attributes or looks its name up again.

// aclNames are the cluster's names for the kernel's.
var aclNames = map[string]string{
	"system.posix_acl_access": dfs.ACLXattr, "system.posix_acl_default": dfs.DefaultACLXattr,
}

// aclName is "" for other attributes, and on a mount without lists.
func (f *fileSystem) aclName(name string) string {
	if !f.o.ACL {
		return ""
	}
	return aclNames[name]
}

// kernelEntry is struct posix_acl_xattr_entry of linux/posix_acl_xattr.h. A list is its version and
// these, little-endian.
type kernelEntry struct {
	Tag, Rights uint16
	ID          uint32
}

const (
	aclVersion                  = 2
	tagNamedUser, tagNamedGroup = 0x02, 0x08
)

// aclTags are those of entries without a name, by class.
var aclTags = []uint16{0x01, 0x04, 0x10, 0x20}

// encodeACL sorts by numbers, as libacl does. Those whom this machine does not know are left out:
// as nobody they would give their rights to him.
func (i *ids) encodeACL(a dfs.ACL) []byte {
	var all []kernelEntry
	for _, e := range a {
		k, known := kernelEntry{aclTags[e.Class], uint16(e.Perm), math.MaxUint32}, true
		switch {
		case e.Name == "":
		case e.Class == dfs.ACLUser:
			k.Tag, k.ID = tagNamedUser, i.uid(e.Name)
			known = k.ID != nobody || i.user(nobody) == e.Name
		default:
			k.Tag, k.ID = tagNamedGroup, i.gid(e.Name)
			known = k.ID != nobody || i.group(nobody) == e.Name
		}
		if known {
			all = append(all, k)
		}
	}
	slices.SortFunc(all, func(a, b kernelEntry) int {
		return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID))
	})
	// Of a fixed size.
	value, _ := binary.Append(binary.LittleEndian.AppendUint32(nil, aclVersion), binary.LittleEndian, all)
	return value
}

// decodeACL checks the list as the master will.
func (i *ids) decodeACL(value []byte) (dfs.ACL, error) {
	if len(value)%8 != 4 || binary.LittleEndian.Uint32(value) != aclVersion {
		return nil, syscall.EINVAL
	}
	all := make([]kernelEntry, len(value)/8)
	_, _ = binary.Decode(value[4:], binary.LittleEndian, all) // the length fits
	a := make(dfs.ACL, len(all))
	for n, k := range all {
		switch class := slices.Index(aclTags, k.Tag); {
		case k.Tag == tagNamedUser:
			a[n] = dfs.ACLEntry{Class: dfs.ACLUser, Name: i.user(k.ID)}
		case k.Tag == tagNamedGroup:
			a[n] = dfs.ACLEntry{Class: dfs.ACLGroup, Name: i.group(k.ID)}
		case class < 0:
			return nil, syscall.EINVAL
		default:
			a[n].Class = dfs.ACLClass(class)
		}
		a[n].Perm = uint32(k.Rights)
	}
	return dfs.ParseACL(a.String())
}

// acl asks as the mount's own user: the kernel keeps the answer for all callers. The list is the
// cluster's and the mode this mount's, which may not have sent it yet.
func (f *fileSystem) acl(header *fuse.InHeader, name string) (dfs.ACL, error) {
	n := f.tree.get(header.NodeId)
	if n == nil {
		return nil, syscall.ENOENT
	}
	s, gone, err := f.status(header.Caller, n)
	if err != nil {
		return nil, err
	}
	theirs := s
	if path, err := f.tree.path(n); err == nil && !gone && f.o.Profile == General {
		if now, err := f.c.Stat(context.Background(), string(path)); err == nil && now.ID == s.ID {
			theirs = now
		} else if err != nil && !dfs.IsKind(err, dfs.NotFound) {
			return nil, err
		}
	}
	a := dfs.ACLIn(theirs.Xattr, name)
	if name == dfs.ACLXattr {
		a = a.WithMode(s.Mode)
	}
	return a, nil
}

// getACL is GetXAttr for a list. An error is never "no list", by which the kernel would go on with
// the mode.
func (f *fileSystem) getACL(header *fuse.InHeader, name string, dest []byte) (uint32, fuse.Status) {
	a, err := f.acl(header, name)
	if err != nil {
		return 0, f.statusOf(err)
	}
	if a == nil {
		return 0, fuse.ENOATTR
	}
	return answer(dest, f.ids.encodeACL(a))
}

// setACL handles SETXATTR for an access control list. cp -p also sets a file's mode this way, so
// setACL follows it with a chmod, which reaches the under store.
func (f *fileSystem) setACL(header *fuse.InHeader, name string, value []byte) error {
	a, err := f.ids.decodeACL(value)
	if err != nil {
		return err
	}
	n, c := f.tree.get(header.NodeId), f.as(header.Caller)
	path, err := f.nodePath(header)
	if dfs.IsKind(err, dfs.Stale) {
		return err
	}
	if err != nil {
		return syscall.ENOTSUP // a file without a name has no attributes; programs go on with chmod
	}
	if name == dfs.DefaultACLXattr {
		f.tree.touch(n, changed)
		return c.SetXattr(context.Background(), string(path), name, []byte(a.String()), client.XattrAny)
	}
	s, _, err := f.freshStatus(header.Caller, n)
	if err == nil {
		err = c.SetXattr(context.Background(), string(path), name, []byte(a.String()), client.XattrAny)
	}
	if err != nil {
		return err
	}
	chmod := fuse.SetAttrIn{
		SetAttrInCommon: fuse.SetAttrInCommon{
			InHeader: *header, Valid: fuse.FATTR_MODE, Mode: s.Mode&^0o777 | a.Mode(),
		},
	}
	if header.Uid != 0 && !c.Identity().MemberOf(s.Group) { // as the kernel does for chmod(2)
		chmod.Mode &^= syscall.S_ISGID
	}
	return f.change(&chmod, n)
}

// mask takes from the mode of what is made in a directory what its default list denies, or else the
// umask. Without lists the kernel has done so.
func (f *fileSystem) mask(header *fuse.InHeader, mode *uint32, umask uint32) error {
	if !f.o.ACL {
		return nil
	}
	a, err := f.acl(header, dfs.DefaultACLXattr)
	if a != nil {
		*mode = a.Limit(*mode)
	} else {
		*mode &^= umask
	}
	return err
}
