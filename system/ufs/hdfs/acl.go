package hdfs

import (
	"github.com/colinmarc/hdfs/v2"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// hasACL reports whether a file has an access or default ACL. Hadoop 2 says so in the mode.
func hasACL(st *hdfs.FileStatus) bool {
	const inFlags, inMode = 1, 1 << 12
	return st.GetFlags()&inFlags != 0 || st.GetPermission().GetPerm()&inMode != 0
}

// addACLs completes the entry e of the file name, for which hasACL is true.
func (c *client) addACLs(e *ufs.Entry, name string) error {
	status, err := c.GetAclStatus(name)
	switch {
	case err == nil:
		setACLs(e, status.Entries)
	case kindOf(err) == dfs.Unavailable || isAbsent(err):
		return err
	default:
		e.SetACL(nil)
	}
	return nil
}

var aclClasses = map[hdfs.AclEntryType]dfs.ACLClass{
	hdfs.AclUserEntry: dfs.ACLUser, hdfs.AclGroupEntry: dfs.ACLGroup,
	hdfs.AclMaskEntry: dfs.ACLMask, hdfs.AclOtherEntry: dfs.ACLOther,
}

// setACLs sets the ACLs of e from the NameNode's entries, which omit those that the mode holds.
func setACLs(e *ufs.Entry, entries []hdfs.AclEntry) {
	var access, defaults dfs.ACL
	for _, entry := range entries {
		converted := dfs.ACLEntry{Class: aclClasses[entry.Type], Name: entry.Name, Perm: uint32(entry.Permissions)}
		if entry.Scope == hdfs.AclDefaultScope {
			defaults = append(defaults, converted)
		} else {
			access = append(access, converted)
		}
	}

	if access != nil {
		e.SetACL(append(access,
			dfs.ACLEntry{Class: dfs.ACLUser, Perm: e.Mode >> 6 & 7},
			dfs.ACLEntry{Class: dfs.ACLMask, Perm: e.Mode >> 3 & 7},
			dfs.ACLEntry{Class: dfs.ACLOther, Perm: e.Mode & 7}))
	}
	if defaults != nil {
		e.SetDefaultACL(defaults)
	}
}

// keepACL gives replacement the ACL of the file old, instead of the one that it has inherited from
// its directory. The caller then sets the mode.
func (c *client) keepACL(old string, st *hdfs.FileStatus, replacement string) error {
	own, err := c.stat(replacement)
	if err == nil && hasACL(own) {
		err = c.RemoveAcl(replacement)
	}
	if err != nil || !hasACL(st) {
		return err
	}

	acl, err := c.GetAclStatus(old)
	if err != nil {
		return err
	}

	// Without an explicit mask, the NameNode would compute one that limits nothing.
	return c.ModifyAclEntries(replacement, append(acl.Entries, hdfs.AclEntry{Type: hdfs.AclMaskEntry}))
}
