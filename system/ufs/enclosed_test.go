package ufs

import "testing"

func TestLimitToAncestor(t *testing.T) {
	const withBob = "user::rwx,user:bob:r-x,group::r-x,mask::r-x,other::r-x"
	for name, c := range map[string]struct {
		ancestor Entry
		acl      string
		mode     uint32
		owner    string
	}{
		"open":             {Entry{Mode: 0o711, Owner: "x", Group: "x"}, "", 0o755, "ana"},
		"home":             {Entry{Mode: 0o700, Owner: "ana", Group: "ml"}, "", 0o700, "ana"},
		"another's home":   {Entry{Mode: 0o700, Owner: "bob", Group: "ml"}, "", 0o700, "root"},
		"team":             {Entry{Mode: 0o750, Owner: "bob", Group: "ml"}, "", 0o750, "ana"},
		"another team":     {Entry{Mode: 0o750, Owner: "ana", Group: "hr"}, "", 0o700, "ana"},
		"excluded group":   {Entry{Mode: 0o705, Owner: "ana", Group: "hr"}, "", 0o700, "ana"},
		"named user below": {Entry{Mode: 0o750, Owner: "ana", Group: "ml"}, withBob, 0o700, "ana"},
		"excluded user": {Entry{
			Mode: 0o755, Owner: "ana", Group: "ml", ACL: "user::rwx,user:bob:---,group::r-x,mask::r-x,other::r-x",
		}, "", 0o700, "ana"},
	} {
		e := Entry{Mode: 0o755, Owner: "ana", Group: "ml", ACL: c.acl}
		e.limitTo(c.ancestor)
		if e.Mode != c.mode || e.Owner != c.owner || e.ACL == withBob {
			t.Errorf("%s: got %o %s %q, want %o %s", name, e.Mode, e.Owner, e.ACL, c.mode, c.owner)
		}
	}
}
