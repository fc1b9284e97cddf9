package understore

import (
	"context"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// Path returns the namespace path of a location inside an under-store mount.
func (at Location) Path() dfs.Path {
	if at.Rel == "" {
		return at.Mount.Path
	}
	return at.Mount.Path.Join(at.Rel)
}

// StoredEntry returns the entry at a location in a POSIX store, or nil for other stores and on
// errors.
func (at Location) StoredEntry(ctx context.Context) *ufs.Entry {
	if !at.Mount.POSIX {
		return nil
	}
	entry, err := at.Store.Stat(ctx, at.Rel)
	if err != nil {
		return nil
	}
	return &entry
}

// PersistAncestors creates, in a POSIX store, the directories above p that exist only in the
// namespace, with their owners and modes. Otherwise the driver would create them as the server's
// user with mode 0755. The Location argument can be any location in p's mount, and lock must cover
// p.
func (m *Manager) PersistAncestors(ctx context.Context, lock *namespace.PathLock, at Location, p dfs.Path) error {
	if at.Store == nil || !at.Mount.POSIX || p == at.Mount.Path {
		return nil
	}

	dir := p.Parent()
	n, _, _, err := m.State.Peek(dir)
	if err != nil || (n != nil && n.Persist == dfs.Persisted) {
		return err
	}

	if err := m.PersistAncestors(ctx, lock, at, dir); err != nil || n == nil {
		return err
	}

	at.Rel = at.Mount.Path.Relative(dir)
	if err := at.Store.Mkdir(ctx, at.Rel, namespace.PlainAttributes(n)); err != nil {
		return dfs.Wrap(err, "mkdir in the under store", string(dir))
	}
	return m.Evaluator.SetDirectoryPersisted(ctx, lock, dir, at.StoredEntry(ctx))
}

// ApplyAttributes sets the mode of the under-store file that Forebay has just written at this
// location to that of the inode n. It also sets the owner and group, if the server process may
// chown. It takes the file's current entry in the store and returns the updated entry.
func (at Location) ApplyAttributes(ctx context.Context, n *inodestore.Inode, entry ufs.Entry) (ufs.Entry, error) {
	const op = "set attributes in the under store"
	want := namespace.PlainAttributes(n)
	setter, ok := ufs.As[ufs.AttrSetter](at.Store)
	if !ok || entry.Owner == "" {
		return entry, nil
	}

	if entry.Owner != want.Owner || entry.Group != want.Group {
		if setter.SetAttr(ctx, at.Rel, nil, &want.Owner, &want.Group, nil) == nil {
			now, err := at.Store.Stat(ctx, at.Rel)
			if err != nil {
				return entry, dfs.Wrap(err, op, at.Rel)
			}
			entry.Mode = now.Mode
			entry.Owner = now.Owner
			entry.Group = now.Group
		}
	}

	owner, group := SetIDPrincipals(n, want.Mode, ufs.Attributes{Owner: entry.Owner, Group: entry.Group})
	if owner == nil {
		want.Mode &^= ModeSetUID
	}
	if group == nil {
		want.Mode &^= ModeSetGID
	}
	if entry.Mode == want.Mode {
		return entry, nil
	}
	if err := setter.SetAttr(ctx, at.Rel, &want.Mode, owner, group, nil); err != nil {
		return entry, dfs.Wrap(err, op, at.Rel)
	}

	now, err := at.Store.Stat(ctx, at.Rel) // Read the mode back, because some file systems ignore chmod.
	entry.Mode = now.Mode
	return entry, dfs.Wrap(err, op, at.Rel)
}

// The set-ID bits of a mode.
const (
	ModeSetUID = 0o4000
	ModeSetGID = 0o2000
)

// SetIDPrincipals returns the owner and group that ufs.AttrSetter needs in order to store the
// setuid and setgid bits of mode. The owner is nil unless mode has the setuid bit and the stored
// file has the same owner as n. The same holds for the group and the setgid bit.
func SetIDPrincipals(n *inodestore.Inode, mode uint32, stored ufs.Attributes) (owner, group *string) {
	if mode&ModeSetUID != 0 && !n.IsDir() && stored.Owner == n.Owner {
		owner = &n.Owner
	}
	if mode&ModeSetGID != 0 && !n.IsDir() && stored.Group == n.Group {
		group = &n.Group
	}
	return owner, group
}
