package master

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/testenv"
)

func opACL(p, name, list string) *proto.Operation {
	return &proto.Operation{
		Kind: &proto.Operation_SetXattr{
			SetXattr: &proto.SetXattr{Path: p, Name: name, Value: []byte(list), Remove: list == ""},
		},
	}
}

// TestACLWithoutAKernel checks that the master enforces ACLs for clients that are not FUSE mounts.
func TestACLWithoutAKernel(t *testing.T) { testenv.Virtual(t, testACLWithoutAKernel) }

func testACLWithoutAKernel(t *testing.T) {
	const list = "user::rwx,user:ann:rwx,user:bob:--x,group::---,mask::rwx,other::rwx"
	r := newMountedRig(t)
	r.must(opMkdir("/m/d"))
	r.must(opACL("/m/d", dfs.ACLXattr, list))
	r.must(opACL("/m/d", dfs.DefaultACLXattr, list))
	r.mustPut("/m/d/f", "THROUGH")

	for i, c := range []struct {
		user    string
		op      *proto.Operation
		refusal dfs.Kind // Unknown means success
	}{
		{"ann", opMkdir("/m/d/a"), dfs.Unknown},
		{"bob", opMkdir("/m/d/b"), dfs.PermissionDenied},
		{"ann", opACL("/m/d", dfs.ACLXattr, list), dfs.PermissionDenied},
		{"ann", opACL("/m/d", dfs.ACLXattr, ""), dfs.PermissionDenied},
		{"root", opACL("/m/d", dfs.ACLXattr, "ann"), dfs.InvalidArgument},
		{"root", opACL("/m/d/f", dfs.DefaultACLXattr, list), dfs.NotDirectory},
		{"root", opMode("/m/d", 0o757, false), dfs.Unknown},
		{"ann", opMkdir("/m/d/c"), dfs.PermissionDenied},
	} {
		r.user = c.user
		if _, err := r.do(c.op); dfs.KindOf(err) != c.refusal {
			t.Errorf("step %d: %v, want %v", i, err, c.refusal)
		}
	}

	r.user = "bob"
	if s := r.must(opStat("/m/d/f")).Status; !s.Unreadable || dfs.ACLIn(s.Xattr, dfs.ACLXattr) == nil {
		t.Errorf("a user denied by an inherited ACL sees %v", s)
	}
}
