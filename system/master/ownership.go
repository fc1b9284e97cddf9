package master

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/namespace"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Path returns the namespace path of a location inside an under-store mount.
func (at place) path() dfs.Path {
	if at.rel == "" {
		return at.mount.Path
	}
	return at.mount.Path.Join(at.rel)
}

// StoredEntry returns the entry at a location in a POSIX store, or nil for other stores and on
// errors.
func (at place) storedEntry(ctx context.Context) *ufs.Entry {
	if !at.mount.POSIX {
		return nil
	}
	entry, err := at.store.Stat(ctx, at.rel)
	if err != nil {
		return nil
	}
	return &entry
}

// newAttributes returns the under-store attributes of an entry that r creates at p.
func (l *leadership) newAttributes(r *namespace.Request, p dfs.Path, mode uint32) ufs.Attributes {
	_, parent, _, err := l.m.machine.Peek(p)
	if err != nil {
		return ufs.Attributes{Mode: mode}
	}
	return namespace.NewAttributes(r, parent, mode)
}

// makeMissingParents creates the ancestors of p that do not exist, one mutation each, as r's user.
func (l *leadership) makeMissingParents(ctx context.Context, r namespace.Request, p dfs.Path) error {
	_, deepest, missing, err := l.m.machine.Peek(p)
	if err != nil || missing <= 1 {
		return nil // The caller's evaluation reports the error.
	}
	op := &proto.MakeDirectory{Path: string(p.Parent()), Mode: 0o755, Recursive: true}
	if dfs.ACLIn(deepest.Xattr, dfs.DefaultACLXattr) != nil { // A default ACL replaces the umask.
		op.Mode = 0o777
	}
	r.Session, r.Sequence, r.Operation, r.HasIntent = 0, 0, nil, false
	_, err = l.makeDirectoryThrough(ctx, r, p.Parent(), op)
	return err
}

// PersistAncestors creates, in a POSIX store, the directories above p that exist only in the
// namespace. Otherwise the driver would create them as the server's user with mode 0755. at is any
// location in p's mount, and lock covers p.
func (l *leadership) persistAncestors(ctx context.Context, claim *namespace.PathLock, at place, p dfs.Path) error {
	if at.store == nil || !at.mount.POSIX || p == at.mount.Path {
		return nil
	}
	dir := p.Parent()
	n, _, _, err := l.m.machine.Peek(dir)
	if err != nil || n != nil && n.Persist == dfs.Persisted {
		return err
	}
	if err := l.persistAncestors(ctx, claim, at, dir); err != nil || n == nil {
		return err
	}
	at.rel = at.mount.Path.Relative(dir)
	if err := at.store.Mkdir(ctx, at.rel, namespace.PlainAttributes(n)); err != nil {
		return dfs.Wrap(err, "mkdir in the under store", string(dir))
	}
	return l.e.SetDirectoryPersisted(ctx, claim, dir, at.storedEntry(ctx))
}

// ApplyAttributes gives the file that Forebay has just written at this location the mode of n and,
// if the server may chown, its ownership. entry is the file's current entry; the result is its new
// one.
func (at place) applyAttributes(ctx context.Context, n *inodestore.Inode, entry ufs.Entry) (ufs.Entry, error) {
	const op = "set attributes in the under store"
	want := namespace.PlainAttributes(n)
	setter, ok := ufs.As[ufs.AttrSetter](at.store)
	if !ok || entry.Owner == "" {
		return entry, nil
	}
	if entry.Owner != want.Owner || entry.Group != want.Group {
		if setter.SetAttr(ctx, at.rel, nil, &want.Owner, &want.Group, nil) == nil {
			now, err := at.store.Stat(ctx, at.rel)
			if err != nil {
				return entry, dfs.Wrap(err, op, at.rel)
			}
			entry.Mode, entry.Owner, entry.Group = now.Mode, now.Owner, now.Group
		}
	}
	owner, group := setIDPrincipals(n, want.Mode, ufs.Attributes{Owner: entry.Owner, Group: entry.Group})
	if owner == nil {
		want.Mode &^= modeSetUID
	}
	if group == nil {
		want.Mode &^= modeSetGID
	}
	if entry.Mode == want.Mode {
		return entry, nil
	}
	if err := setter.SetAttr(ctx, at.rel, &want.Mode, owner, group, nil); err != nil {
		return entry, dfs.Wrap(err, op, at.rel)
	}
	now, err := at.store.Stat(ctx, at.rel) // Some file systems ignore chmod.
	entry.Mode = now.Mode
	return entry, dfs.Wrap(err, op, at.rel)
}

const (
	modeSetUID = 0o4000
	modeSetGID = 0o2000
)

// SetIDPrincipals returns the owner and group that ufs.AttrSetter needs in order to store the
// setuid and setgid bits of mode. Each is nil unless mode has the bit and the stored file really
// belongs to n's owner or group.
func setIDPrincipals(n *inodestore.Inode, mode uint32, stored ufs.Attributes) (owner, group *string) {
	if mode&modeSetUID != 0 && !n.IsDir() && stored.Owner == n.Owner {
		owner = &n.Owner
	}
	if mode&modeSetGID != 0 && !n.IsDir() && stored.Group == n.Group {
		group = &n.Group
	}
	return owner, group
}
