package master

import (
	"testing"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/proto"
)

// TestRepliesHideXattrs checks that no reply reveals a file's extended attributes to a user without
// read permission.
func TestRepliesHideXattrs(t *testing.T) {
	onVirtualTime(t, func(r *rig) {
		r.must(opMkdir("/d"))
		r.must(opMode("/d", 0o777, false))
		r.must(opComplete(r.must(opCreate("/d/f", dfs.WriteMustCache)).Status, dfs.WriteMustCache, 0, ""))

		r.must(&proto.Operation{
			Kind: &proto.Operation_SetXattr{
				SetXattr: &proto.SetXattr{Path: "/d/f", Name: "user.key", Value: []byte("secret")},
			},
		})

		r.must(opMode("/d/f", 0o622, false)) // Others may write but not read.
		root := r.user

		xattr := func(name string) *proto.Operation {
			return &proto.Operation{
				Kind: &proto.Operation_SetXattr{
					SetXattr: &proto.SetXattr{Path: "/d/f", Name: name, Value: []byte("x")},
				},
			}
		}

		for _, c := range []struct {
			what string
			op   *proto.Operation
		}{
			{"status", opStat("/d/f")}, {"listing of the file", opList("/d/f")},
			{"listing of its directory", opList("/d")},
			{"another attribute", xattr("user.other")},
			{"a time", opSet("/d/f", &proto.SetAttribute{ModTime: new(int64)})},
			{"an overwrite", func() *proto.Operation {
				op := opCreate("/d/f", dfs.WriteMustCache)
				op.GetCreateFile().Overwrite = true
				return op
			}()},
		} {
			r.user = "eve"
			res, err := r.do(c.op)
			r.user = root
			if err != nil {
				t.Logf("%s is refused: %v", c.what, err)
			}

			for _, s := range append(res.Entries, res.Status) {
				if s != nil && len(s.Xattr) > 0 {
					t.Errorf("%s reveals %q without read permission", c.what, s.Xattr)
				}
			}
		}

		if s := r.must(opStat("/d/f")).Status; string(s.Xattr["user.key"]) != "secret" {
			t.Errorf("the owner has %q", s.Xattr)
		}
	})
}
