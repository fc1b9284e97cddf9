package acledit

import (
	"slices"
	"testing"

	"github.com/forebay/forebay/system/dfs"
)

func fileWithACL() *dfs.FileStatus {
	const acl = "user::rw-,user:ann:r--,group::rw-,mask::r--,other::---"
	return &dfs.FileStatus{Mode: 0o640, Xattr: map[string][]byte{dfs.ACLXattr: []byte(acl)}}
}

// TestEdits checks each action's result, in particular the mask.
func TestEdits(t *testing.T) {
	for _, test := range []struct {
		action     Action
		spec, want string // want is empty for a refusal
	}{
		{Modify, "u:ann:wX,o:r", "user::rw-,user:ann:-w-,group::rw-,mask::rw-,other::r--"},
		{Modify, "m::x", "user::rw-,user:ann:r--,group::rw-,mask::--x,other::---"},
		{Remove, "u:ann", "user::rw-,group::rw-,mask::rw-,other::---"},
		{Set, "u::r,g::-,o::-", "user::r--,group::---,other::---"},
		{RemoveAll, "", "user::rw-,group::r--,other::---"},
		{Set, "u:ann:r", ""}, {Remove, "m", ""}, {Modify, "u:ann", ""}, {Modify, "u:ann:q", ""}, {Modify, "d:o:r", ""},
	} {
		var changed map[string]dfs.ACL
		edit, err := Parse(test.action, test.spec, false)
		if err == nil {
			changed, err = edit.Apply(fileWithACL())
		}
		if got := changed[dfs.ACLXattr].String(); got != test.want || (err != nil) != (test.want == "") {
			t.Errorf("%+v: got %q, %v", test, got, err)
		}
	}
}

// FuzzParse checks that entries are either refused or give a list that has them.
func FuzzParse(f *testing.F) {
	f.Add("user::rwx,u:ann:rX,group::r-x,o:-")
	f.Add("d:user:a:b:c:rwx,,other:x:---")

	f.Fuzz(func(t *testing.T, spec string) {
		edit, _ := Parse(Modify, spec, false)
		changed, err := edit.Apply(fileWithACL())
		for _, entry := range edit.access {
			if err == nil && !slices.ContainsFunc(changed[dfs.ACLXattr], sameTag(entry)) {
				t.Errorf("%q gives %v", spec, changed)
			}
		}
	})
}
