package namespace

import (
	"cmp"
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
)

// MakeDirectory creates a directory. persisted says whether the under store already has it. With
// op.Recursive it creates missing ancestors and accepts an existing directory. Otherwise it returns
// NotFound or AlreadyExists.
func (e *Evaluator) MakeDirectory(
	ctx context.Context, r Request, p dfs.Path, op *proto.MakeDirectory, persisted bool,
) (Outcome, error) {
	const what = "mkdir"
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		f, err := lookup(e.view, &r, p)
		if err != nil {
			return dfs.Wrap(err, what, string(p))
		}

		if f.inode != nil {
			out.Inode, t.result.inode = f.inode, f.inode.ID
			if f.inode.Prunable && !op.ImplicitParents && allowed(&r, f.parent, permWrite) {
				wanted := *f.inode
				wanted.Prunable = false
				t.putInode(&wanted)
			}
			return existing(f.inode, op.Recursive, p)
		}

		if err := checkDirectory(e.m.Mounts(), p); err != nil {
			return err
		}

		state := dfs.NotPersisted
		if persisted {
			state = dfs.Persisted
		}

		parent, err := t.parents(&r, f, p, op, state, what)
		if err == nil && !persisted { // CheckMakeDirectory has checked before the store was changed.
			err = e.checkQuota(&r, f.deepest.ID, 0, dfs.Quota{Inodes: int64(f.missing)}, what, p)
		}
		if err != nil {
			return err
		}

		out.Inode = t.newDirectory(&r, parent, p, op.Mode, state, true)
		// Modifying the new inode is safe, because it is not shared before the commit.
		recordStored(out.Inode, r.Stored)
		out.Inode.Prunable = op.ImplicitParents && op.Mode&0o055 == 0o055
		out.Inode.OwnMarker = out.Inode.Prunable && persisted
		out.Inode.Expected = expectedBelow(parent, p.Name())
		t.markIfDistinct(parent, out.Inode, p)
		if persisted {
			// Start at an existing directory, because lookups do not see this transaction.
			err = t.persistUp(f.deepest)
		}

		t.result.inode = out.Inode.ID
		return err
	})
	return out, err
}

// existing returns the result of creating a directory where n exists, as mkdir and mkdir -p would.
func existing(n *inodestore.Inode, recursive bool, p dfs.Path) error {
	if recursive && n.IsDir() {
		return nil
	}
	if n.IsDir() {
		return dfs.Errorf(dfs.AlreadyExists, "mkdir", string(p), "the directory exists")
	}
	return dfs.Errorf(dfs.AlreadyExists, "mkdir", string(p), "a file has this name")
}

// checkDirectory checks that p's under-store mount allows a new directory there.
func checkDirectory(mounts *mounttable.Table, p dfs.Path) error {
	mount, rel := mounts.Resolve(p)
	if mount != nil && mount.ReadOnly {
		return mount.ErrReadOnly("mkdir", p)
	}
	return checkName("mkdir", p, rel)
}

// CheckMakeDirectory returns the error that MakeDirectory would return, and whether p exists.
func (e *Evaluator) CheckMakeDirectory(r Request, p dfs.Path, op *proto.MakeDirectory) (exists bool, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()

	f, err := lookup(e.view, &r, p)
	if err != nil {
		return false, dfs.Wrap(err, "mkdir", string(p))
	}
	if f.inode != nil {
		return true, existing(f.inode, op.Recursive, p)
	}
	if err := checkDirectory(e.m.Mounts(), p); err != nil {
		return false, err
	}
	if f.missing > 1 && !op.Recursive {
		return false, dfs.Errorf(dfs.NotFound, "mkdir", string(p),
			"directory %q does not exist: create it first", ancestor(p, f.missing-1))
	}

	return false, cmp.Or(checkAccess(&r, f.deepest, permWrite|permExecute, "mkdir", p),
		e.checkQuota(&r, f.deepest.ID, 0, dfs.Quota{Inodes: int64(f.missing)}, "mkdir", p))
}

// ParentOptions is what a CreateFile or MakeDirectory operation says about missing ancestors.
type ParentOptions interface {
	GetRecursive() bool
	GetImplicitParents() bool
	GetUmask() uint32
}

// ParentMode returns the mode of the ancestors that o creates below the directory existing.
func ParentMode(existing *inodestore.Inode, o ParentOptions) uint32 {
	if dfs.ACLIn(existing.Xattr, dfs.DefaultACLXattr) != nil { // A default ACL replaces the umask.
		return 0o777
	}
	return 0o755 &^ (o.GetUmask() & 0o077)
}

// parents checks that r may create p and returns its parent. If o is recursive, it creates
// missing ancestors with the state persist.
func (t *txn) parents(
	r *Request, f found, p dfs.Path, o ParentOptions, persist dfs.PersistState, op string,
) (*inodestore.Inode, error) {
	if f.missing > 1 && !o.GetRecursive() {
		return nil, dfs.Errorf(dfs.NotFound, op, string(p),
			"directory %q does not exist: create it first", ancestor(p, f.missing-1))
	}
	if err := checkAccess(r, f.deepest, permWrite|permExecute, op, p); err != nil {
		return nil, err
	}

	t.touch(f.deepest.ID)
	dir, mode := f.deepest, ParentMode(f.deepest, o)

	names := p.Components()
	for i, name := range names[len(names)-f.missing : len(names)-1] {
		parent := dir
		dir = t.newDirectory(r, parent, ancestor(p, f.missing-1-i), mode, persist, true)
		dir.Prunable = o.GetImplicitParents()
		dir.Expected = expectedBelow(parent, name)
		t.markIfDistinct(parent, dir, p)
	}
	return dir, nil
}

// newDirectory creates a directory. If the argument empty is true, the directory has no entries in
// the under store either, so there is nothing to load.
func (t *txn) newDirectory(
	r *Request, parent *inodestore.Inode, p dfs.Path, mode uint32, persist dfs.PersistState, empty bool,
) *inodestore.Inode {
	mount, _ := t.e.m.Mounts().Resolve(p)
	n := &inodestore.Inode{
		ID: dfs.InodeID(t.newID()), Parent: parent.ID, Name: p.Name(), Type: dfs.TypeDirectory,
		Mode:  mode&0o7777 | parent.Mode&modeSetGID,
		Owner: r.Identity.User, Group: groupOf(r, mount, parent), ModTime: t.e.now(), Persist: persist, Loaded: empty,
	}

	if empty { // A mount point inherits no ACL.
		inherit(n, parent)
	}
	if persist != dfs.Persisted {
		n.Writer = t.e.requester(r, parent, parent.Parent)
	}

	t.putInode(n)
	t.putLocation(n)
	t.startEmpty(n.ID)
	t.subdirs(parent.ID, 1)
	t.e.view.absent.addEmpty(n.ID)
	return n
}

// groupOf returns the group of an entry that r creates in parent, which is in mount. It is the
// user's first group, unless parent has the setgid bit, the mount's store treats every directory as
// if it had, or the user has no groups. mount may be nil.
func groupOf(r *Request, mount *mounttable.Mount, parent *inodestore.Inode) string {
	inherits := parent.Mode&modeSetGID != 0 || (mount != nil && mount.InheritsGroup)
	if len(r.Identity.Groups) > 0 && !inherits {
		return r.Identity.Groups[0]
	}
	return parent.Group
}
