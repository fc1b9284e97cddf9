package dfs

import (
	"cmp"
	"slices"
	"strings"
)

// The attributes that hold access control lists, as ACL.String writes them. Only the owner may set them.
const (
	ACLXattr        = "forebay.acl"         // who may do what. To set it sets the mode, too, and the other way round
	DefaultACLXattr = "forebay.acl.default" // of a directory: what is made in it begins with this list
)

// MaxACLEntries bounds a list, which is read for each check of a right. It is about what ext4 takes.
const MaxACLEntries = 500

// ACLClass is whom an entry is about.
type ACLClass uint8

// The classes, in the order of a list.
const (
	ACLUser ACLClass = iota
	ACLGroup
	ACLMask // the most that anybody but the owner and the others gets
	ACLOther
)

var (
	aclClasses = []string{"user", "group", "mask", "other"}
	aclRights  = []string{"---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"}
)

// ACLEntry gives rights to a user or group by name; without one, to the file's own.
type ACLEntry struct {
	Class  ACLClass
	Name   string
	Rights uint32 // three bits, as in a mode
}

// ACL is an access control list of POSIX.1e draft 17, as acl(5) describes it. Its methods want one that ParseACL has made: sorted, with
// entries for owner, group and others, and with a mask if it names anybody.
type ACL []ACLEntry

// ParseACL reads entries such as "user:ann:rw-" with commas between them, in any order. All errors are InvalidArgument.
func ParseACL(text string) (ACL, error) {
	refuse := func(why string, args ...any) (ACL, error) {
		return nil, Errorf(InvalidArgument, "read access control list", "", why, args...)
	}
	var a ACL
	for entry := range strings.SplitSeq(text, ",") {
		word, rest, _ := strings.Cut(entry, ":")
		name, letters, _ := strings.Cut(rest, ":")
		class, rights := slices.Index(aclClasses, word), slices.Index(aclRights, letters)
		if class < 0 || rights < 0 || name != "" && ACLClass(class) >= ACLMask {
			return refuse("entry %q: want one like user::rw-, user:ann:r--, group::r-x, group:staff:---, mask::rwx or other::---", entry)
		}
		if a = append(a, ACLEntry{ACLClass(class), name, uint32(rights)}); len(a) > MaxACLEntries {
			return refuse("it has more than %d entries: name groups", MaxACLEntries)
		}
	}
	slices.SortFunc(a, compareEntries)
	for i := 1; i < len(a); i++ {
		if compareEntries(a[i-1], a[i]) == 0 {
			return refuse("%s:%s has two entries: want one", aclClasses[a[i].Class], a[i].Name)
		}
	}
	if a.own(ACLUser) == nil || a.own(ACLGroup) == nil || a.own(ACLOther) == nil || a.Extended() && a.own(ACLMask) == nil {
		return refuse("want entries user::, group:: and other::, and mask:: if anybody is named")
	}
	return a, nil
}

func compareEntries(a, b ACLEntry) int {
	return cmp.Or(cmp.Compare(a.Class, b.Class), cmp.Compare(a.Name, b.Name))
}

// ACLIn is the list in one of a file's attributes; nil: there is none, or something else from before the name had a meaning.
func ACLIn(xattr map[string][]byte, name string) ACL {
	if len(xattr[name]) == 0 {
		return nil
	}
	a, _ := ParseACL(string(xattr[name]))
	return a
}

// String is what ParseACL reads.
func (a ACL) String() string {
	entries := make([]string, len(a))
	for i, e := range a {
		entries[i] = aclClasses[e.Class] + ":" + e.Name + ":" + aclRights[e.Rights&7]
	}
	return strings.Join(entries, ",")
}

// Extended tells whether the list says more than a mode can.
func (a ACL) Extended() bool { return len(a) > 3 }

// own is the entry of a class that has no name; nil: there is none.
func (a ACL) own(class ACLClass) *ACLEntry {
	if i, found := slices.BinarySearchFunc(a, ACLEntry{Class: class}, compareEntries); found {
		return &a[i]
	}
	return nil
}

// middle is the entry that a mode's bits for the group stand for. So `chmod g-w` takes the right from all who are named.
func (a ACL) middle() *ACLEntry { return cmp.Or(a.own(ACLMask), a.own(ACLGroup)) }

// Mode is the nine bits that stat(2) shows.
func (a ACL) Mode() uint32 {
	return a.own(ACLUser).Rights<<6 | a.middle().Rights<<3 | a.own(ACLOther).Rights
}

// WithMode is the list after chmod(2); nil stays nil.
func (a ACL) WithMode(mode uint32) ACL {
	if a = slices.Clone(a); a != nil {
		a.own(ACLUser).Rights, a.middle().Rights, a.own(ACLOther).Rights = mode>>6&7, mode>>3&7, mode&7
	}
	return a
}

// Limit is the mode of what is made below a default list, when mode was asked for.
func (a ACL) Limit(mode uint32) uint32 { return mode & (a.Mode() | ^uint32(0o777)) }

// Plain is a file's mode for a place that keeps no lists, where the mask would be taken for the rights of the file's group. It gives
// nobody more than the list does: whoever is named may be in the group there, or among the others.
func (a ACL) Plain(mode uint32) uint32 {
	if a == nil {
		return mode
	}
	mask := mode >> 3 & 7
	group, other := a.own(ACLGroup).Rights&mask, mode&7
	for _, e := range a {
		if e.Name != "" {
			group, other = group&e.Rights, other&e.Rights&mask
		}
	}
	return mode&^0o077 | group<<3 | other
}

// PlainMode is the mode for a copy of the file that does not get its list, as in an under store.
func (s *FileStatus) PlainMode() uint32 { return ACLIn(s.Xattr, ACLXattr).Plain(s.Mode) }

// SameRights tells whether the same people may do the same to two files.
func (s *FileStatus) SameRights(o *FileStatus) bool {
	return s.Mode == o.Mode && s.Owner == o.Owner && s.Group == o.Group && slices.Equal(s.Xattr[ACLXattr], o.Xattr[ACLXattr])
}

// Allows is acl(5)'s check. The first class that knows who decides; of several groups one must give all that is wanted.
func (a ACL) Allows(who Identity, owner, group string, want uint32) bool {
	if who.User == owner {
		return a.own(ACLUser).Rights&want == want
	}
	mask, member := a.middle().Rights, false
	for _, e := range a {
		gives := e.Rights&mask&want == want
		switch {
		case e.Class == ACLUser && e.Name != "" && e.Name == who.User:
			return gives
		case e.Class == ACLGroup && who.MemberOf(cmp.Or(e.Name, group)):
			if member = true; gives {
				return true
			}
		}
	}
	return !member && a.own(ACLOther).Rights&want == want
}
