package webhdfs

import (
	"cmp"
	"slices"

	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/dfs/acledit"
)

// allows returns PermissionDenied unless the caller has the rwx bits in want for s.
func (r *request) allows(s *dfs.FileStatus, want uint32) error {
	const read, write = 4, 2
	scope := r.c.Identity().Scope
	if (want&read != 0 && !scope.Contains(s.Path)) || (want&write != 0 && !scope.Writable(s.Path)) {
		return scope.Refusal("access", string(s.Path))
	}

	if !r.c.IgnoresModes && !acledit.Access(s).Allows(r.c.Identity(), s.Owner, s.Group, want) {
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

// editACL returns the handler of an operation that changes ACLs.
func editACL(action acledit.Action) func(*request) (fields, error) {
	return func(r *request) (fields, error) {
		edit, err := acledit.Parse(action, r.params.Get("aclspec"), false)
		r.invalid = cmp.Or(r.invalid, err)
		s, err := r.stat()
		if err != nil {
			return nil, err
		}
		return nil, admin.For(r.c.Client).EditACL(r.ctx, s, edit)
	}
}
