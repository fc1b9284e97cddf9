// Package acledit changes access control lists as setfacl(1) does, for the CLI and WebHDFS. It only
// computes the new lists.
package acledit

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// Action is the kind of an Edit.
type Action int

// The actions. The first three change only the lists for which the edit has entries.
const (
	Set           Action = iota // replace a list
	Modify                      // add or replace entries
	Remove                      // remove entries
	RemoveDefault               // remove the default ACL
	RemoveAll                   // keep only the entries of the owner, the owning group and others
)

// Edit is a change of a file's access ACL and default ACL.
type Edit struct {
	action           Action
	access, defaults dfs.ACL // unsorted; Perm may include conditionalExecute
}

// conditionalExecute is the permission X. It is x for a directory or an executable file.
const conditionalExecute = 8

var (
	classes = map[string]dfs.ACLClass{
		"user": dfs.ACLUser, "group": dfs.ACLGroup, "mask": dfs.ACLMask, "other": dfs.ACLOther,
		"u": dfs.ACLUser, "g": dfs.ACLGroup, "m": dfs.ACLMask, "o": dfs.ACLOther,
	}
	permissions = map[rune]uint32{'r': 4, 'w': 2, 'x': 1, 'X': conditionalExecute, '-': 0}
)

// Parse parses comma-separated entries such as "u:ann:rX,default:group::r-x". With allDefault, all
// of them are for the default ACL. It returns InvalidArgument for a malformed entry.
func Parse(action Action, spec string, allDefault bool) (Edit, error) {
	e := Edit{action: action}
	if action == RemoveDefault || action == RemoveAll {
		return e, nil
	}

	for text := range strings.SplitSeq(spec, ",") {
		list := &e.access
		first, rest, _ := strings.Cut(text, ":")
		isDefault := first == "default" || first == "d"
		if !isDefault {
			rest = text
		}
		if isDefault || allDefault {
			list = &e.defaults
		}

		entry, ok := parseEntry(rest, action != Remove)
		if !ok {
			return Edit{}, dfs.Errorf(dfs.InvalidArgument, "read the ACL entry", text,
				"want one like user:ann:rw- or default:group::r-x")
		}
		*list = append(*list, entry)
	}
	return e, nil
}

func parseEntry(text string, needsPermissions bool) (dfs.ACLEntry, bool) {
	word, rest, _ := strings.Cut(text, ":")
	name, letters, hasName := strings.Cut(rest, ":")
	class, ok := classes[word]
	if class >= dfs.ACLMask && !hasName {
		name, letters = "", rest
	}

	entry := dfs.ACLEntry{Class: class, Name: name}
	for _, letter := range letters {
		bit, known := permissions[letter]
		entry.Perm |= bit
		ok = ok && known
	}
	return entry, ok && (letters != "" || !needsPermissions) && (name == "" || class < dfs.ACLMask)
}

// ForFiles returns e without the entries that only a directory can have.
func (e Edit) ForFiles() Edit {
	e.defaults = nil
	return e
}

// Access returns the ACL of a file. Without one of its own, that is the list that equals its mode.
func Access(s *dfs.FileStatus) dfs.ACL {
	if a := dfs.ACLIn(s.Xattr, dfs.ACLXattr); a != nil {
		return a
	}
	return dfs.ACL{{Class: dfs.ACLUser}, {Class: dfs.ACLGroup}, {Class: dfs.ACLOther}}.WithMode(s.Mode)
}

// Effective returns what an entry of a grants, given the mask.
func Effective(a dfs.ACL, entry dfs.ACLEntry) uint32 {
	if i := slices.IndexFunc(a, isMask); i >= 0 && isMasked(entry) {
		return entry.Perm & a[i].Perm
	}
	return entry.Perm
}

func isMask(e dfs.ACLEntry) bool     { return e.Class == dfs.ACLMask }
func isMasked(e dfs.ACLEntry) bool   { return e.Name != "" || e.Class == dfs.ACLGroup }
func isExtended(e dfs.ACLEntry) bool { return e.Name != "" || isMask(e) }

func sameTag(a dfs.ACLEntry) func(dfs.ACLEntry) bool {
	return func(b dfs.ACLEntry) bool { return a.Class == b.Class && a.Name == b.Name }
}

// Apply returns the lists of s that e changes, by the names of their extended attributes. A nil
// list is to be removed. It returns InvalidArgument if a result is not a valid ACL for s.
func (e Edit) Apply(s *dfs.FileStatus) (changed map[string]dfs.ACL, err error) {
	access := Access(s)
	switch {
	case e.action == RemoveDefault:
		return map[string]dfs.ACL{dfs.DefaultACLXattr: nil}, nil
	case e.action == RemoveAll:
		for i, entry := range access {
			access[i].Perm = Effective(access, entry) // The group must not gain by losing the mask.
		}
		return map[string]dfs.ACL{dfs.ACLXattr: slices.DeleteFunc(access, isExtended), dfs.DefaultACLXattr: nil}, nil
	case len(e.defaults) > 0 && !s.IsDir():
		return nil, dfs.Errorf(dfs.InvalidArgument, "set ACL", string(s.Path),
			"only a directory can have a default ACL")
	}

	changed = map[string]dfs.ACL{}
	if len(e.access) > 0 {
		access, err = finish(e.merge(access, e.access, s), e.access)
		if err != nil {
			return nil, err
		}
		changed[dfs.ACLXattr] = access
	}

	if len(e.defaults) > 0 {
		changed[dfs.DefaultACLXattr], err = e.defaultACL(s, access)
	}
	return changed, err
}

// defaultACL returns the new default ACL of s. Required entries that it lacks come from access.
func (e Edit) defaultACL(s *dfs.FileStatus, access dfs.ACL) (dfs.ACL, error) {
	list := e.merge(dfs.ACLIn(s.Xattr, dfs.DefaultACLXattr), e.defaults, s)
	if len(list) == 0 {
		return nil, nil
	}

	for _, entry := range access {
		if !isExtended(entry) && !slices.ContainsFunc(list, sameTag(entry)) {
			list = append(list, entry)
		}
	}
	return finish(list, e.defaults)
}

// merge applies the given entries to a list of s, which it may modify.
func (e Edit) merge(list, given dfs.ACL, s *dfs.FileStatus) dfs.ACL {
	if e.action == Set {
		list = nil
	}

	for _, entry := range given {
		if entry.Perm&conditionalExecute != 0 && (s.IsDir() || s.Mode&0o111 != 0) {
			entry.Perm |= 1
		}
		entry.Perm &^= conditionalExecute

		list = slices.DeleteFunc(list, sameTag(entry))
		if e.action != Remove {
			list = append(list, entry)
		}
	}
	return list
}

// finish sorts and validates list. Unless the given entries name the mask, that becomes the union
// of the entries that it limits.
func finish(list, given dfs.ACL) (dfs.ACL, error) {
	if slices.ContainsFunc(list, isExtended) && !slices.ContainsFunc(given, isMask) {
		mask := dfs.ACLEntry{Class: dfs.ACLMask}
		for _, entry := range list {
			if isMasked(entry) {
				mask.Perm |= entry.Perm
			}
		}
		list = append(slices.DeleteFunc(list, isMask), mask)
	}
	return dfs.ParseACL(list.String())
}
