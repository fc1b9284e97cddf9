package dfs

import (
	"cmp"
	"slices"
	"strings"
)

// Extended attributes that hold ACLs in the format of ACL.String. Only the owner may set them.
const (
	ACLXattr        = "forebay.acl"         // the access ACL, which is kept consistent with the mode
	DefaultACLXattr = "forebay.acl.default" // a directory's default ACL, which new entries inherit
)

// MaxACLEntries limits the size of an ACL. It is about the same as in ext4.
const MaxACLEntries = 500

// ACLClass is the tag type of an ACL entry.
type ACLClass uint8

// The classes, in the order in which an ACL is sorted.
const (
	ACLUser ACLClass = iota
	ACLGroup
	ACLMask // limits the permissions of named users and of all groups
	ACLOther
)

var (
	aclClasses = []string{"user", "group", "mask", "other"}
	aclPerms   = []string{"---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"}
)

// ACLEntry grants permissions to a user or group. An empty Name means the file's owner or group.
type ACLEntry struct {
	Class ACLClass
	Name  string
	Perm  uint32 // rwx bits, as in a mode
}

// ACL is a POSIX access control list, as described in acl(5). Its methods require a list returned
// by ParseACL.
type ACL []ACLEntry

// ParseACL parses comma-separated entries such as "user:ann:rw-", in any order. It returns
// InvalidArgument if the list is malformed or incomplete.
func ParseACL(text string) (ACL, error) {
	refuse := func(why string, args ...any) (ACL, error) {
		return nil, Errorf(InvalidArgument, "read access control list", "", why, args...)
	}
	var a ACL
	for entry := range strings.SplitSeq(text, ",") {
		word, rest, _ := strings.Cut(entry, ":")
		name, letters, _ := strings.Cut(rest, ":")
		class, perm := slices.Index(aclClasses, word), slices.Index(aclPerms, letters)
		if class < 0 || perm < 0 || (name != "" && ACLClass(class) >= ACLMask) {
			return refuse("entry %q: want one like user::rw-, user:ann:r--, group::r-x, group:staff:---, mask::rwx "+
				"or other::---", entry)
		}

		a = append(a, ACLEntry{ACLClass(class), name, uint32(perm)})
		if len(a) > MaxACLEntries {
			return refuse("it has more than %d entries: use groups", MaxACLEntries)
		}
	}

	slices.SortFunc(a, compareEntries)
	for i := 1; i < len(a); i++ {
		if compareEntries(a[i-1], a[i]) == 0 {
			return refuse("%s:%s has two entries: want one", aclClasses[a[i].Class], a[i].Name)
		}
	}

	if a.unnamed(ACLUser) == nil || a.unnamed(ACLGroup) == nil || a.unnamed(ACLOther) == nil ||
		(a.Extended() && a.unnamed(ACLMask) == nil) {
		return refuse("want entries user::, group:: and other::, and mask:: if there are named entries")
	}
	return a, nil
}

func compareEntries(a, b ACLEntry) int {
	return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Name, b.Name))
}

// ACLIn returns the ACL in the extended attribute name, or nil if it is missing or malformed.
func ACLIn(xattr map[string][]byte, name string) ACL {
	if len(xattr[name]) == 0 {
		return nil
	}
	a, _ := ParseACL(string(xattr[name]))
	return a
}

// String returns the list in the format that ParseACL accepts.
func (a ACL) String() string {
	entries := make([]string, len(a))
	for i, e := range a {
		entries[i] = aclClasses[e.Class] + ":" + e.Name + ":" + aclPerms[e.Perm&7]
	}
	return strings.Join(entries, ",")
}

// Extended reports whether the list cannot be represented by a mode.
func (a ACL) Extended() bool { return len(a) > 3 }

// unnamed returns the entry of class that has no name, or nil.
func (a ACL) unnamed(class ACLClass) *ACLEntry {
	if i, found := slices.BinarySearchFunc(a, ACLEntry{Class: class}, compareEntries); found {
		return &a[i]
	}
	return nil
}

// groupClass returns the entry that corresponds to a mode's group bits: the mask if there is one,
// and otherwise the owning group.
func (a ACL) groupClass() *ACLEntry { return cmp.Or(a.unnamed(ACLMask), a.unnamed(ACLGroup)) }

// Mode returns the permission bits that stat(2) reports.
func (a ACL) Mode() uint32 {
	return a.unnamed(ACLUser).Perm<<6 | a.groupClass().Perm<<3 | a.unnamed(ACLOther).Perm
}

// WithMode returns a copy of the list as changed by chmod(2). It returns nil for a nil list.
func (a ACL) WithMode(mode uint32) ACL {
	a = slices.Clone(a)
	if a != nil {
		a.unnamed(ACLUser).Perm, a.groupClass().Perm, a.unnamed(ACLOther).Perm = mode>>6&7, mode>>3&7, mode&7
	}
	return a
}

// Limit returns the mode of a file created with mode in a directory whose default ACL is a.
func (a ACL) Limit(mode uint32) uint32 { return mode & (a.Mode() | ^uint32(0o777)) }

// Plain returns the mode to use in a store without ACLs, for a file with this ACL and the given
// mode. The result grants no user more than the ACL does.
func (a ACL) Plain(mode uint32) uint32 {
	if a == nil {
		return mode
	}

	mask := mode >> 3 & 7
	group, other := a.unnamed(ACLGroup).Perm&mask, mode&7
	for _, e := range a {
		if e.Name != "" {
			group, other = group&e.Perm, other&e.Perm&mask
		}
	}
	return mode&^0o077 | group<<3 | other
}

// PlainMode returns the mode for a copy of the file that has no ACL, as in an under store.
//
// Unstable: for Forebay's own packages.
func (s *FileStatus) PlainMode() uint32 { return ACLIn(s.Xattr, ACLXattr).Plain(s.Mode) }

// SamePermissions reports whether s and o have the same mode, owner, group and ACL.
//
// Unstable: for Forebay's own packages.
func (s *FileStatus) SamePermissions(o *FileStatus) bool {
	return s.Mode == o.Mode && s.Owner == o.Owner && s.Group == o.Group &&
		slices.Equal(s.Xattr[ACLXattr], o.Xattr[ACLXattr])
}

// Allows reports whether who has all permissions in want, using the algorithm of acl(5).
func (a ACL) Allows(who Identity, owner, group string, want uint32) bool {
	if who.User == owner {
		return a.unnamed(ACLUser).Perm&want == want
	}

	mask := a.groupClass().Perm
	member := false
	for _, e := range a {
		gives := e.Perm&mask&want == want
		switch {
		case e.Class == ACLUser && e.Name != "" && e.Name == who.User:
			return gives
		case e.Class == ACLGroup && who.MemberOf(cmp.Or(e.Name, group)):
			member = true
			if gives {
				return true
			}
		}
	}
	return !member && a.unnamed(ACLOther).Perm&want == want
}
