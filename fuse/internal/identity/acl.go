package identity

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"
	"syscall"

	"github.com/forebay/forebay/system/dfs"
)

// aclEntry is struct posix_acl_xattr_entry from linux/posix_acl_xattr.h. An encoded ACL is a
// version number followed by entries, all little-endian.
type aclEntry struct {
	Tag, Perm uint16
	ID        uint32
}

const (
	aclVersion    = 2
	tagNamedUser  = 0x02
	tagNamedGroup = 0x08
)

// classTags holds the tags of unnamed entries, indexed by dfs.ACLClass.
var classTags = []uint16{0x01, 0x04, 0x10, 0x20}

// EncodeACL converts an ACL to the kernel's format, sorted as libacl does. It omits entries for
// unknown names, which would otherwise grant their permissions to OverflowID.
func (m *Names) EncodeACL(a dfs.ACL) []byte {
	var entries []aclEntry
	for _, e := range a {
		k, known := aclEntry{classTags[e.Class], uint16(e.Perm), math.MaxUint32}, true
		switch {
		case e.Name == "":
		case e.Class == dfs.ACLUser:
			k.Tag = tagNamedUser
			k.ID = m.UID(e.Name)
			known = k.ID != OverflowID || m.User(OverflowID) == e.Name
		default:
			k.Tag = tagNamedGroup
			k.ID = m.GID(e.Name)
			known = k.ID != OverflowID || m.Group(OverflowID) == e.Name
		}

		if known {
			entries = append(entries, k)
		}
	}

	slices.SortFunc(entries, func(a, b aclEntry) int {
		return cmp.Or(cmp.Compare(a.Tag, b.Tag), cmp.Compare(a.ID, b.ID))
	})
	version := binary.LittleEndian.AppendUint32(nil, aclVersion)
	value, _ := binary.Append(version, binary.LittleEndian, entries) // cannot fail for fixed-size fields
	return value
}

// DecodeACL converts an ACL from the kernel's format, and validates it as the master will.
func (m *Names) DecodeACL(value []byte) (dfs.ACL, error) {
	if len(value)%8 != 4 || binary.LittleEndian.Uint32(value) != aclVersion {
		return nil, syscall.EINVAL
	}

	entries := make([]aclEntry, len(value)/8)
	_, _ = binary.Decode(value[4:], binary.LittleEndian, entries) // the length was checked
	a := make(dfs.ACL, len(entries))
	for i, k := range entries {
		switch class := slices.Index(classTags, k.Tag); {
		case k.Tag == tagNamedUser:
			a[i] = dfs.ACLEntry{Class: dfs.ACLUser, Name: m.User(k.ID)}
		case k.Tag == tagNamedGroup:
			a[i] = dfs.ACLEntry{Class: dfs.ACLGroup, Name: m.Group(k.ID)}
		case class < 0:
			return nil, syscall.EINVAL
		default:
			a[i].Class = dfs.ACLClass(class)
		}
		a[i].Perm = uint32(k.Perm)
	}
	return dfs.ParseACL(a.String())
}
