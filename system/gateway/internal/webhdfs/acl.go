package webhdfs

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// accessACL returns the ACL of a file. Without one of its own, that is the list that equals its
// mode.
func accessACL(s *dfs.FileStatus) dfs.ACL {
	if a := dfs.ACLIn(s.Xattr, dfs.ACLXattr); a != nil {
		return a
	}
	return dfs.ACL{{Class: dfs.ACLUser}, {Class: dfs.ACLGroup}, {Class: dfs.ACLOther}}.WithMode(s.Mode)
}

// allows returns PermissionDenied unless the caller has the rwx bits in want for s.
func (r *request) allows(s *dfs.FileStatus, want uint32) error {
	if !r.c.Superuser && !accessACL(s).Allows(r.c.Identity(), s.Owner, s.Group, want) {
		return dfs.Errorf(dfs.PermissionDenied, "access", string(s.Path), "user %s lacks %s (mode %04o, owner %s:%s)",
			r.c.Identity().User, permissions[want], s.Mode, s.Owner, s.Group)
	}
	return nil
}

// permissions holds the text of each set of rwx bits.
var permissions = []string{"---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"}

func (r *request) checkAccess() (fields, error) {
	want := slices.Index(permissions, r.params.Get("fsaction"))
	if want < 0 {
		r.refuse("fsaction", "permissions such as r-x")
	}
	s, err := r.stat()
	if err != nil {
		return nil, err
	}
	return nil, r.allows(s, uint32(want))
}

// aclStatus lists the entries that the mode does not show.
func (r *request) aclStatus() (fields, error) {
	s, err := r.stat()
	if err != nil {
		return nil, err
	}

	entries := []string{}
	for _, e := range dfs.ACLIn(s.Xattr, dfs.ACLXattr) {
		if e.Name != "" || e.Class == dfs.ACLGroup {
			entries = append(entries, dfs.ACL{e}.String())
		}
	}

	for _, e := range dfs.ACLIn(s.Xattr, dfs.DefaultACLXattr) {
		entries = append(entries, "default:"+dfs.ACL{e}.String())
	}

	return fields{"AclStatus": fields{
		"owner": s.Owner, "group": s.Group, "permission": permission(s), "stickyBit": s.Mode&0o1000 != 0,
		"entries": entries,
	}}, nil
}

// entrySet maps the tag of an ACL entry, such as "user:ann" or "mask:", to its rwx bits. -1 stands
// for an entry without permissions in a request.
type entrySet map[string]int

const maskTag = "mask:"

// parseSpec parses a list in the syntax of setfacl into its access entries and its default entries.
func parseSpec(spec string) (access, defaults entrySet, err error) {
	access, defaults = entrySet{}, entrySet{}
	for entry := range strings.SplitSeq(spec, ",") {
		rest, isDefault := strings.CutPrefix(entry, "default:")
		class, rest, _ := strings.Cut(rest, ":")
		name, letters, _ := strings.Cut(rest, ":")
		bits := slices.Index(permissions, letters)
		if !slices.Contains([]string{"user", "group", "mask", "other"}, class) || (bits < 0 && letters != "") {
			return nil, nil, illegal("read the ACL entry", entry, "want one like user:ann:rw- or default:group::r-x")
		} else if isDefault {
			defaults[class+":"+name] = bits
		} else {
			access[class+":"+name] = bits
		}
	}
	return access, defaults, nil
}

func setOf(a dfs.ACL) entrySet {
	set, _, _ := parseSpec(a.String())
	if set == nil {
		return entrySet{}
	}
	return set
}

// toACL converts the set to an ACL. Unless keepMask is set, it recomputes the mask as the union of
// the permissions of the named entries and the owning group, as setfacl does.
func (set entrySet) toACL(keepMask bool) (dfs.ACL, error) {
	union, named := 0, false
	for tag, bits := range set {
		if bits < 0 {
			return nil, illegal("read the ACL entry", tag, "it has no permissions")
		} else if !strings.HasSuffix(tag, ":") || tag == "group:" {
			union, named = union|bits, named || tag != "group:"
		}
	}

	if _, masked := set[maskTag]; !keepMask && (named || masked) {
		set[maskTag] = union
	}

	var entries []string
	for tag, bits := range set {
		entries = append(entries, fmt.Sprintf("%s:%s", tag, permissions[bits]))
	}
	return dfs.ParseACL(strings.Join(entries, ","))
}

// An edit applies the entries of a request to a list, and reports whether the result's mask is
// final.
type edit func(list, given entrySet) (keepMask bool)

func setEntries(list, given entrySet) bool {
	clear(list)
	return modifyEntries(list, given)
}

func modifyEntries(list, given entrySet) bool {
	maps.Copy(list, given)
	_, masked := given[maskTag]
	return masked
}

func removeEntries(list, given entrySet) bool {
	for tag := range given {
		delete(list, tag)
	}
	_, unmasked := given[maskTag]
	return unmasked
}

// editACL returns the handler of an operation that changes the lists for which the request has
// entries.
func editACL(apply edit) func(*request) (fields, error) {
	return func(r *request) (fields, error) {
		access, defaults, err := parseSpec(r.params.Get("aclspec"))
		r.invalid = cmp.Or(r.invalid, err)
		s, err := r.stat()
		if err != nil {
			return nil, err
		} else if len(defaults) > 0 && !s.IsDir() {
			return nil, illegal("set the ACL of", string(r.path), "only a directory can have a default ACL")
		}

		changed := map[string]dfs.ACL{}
		base := setOf(accessACL(s))
		if len(access) > 0 {
			changed[dfs.ACLXattr], err = base.toACL(apply(base, access))
			if err != nil {
				return nil, err
			}
		}

		list := setOf(dfs.ACLIn(s.Xattr, dfs.DefaultACLXattr))
		if len(defaults) > 0 {
			if keepMask := apply(list, defaults); len(list) > 0 {
				for _, tag := range []string{"user:", "group:", "other:"} { // Missing ones come from the access ACL.
					if _, ok := list[tag]; !ok {
						list[tag] = base[tag]
					}
				}
				changed[dfs.DefaultACLXattr], err = list.toACL(keepMask)
				if err != nil {
					return nil, err
				}
			} else {
				changed[dfs.DefaultACLXattr] = nil
			}
		}

		for _, name := range slices.Sorted(maps.Keys(changed)) {
			if err := r.putACL(s, name, changed[name]); err != nil {
				return nil, err
			}
		}
		return nil, nil
	}
}

// putACL sets one list of s, or removes it if a is nil.
func (r *request) putACL(s *dfs.FileStatus, xattr string, a dfs.ACL) error {
	if a == nil {
		return r.c.RemoveXattr(r.ctx, string(s.Path), xattr)
	}
	return r.c.SetXattr(r.ctx, string(s.Path), xattr, []byte(a.String()), client.XattrAny)
}

func (r *request) removeDefaultACL() (fields, error) {
	s, err := r.stat()
	if err != nil {
		return nil, err
	}
	return nil, r.putACL(s, dfs.DefaultACLXattr, nil)
}

// removeACL keeps only the entries of the owner, the owning group and others.
func (r *request) removeACL() (fields, error) {
	s, err := r.stat()
	if err != nil {
		return nil, err
	}
	base := slices.DeleteFunc(accessACL(s), func(e dfs.ACLEntry) bool { return e.Name != "" || e.Class == dfs.ACLMask })
	if err := r.putACL(s, dfs.ACLXattr, base); err != nil {
		return nil, err
	}
	return r.removeDefaultACL()
}
