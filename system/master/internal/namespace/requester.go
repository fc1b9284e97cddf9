package namespace

import (
	"slices"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/ufs"
)

// This file has the rule that deferred work has its requester's rights. An inode names the user for
// whom the leader will persist it. That user's rights are checked at the request, and again when
// the work takes effect.

// maxRequesterBytes is the size from which a requester keeps only the groups that matter.
const maxRequesterBytes = 256

// requester returns the value of Inode.Writer for work that r requests on the entry n, in or below
// the directory dir. The caller holds e.mu.
func (e *Evaluator) requester(r *Request, n *inodestore.Inode, dir dfs.InodeID) string {
	if r.super() {
		return ""
	}

	who := r.Identity
	if encoded := encodeRequester(who); len(encoded) <= maxRequesterBytes {
		return encoded
	}

	named := map[string]bool{}
	addGroups(named, n)

	for dir != 0 && dir != dfs.RootID {
		up, _ := inodeByID(e.view, e.view.Record, dir)
		if up == nil { // The transaction has just created it.
			return encodeRequester(who)
		}
		addGroups(named, up)
		dir = up.Parent
	}

	if root, _ := e.view.Child(0, ""); root != nil {
		addGroups(named, root)
	}

	who.Groups = slices.DeleteFunc(slices.Clone(who.Groups), func(group string) bool { return !named[group] })
	return encodeRequester(who)
}

// addGroups adds the groups that the permissions of n refer to.
func addGroups(groups map[string]bool, n *inodestore.Inode) {
	groups[n.Group] = true
	for _, entry := range dfs.ACLIn(n.Xattr, dfs.ACLXattr) {
		if entry.Class == dfs.ACLGroup {
			groups[entry.Name] = true
		}
	}
}

func encodeRequester(who dfs.Identity) string {
	return strings.Join(append([]string{who.User, who.Gateway}, who.Groups...), "\x00")
}

// DecodeRequester returns the identity in an Inode.Writer that is not empty.
func DecodeRequester(encoded string) (who dfs.Identity) {
	who.User, encoded, _ = strings.Cut(encoded, "\x00")
	who.Gateway, encoded, _ = strings.Cut(encoded, "\x00")
	if encoded != "" {
		who.Groups = strings.Split(encoded, "\x00")
	}
	return who
}

// CheckPersist returns PermissionDenied unless r may put the entry at p into its under store, in
// place of the earlier version stored. stored is nil if the store has nothing there.
func (e *Evaluator) CheckPersist(r Request, p dfs.Path, stored *ufs.Entry) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.checkPersist(r, p, stored)
}

// checkPersist is CheckPersist for a caller that holds e.mu. An owner passes regardless of the
// mode, which the owner could change: archivers and package managers make their output read-only.
func (e *Evaluator) checkPersist(r Request, p dfs.Path, stored *ufs.Entry) error {
	const what = "persist"
	if r.super() {
		return nil
	}

	f, err := lookup(e.view, rootRequest(nil), p)
	if err != nil {
		return err
	}

	switch n := f.inode; {
	case stored == nil || n == nil:
		err = checkOwnerOrAccess(&r, f.deepest, permWrite|permExecute, what, p)
	case n.Replaces != "" || AttributesChanged(n, *stored): // Otherwise it is the writer's earlier attempt.
		err = checkOwnerOrAccess(&r, AsStored(n, *stored), permWrite, what, p)
	}
	if err != nil {
		return err
	}
	return e.checkAncestors(&r, f.deepest, p)
}

// checkAncestors checks that r may search dir and the directories above it. Above one that was
// moved with its unpersisted files, the rights of the user who moved it suffice too.
func (e *Evaluator) checkAncestors(r *Request, dir *inodestore.Inode, p dfs.Path) (err error) {
	var movers []*Request
	for dir != nil {
		maySearch := func(r *Request) bool { return r.Identity.User == dir.Owner || allowed(r, dir, permExecute) }
		if !maySearch(r) && !slices.ContainsFunc(movers, maySearch) {
			return checkAccess(r, dir, permExecute, "persist", p)
		}

		if dir.Mover != "" {
			if who, revoked := e.m.CurrentIdentity(DecodeRequester(dir.Mover), r.Superuser); revoked == nil {
				movers = append(movers, &Request{Identity: who, Superuser: r.Superuser})
			}
		}

		switch {
		case dir.ID == dfs.RootID:
			return nil
		case dir.Parent == dfs.RootID:
			dir, err = e.view.Child(0, "")
		default:
			dir, err = inodeByID(e.view, e.view.Record, dir.Parent)
		}
	}
	return err
}

func checkOwnerOrAccess(r *Request, n *inodestore.Inode, want uint32, op string, p dfs.Path) error {
	if r.Identity.User == n.Owner {
		return nil
	}
	return checkAccess(r, n, want, op, p)
}
