package hdfs

import (
	"testing"

	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/ufs"
)

// TestSetACLs checks that the NameNode's entries and the mode together make complete ACLs.
func TestSetACLs(t *testing.T) {
	e := ufs.Entry{Mode: 0o1751}
	setACLs(&e, []hdfs.AclEntry{
		{Type: hdfs.AclUserEntry, Name: "ann", Permissions: 7},
		{Type: hdfs.AclGroupEntry},
		{Scope: hdfs.AclDefaultScope, Type: hdfs.AclUserEntry, Permissions: 7},
		{Scope: hdfs.AclDefaultScope, Type: hdfs.AclGroupEntry, Permissions: 5},
		{Scope: hdfs.AclDefaultScope, Type: hdfs.AclOtherEntry},
	})

	want := ufs.Entry{
		Mode: 0o1751, ACL: "user::rwx,user:ann:rwx,group::---,mask::r-x,other::--x",
		DefaultACL: "user::rwx,group::r-x,other::---",
	}
	if e != want {
		t.Errorf("got %+v, want %+v", e, want)
	}
}
