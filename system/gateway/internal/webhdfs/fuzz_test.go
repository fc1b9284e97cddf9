package webhdfs

import (
	"bytes"
	"maps"
	"testing"
)

// FuzzACLSpec checks that the entries of a request are either refused or give a list that has them.
func FuzzACLSpec(f *testing.F) {
	f.Add("user::rwx,user:ann:r--,group::r-x,other::---,default:mask::rwx")
	f.Add("user:ann,group::,mask")
	f.Add("user:a:b:c:rwx,,other:x:---")

	f.Fuzz(func(t *testing.T, spec string) {
		access, _, err := parseSpec(spec)
		if err != nil {
			return
		}
		if acl, err := access.toACL(false); err == nil && !maps.Equal(setOf(acl), access) {
			t.Errorf("%q gives the list %q", spec, acl)
		}
	})
}

// FuzzXattrValue checks that a decoded value survives each encoding.
func FuzzXattrValue(f *testing.F) {
	for _, text := range []string{"", `"`, `"a"`, "0x6162", "0Xf", "0sYWI=", "plain"} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		value, err := decodeValue(text)
		if err != nil {
			return
		}
		for _, encoding := range []string{"text", "hex", "base64"} {
			if back, err := decodeValue(encodeValue(value, encoding)); err != nil || !bytes.Equal(back, value) {
				t.Errorf("%q becomes %q in %s: %v", value, back, encoding, err)
			}
		}
	})
}
