package executor

import (
	"context"
	"maps"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
)

// restores reports whether s is in a dataset snapshot, and have is at the path of its original.
func restores(s, have *dfs.FileStatus) bool {
	if s.Snapshot == nil {
		return false
	}

	for root := range snapshot.PossibleRoots(s.Path) {
		if dir := root.Parent().Parent(); dir.Contains(have.Path) && dir.Relative(have.Path) == root.Relative(s.Path) {
			return true
		}
	}
	return false
}

// isUnchangedOriginal reports whether have still has the content that the file s of a dataset
// snapshot has recorded for it.
func isUnchangedOriginal(s, have *dfs.FileStatus) bool {
	return restores(s, have) && s.Type == dfs.TypeFile && have.Type == dfs.TypeFile && have.Persist == dfs.Persisted &&
		have.Length == s.Length && s.Fingerprint != "" && have.Fingerprint == s.Fingerprint
}

// withAccessOfCopy returns s with the owner and the permissions for its copy at target. have is
// the entry that is there now, or nil. Only an entry of a dataset snapshot is changed.
//
// Any reader of a tree can own a snapshot of it. So that user gets the copy only if the user could
// replace it anyway.
func (t *attempt) withAccessOfCopy(
	ctx context.Context, s, have *dfs.FileStatus, target dfs.Path,
) (*dfs.FileStatus, error) {
	if s.Snapshot == nil {
		return s, nil
	}

	want := *s
	want.Mode = snapshot.ModeOfCopy(s)
	replacesOriginal := have != nil && s.Type == dfs.TypeFile && have.Type == dfs.TypeFile && restores(s, have)
	if replacesOriginal {
		keepPermissions(&want, have)
	}

	switch user := t.c.Identity().User; {
	case replacesOriginal && isPublic(s): // Otherwise its owner may have planted it to get the content.
		want.Owner = have.Owner
	case s.Owner == user, have != nil && have.Owner == s.Owner:
	default:
		parent, err := t.c.Stat(ctx, string(target.Parent()), client.WithoutSync())
		if err != nil {
			return nil, err
		}
		if parent.Owner != s.Owner || (have != nil && have.Owner != user) {
			want.Owner = user
		}
	}
	return &want, nil
}

// keepPermissions gives s the permissions of have, but only for the users who may read s.
func keepPermissions(s, have *dfs.FileStatus) {
	kept := permissionsOf(have)
	if !isPublic(s) {
		kept = kept.within(permissions{mode: (s.Mode >> 2 & 0o111) * 7, group: s.Group})
	}

	s.Mode = kept.mode &^ dfs.ModeSetID
	s.Group = kept.group
	if kept.acl != nil {
		xattr := map[string][]byte{dfs.ACLXattr: []byte(kept.acl.String())}
		maps.Copy(xattr, s.Xattr)
		s.Xattr = xattr
	}
}
