package executor

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/admin"
	"github.com/forebay/forebay/system/dfs"
)

// A copy never gives a user more access than its source does, not even briefly. It starts with the
// permissions that the source gives to everyone, and gets the rest after its owner and group.
//
// Every change names the inode that it is meant for. A job may run as the superuser in directories
// whose entries other users can rename.

// permissions are the mode of a file, and the group and the ACL to which the mode refers.
type permissions struct {
	mode  uint32
	group string
	acl   dfs.ACL // nil if the mode says it all
}

const modeSticky = 0o1000

func permissionsOf(s *dfs.FileStatus) permissions {
	return permissions{s.Mode, s.Group, dfs.ACLIn(s.Xattr, dfs.ACLXattr).WithMode(s.Mode)}
}

func (p permissions) equal(o permissions) bool {
	return p.mode == o.mode && p.group == o.group && slices.Equal(p.acl, o.acl)
}

// everyone returns the rwx bits that all users but the owner have.
func (p permissions) everyone() uint32 {
	plain := p.acl.Plain(p.mode)
	return plain >> 3 & plain & 7
}

// commonMode returns a mode that grants no more than p, with whatever group and ACL it is used.
func (p permissions) commonMode() uint32 { return p.mode&^0o077 | p.everyone()*0o011 }

// isPublic reports whether the permissions of s let every user read the file or list the directory.
func isPublic(s *dfs.FileStatus) bool {
	want := uint32(0o4)
	if s.IsDir() {
		want = 0o5
	}
	return permissionsOf(s).everyone()&want == want
}

// named returns the entries of the users and groups that p mentions, limited by the mask.
func (p permissions) named() (all dfs.ACL) {
	mask := p.mode >> 3 & 7
	if p.acl == nil {
		return dfs.ACL{{Class: dfs.ACLGroup, Name: p.group, Perm: mask}}
	}

	for _, e := range p.acl {
		if e.Class == dfs.ACLGroup || e.Name != "" {
			all = append(all, dfs.ACLEntry{Class: e.Class, Name: cmp.Or(e.Name, p.group), Perm: e.Perm & mask})
		}
	}
	return all
}

// within returns p without what it grants beyond limit. The owner loses nothing.
func (p permissions) within(limit permissions) permissions {
	if (p.mode>>3|p.mode)&7&^limit.everyone() == 0 { // The groups and users of limit do not matter.
		limit = permissions{mode: limit.commonMode(), group: p.group}
	}

	other := p.mode & limit.mode & 7
	mask, uniform := uint32(0), true
	own, limits := p.named(), limit.named()
	var named dfs.ACL
	for _, e := range slices.Concat(own, limits) {
		e.Perm = permissionIn(own, e, p.everyone()) & permissionIn(limits, e, limit.everyone())
		if e.Class == dfs.ACLGroup && e.Name == p.group {
			e.Name = ""
		}
		if !slices.Contains(named, e) {
			named = append(named, e)
		}
		mask |= e.Perm
		uniform = uniform && e.Perm == other
	}

	result := permissions{mode: p.mode&^0o077 | mask<<3 | other, group: p.group}
	if result.mode&0o022 != 0 {
		result.mode |= limit.mode & modeSticky
	}
	if len(named) == 1 || uniform {
		return result
	}

	named = append(named, dfs.ACL{{Class: dfs.ACLUser}, {Class: dfs.ACLMask}, {Class: dfs.ACLOther}}...)
	acl, err := dfs.ParseACL(named.String())
	if err != nil { // There are too many entries.
		return permissions{mode: p.mode &^ 0o077, group: p.group}
	}

	result.mode |= other << 3 // An ACL with an empty mask would be ignored.
	result.acl = acl.WithMode(result.mode)
	return result
}

// permissionIn returns the bits that all has for the user or group of who, or else otherwise.
func permissionIn(all dfs.ACL, who dfs.ACLEntry, otherwise uint32) uint32 {
	for _, e := range all {
		if e.Class == who.Class && e.Name == who.Name {
			return e.Perm
		}
	}
	return otherwise
}

// setAttr changes the inode that s describes, and records its new owner, group and mode in s.
func (t *attempt) setAttr(ctx context.Context, s *dfs.FileStatus, a client.Attributes) error {
	a.Only = s.ID
	if err := t.c.SetAttr(ctx, string(s.Path), a); err != nil {
		return err
	}

	s.Owner = *cmp.Or(a.Owner, &s.Owner)
	s.Group = *cmp.Or(a.Group, &s.Group)
	s.Mode = *cmp.Or(a.Mode, &s.Mode)
	return nil
}

func (t *attempt) setXattr(ctx context.Context, s *dfs.FileStatus, name string, value []byte) error {
	return admin.For(t.c).SetXattrOf(ctx, s, name, value)
}

// setPermissions gives s the ACL and the mode of want. If the under store imposes an ACL of its
// own, s gets only what want gives to everyone.
func (t *attempt) setPermissions(ctx context.Context, s *dfs.FileStatus, want permissions) error {
	have := permissionsOf(s)
	if have.equal(want) && (s.IsDir() || want.mode&dfs.ModeSetID == 0) { // A chown clears those bits.
		return nil
	}

	if !slices.Equal(have.acl.WithMode(want.mode), want.acl) {
		acl := want.acl
		if acl == nil { // This removes the ACL and sets the mode in one step.
			acl = dfs.ACL{{Class: dfs.ACLUser}, {Class: dfs.ACLGroup}, {Class: dfs.ACLOther}}.WithMode(want.mode)
		}

		err := t.setXattr(ctx, s, dfs.ACLXattr, []byte(acl.String()))
		if dfs.IsKind(err, dfs.UnsupportedFeature) {
			want.mode = want.commonMode()
			t.warn(fmt.Sprintf("%s keeps the ACL of its under store, limited by the mode %04o", s.Path, want.mode))
		} else if err != nil {
			return err
		}
	}
	return t.setAttr(ctx, s, client.Attributes{Mode: &want.mode})
}

// copyPermissions gives made the owner, group, ACLs and mode of s, as far as the job's user may.
func (t *attempt) copyPermissions(ctx context.Context, s, made *dfs.FileStatus) error {
	if made.Group != s.Group { // The new group must not get the rights of the old one.
		if err := t.limitToCommon(ctx, s, made); err != nil {
			return err
		}
	}
	if err := t.copyOwner(ctx, s, made); err != nil {
		return err
	}

	want := permissionsOf(s)
	switch {
	case made.Group == s.Group:
	case want.acl == nil:
		want = permissions{mode: want.commonMode(), group: made.Group}
	default:
		want = permissions{mode: s.Mode | 0o077, group: made.Group}.within(want)
	}

	if !s.IsDir() && (made.Owner != s.Owner || made.Group != s.Group) {
		want.mode &^= dfs.ModeSetID // A program of the source's owner must not run as the job's user.
	}

	if acl := s.Xattr[dfs.DefaultACLXattr]; acl != nil && !slices.Equal(acl, made.Xattr[dfs.DefaultACLXattr]) {
		err := t.setXattr(ctx, made, dfs.DefaultACLXattr, acl)
		if dfs.IsKind(err, dfs.UnsupportedFeature) {
			t.warn(string(made.Path) + " keeps the default ACL of its under store")
		} else if err != nil {
			return err
		}
	}
	return t.setPermissions(ctx, made, want)
}

// limitToCommon takes from made the permissions that s does not give to everyone.
func (t *attempt) limitToCommon(ctx context.Context, s, made *dfs.FileStatus) error {
	excess := made.Mode &^ permissionsOf(s).commonMode() & 0o077
	if !made.IsDir() {
		excess |= made.Mode & dfs.ModeSetID
	}
	if excess == 0 {
		return nil
	}
	return t.setAttr(ctx, made, client.Attributes{Mode: new(made.Mode &^ excess)})
}

// copyOwner gives the copy the source's owner and group. Without the privilege it copies only the
// group, or nothing. It only warns if the target's store does not know the owner.
func (t *attempt) copyOwner(ctx context.Context, s, made *dfs.FileStatus) error {
	if s.Owner == made.Owner && s.Group == made.Group {
		return nil
	}

	err := t.setAttr(ctx, made, client.Attributes{Owner: &s.Owner, Group: &s.Group})
	if dfs.IsKind(err, dfs.PermissionDenied) && s.Group != made.Group && t.c.Identity().MemberOf(s.Group) {
		err = t.setAttr(ctx, made, client.Attributes{Group: &s.Group})
	}

	switch dfs.KindOf(err) {
	case dfs.PermissionDenied:
		return nil
	case dfs.InvalidArgument, dfs.UnsupportedFeature:
		t.warn(fmt.Sprintf("%s could not be given its source's owner %s:%s: %v", made.Path, s.Owner, s.Group, err))
		return nil
	}
	return err
}

// protectCopy makes it safe to write the content of s to made, which may be an existing file.
func (t *attempt) protectCopy(ctx context.Context, s, made *dfs.FileStatus) error {
	if made.SamePermissions(s) {
		return nil
	}

	// The file does not go to the source's owner yet, because it still has its old content.
	if user := t.c.Identity().User; made.Owner != s.Owner && made.Owner != user && !isPublic(s) {
		err := t.setAttr(ctx, made, client.Attributes{Owner: &user})
		if dfs.IsKind(err, dfs.PermissionDenied) {
			return dfs.Errorf(dfs.PermissionDenied, "copy to", string(made.Path),
				"it belongs to %q, who could then read %s: remove it, or choose another target", made.Owner, s.Path)
		} else if err != nil {
			return err
		}
	}
	return t.limitToCommon(ctx, s, made)
}

// narrow takes from the directory have the permissions that the directory s does not give.
func (t *attempt) narrow(ctx context.Context, s, have *dfs.FileStatus) error {
	own := permissionsOf(have)
	want := own.within(permissionsOf(s))
	if want.equal(own.within(own)) {
		return nil
	}

	err := t.setPermissions(ctx, have, want)
	switch {
	case !dfs.IsKind(err, dfs.PermissionDenied):
		return err
	case isPublic(s):
		return nil
	}
	return dfs.Errorf(dfs.PermissionDenied, "copy to", string(have.Path),
		"it is open to more users than %s, and cannot be restricted: choose another target: %s",
		s.Path, dfs.DetailOf(err))
}
