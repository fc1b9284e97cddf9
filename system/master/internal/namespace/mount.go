package namespace

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/proto"
	"github.com/forebay/forebay/system/ufs"
)

// Mount adds an under-store mount at an empty or missing directory. The caller must have verified
// the store. The mount's ID is never reused.
//
// It returns PermissionDenied unless r is the superuser, AlreadyExists at a mount point, NotEmpty,
// or NotDirectory.
func (e *Evaluator) Mount(ctx context.Context, r Request, m mounttable.Mount) (Outcome, error) {
	const what = "mount"
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{m.Path}, func(t *txn) error {
		if !r.super() {
			return dfs.Errorf(dfs.PermissionDenied, what, string(m.Path), "only the superuser may mount")
		}
		if other := e.m.Mounts().At(m.Path); other != nil {
			return dfs.Errorf(dfs.AlreadyExists, what, string(m.Path), "%s is mounted here: unmount it first",
				other.URI)
		}

		f, err := lookup(e.view, &r, m.Path)
		if err != nil {
			return dfs.Wrap(err, what, string(m.Path))
		}

		dir := f.inode
		if dir == nil {
			parent, err := t.parents(&r, f, m.Path, &proto.MakeDirectory{Recursive: true}, dfs.NotPersisted, what)
			if err != nil {
				return err
			}
			dir = t.newDirectory(&r, parent, m.Path, 0o755, dfs.Persisted, false)
		} else if err := e.checkMountPoint(dir, m.Path); err != nil {
			return err
		}

		point := *dir
		m.ID = dfs.MountID(t.newID())
		point.MountID = m.ID
		point.Loaded = false
		point.Persist = dfs.Persisted
		if r.Stored != nil {
			adoptAttributes(&point, *r.Stored)
		}

		if isPrivate(&m) {
			point.Owner = r.Identity.User
			makePrivate(&point)
		}

		point.Owner = cmp.Or(m.Options[ufs.OptionOwner], point.Owner)
		point.Group = cmp.Or(m.Options[ufs.OptionGroup], point.Group)
		if m.Options[ufs.OptionDirMode] != "" {
			chmod(&point, ModesOf(&m).Dir)
		}

		t.putInode(&point)
		t.putRecord(inodestore.TableMount, idKey(uint64(m.ID)), m.Encode())

		// Earlier reads of the mount's files are unknown, so treat all of them as read now.
		t.putRecord(inodestore.TableAccess, idKey(uint64(m.ID)), accessValue(e.now()))
		t.result.inode = point.ID
		out.Inode = &point
		return nil
	})
	return out, err
}

// isPrivate reports whether the mount point of m is closed until it is given modes.
func isPrivate(m *mounttable.Mount) bool { return !m.POSIX && ufs.IsPrivate(m.Options) }

// makePrivate closes a mount point. The entries below it do not inherit that, so one chmod opens
// the store.
func makePrivate(point *inodestore.Inode) {
	chmod(point, 0o700)
	point.Private = true
}

// updatePrivacy closes the mount point of m if an update has made m private, unless someone has set
// its permissions. It opens the mount point if the update has given m modes.
func (t *txn) updatePrivacy(m *mounttable.Mount) error {
	f, err := lookup(t.e.view, rootRequest(nil), m.Path)
	if err != nil || f.inode == nil {
		return err
	}

	point := *f.inode
	switch {
	case isPrivate(m) && !point.Explicit:
		makePrivate(&point)
	case point.Private && ufs.HasModes(m.Options):
		modes := ModesOf(m)
		unreadable := 0o044 &^ modes.File // The files that are loaded already have the default mode.
		chmod(&point, modes.Dir&^(unreadable|unreadable>>2))
		point.Private = false
	default:
		return nil
	}

	t.putInode(&point)
	return nil
}

// checkMountPoint checks that an existing entry can become a mount point. The caller holds e.mu.
func (e *Evaluator) checkMountPoint(dir *inodestore.Inode, p dfs.Path) error {
	if !dir.IsDir() {
		return dfs.Errorf(dfs.NotDirectory, "mount", string(p), "a file has this name")
	}
	if dir.MountID != 0 { // A mount is proposed but not yet in the table.
		return dfs.Errorf(dfs.AlreadyExists, "mount", string(p), "a store is being mounted here: unmount it first")
	}

	if err := e.snapshots.CheckMovable("mount", p); err != nil {
		return err
	}

	full, err := e.view.hasChildren(dir.ID)
	if err == nil && full {
		err = dfs.Errorf(dfs.NotEmpty, "mount", string(p),
			"its entries would be hidden: choose a new path or an empty directory")
	}
	return err
}

// Unmount removes an under-store mount and queues its metadata for purging. The under store is not
// changed. The caller must check for unpersisted files first. It returns NotFound if p is not a
// mount point, and NotEmpty if another mount is below it.
func (e *Evaluator) Unmount(ctx context.Context, r Request, p dfs.Path) (Outcome, error) {
	const what = "unmount"
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, []dfs.Path{p}, func(t *txn) error {
		if !r.super() {
			return dfs.Errorf(dfs.PermissionDenied, what, string(p), "only the superuser may unmount")
		}

		m := e.m.Mounts().At(p)
		if m == nil {
			return dfs.Errorf(dfs.NotFound, what, string(p), "it is not a mount point: see 'forebay fs mounts'")
		}

		if below := e.m.Mounts().Below(p); len(below) > 0 {
			return dfs.Errorf(dfs.NotEmpty, what, string(p), "the mount at %s is below it: unmount that first",
				below[0].Path)
		}

		if err := e.snapshots.CheckUnmountable(p); err != nil {
			return err
		}

		f, err := lookup(e.view, &r, p)
		if err == nil {
			err = f.mustExist(what, p)
		}
		if err != nil {
			return err
		}

		for _, s := range e.snapshots.List(p, true, "") {
			t.deleteSnapshot(s)
		}

		t.deleteRecord(inodestore.TableMount, idKey(uint64(m.ID)))
		t.deleteRecord(inodestore.TableAccess, idKey(uint64(m.ID)))
		if err := t.unmountPoint(f.inode); err != nil {
			return err
		}
		return nil
	})
	return out, err
}

// ChangeMount makes the under-store mount at p read-only or writable. If op.Swap is not empty, the
// mounts at p and op.Swap also exchange their paths. Inodes keep their IDs, so open readers
// continue in their original store. Neither mount may have another below it, or a locked file.
//
// With op.Migration and without op.Swap, it freezes the mount. With both, it returns
// InvalidArgument unless that job has kept the mount at op.Swap frozen, and that mount stays
// read-only.
func (e *Evaluator) ChangeMount(ctx context.Context, r Request, p dfs.Path, op *proto.ChangeMount) (Outcome, error) {
	const what = "change mount"
	swap := dfs.Path(op.Swap)
	paths := []dfs.Path{p}
	if swap != "" {
		paths = append(paths, swap)
	}

	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, paths, func(t *txn) error {
		if !r.super() {
			return dfs.Errorf(dfs.PermissionDenied, what, string(p), "only the superuser may change a mount")
		}

		changed, err := e.latestMount(what, p)
		if err != nil {
			return err
		}

		if op.Migration != 0 && swap == "" {
			return t.freeze(changed, op.Migration)
		}
		if !op.ReadOnly && changed.Options[ufs.OptionCommit] != "" {
			return ufs.ErrImmutable(what, string(p))
		}

		changed.ReadOnly = op.ReadOnly
		changed.Frozen = mounttable.Freeze{}

		if swap != "" && swap != p {
			moved, err := e.latestMount(what, swap)
			if err != nil {
				return err
			}
			if moved.Frozen.Job != op.Migration {
				return dfs.Errorf(dfs.InvalidArgument, what, string(swap),
					"it was made writable during its migration, or belongs to another one: migrate it again")
			}
			if err := t.swapMountPoints(&r, p, swap, what); err != nil {
				return err
			}

			moved.Frozen = mounttable.Freeze{}
			changed.Path, moved.Path = moved.Path, changed.Path
			t.putRecord(inodestore.TableMount, idKey(uint64(moved.ID)), moved.Encode())
		}

		t.putRecord(inodestore.TableMount, idKey(uint64(changed.ID)), changed.Encode())
		return nil
	})
	return out, err
}

// latestMount returns a copy of the mount at p, with the changes that are proposed but not yet
// applied. The caller holds e.mu.
func (e *Evaluator) latestMount(op string, p dfs.Path) (*mounttable.Mount, error) {
	if applied := e.m.Mounts().At(p); applied != nil {
		record, err := e.view.Record(inodestore.TableMount, idKey(uint64(applied.ID)))
		if err != nil {
			return nil, err
		}

		if record != nil {
			if m, err := mounttable.Decode(record); err != nil || m.Path == p {
				return m, err
			}
		}
	}
	return nil, dfs.Errorf(dfs.NotFound, op, string(p), "it is not a mount point: see 'forebay fs mounts'")
}

// freeze makes m read-only for a migrate job. It first makes the checks of the later swap, so that
// applications are not stopped in vain.
func (t *txn) freeze(m *mounttable.Mount, job uint64) error {
	if err := t.checkSwappable("migrate", m.Path, m.ID); err != nil {
		return err
	}

	if m.Frozen.Job == 0 {
		m.Frozen.WasReadOnly = m.ReadOnly
	}
	m.Frozen.Job = job
	m.ReadOnly = true
	t.putRecord(inodestore.TableMount, idKey(uint64(m.ID)), m.Encode())
	return nil
}

// checkNotFrozen refuses a change to the attributes of p that a migration would miss.
func checkNotFrozen(mounts *mounttable.Table, op string, p dfs.Path) error {
	if !mounts.HasReadOnly() {
		return nil
	}
	if m, _ := mounts.Resolve(p); m != nil && m.Frozen.Job != 0 {
		return m.ErrReadOnly(op, p)
	}
	return nil
}

// checkSwappable returns an error unless the mount with the given ID, at p, can get another path.
func (t *txn) checkSwappable(op string, p dfs.Path, id dfs.MountID) error {
	if p.IsRoot() {
		return dfs.Errorf(dfs.InvalidArgument, op, "/", "the root mount cannot be swapped")
	}
	if below := t.e.m.Mounts().Below(p); len(below) > 0 {
		return dfs.Errorf(dfs.NotEmpty, op, string(p), "the mount at %s is below it: unmount that first", below[0].Path)
	}
	if err := t.e.snapshots.CheckMovable(op, p); err != nil {
		return err
	}

	// A lock belongs to an inode, so it would not cover the file that takes over the path.
	return t.e.locks.checkUnlocked(op, p, id)
}

// UpdateMount replaces the mount old with updated, which has the same ID and path. It returns
// Conflict if the mount changed since the caller read old. It ignores path locks, because a lock
// holder may be waiting for the credentials that this update brings.
func (e *Evaluator) UpdateMount(ctx context.Context, r Request, old, updated *mounttable.Mount) (Outcome, error) {
	var out Outcome
	var err error
	out.Proposal, err = e.do(ctx, r, nil, func(t *txn) error {
		current, err := e.view.Record(inodestore.TableMount, idKey(uint64(old.ID)))
		if err != nil {
			return err
		}

		// A converted record has its fields in another order.
		if m, err := mounttable.Decode(current); err != nil || !bytes.Equal(m.Encode(), old.Encode()) {
			return dfs.Errorf(dfs.Conflict, "update mount", string(old.Path),
				"it was changed or removed at the same time: try again")
		}

		t.putRecord(inodestore.TableMount, idKey(uint64(old.ID)), updated.Encode())
		if isPrivate(old) == isPrivate(updated) {
			return nil
		}
		return t.updatePrivacy(updated)
	})
	return out, err
}

// swapMountPoints exchanges two mount points. It deletes both inodes before it writes either,
// because they take each other's keys.
func (t *txn) swapMountPoints(r *Request, a, b dfs.Path, what string) error {
	var points [2]inodestore.Inode
	for i, p := range []dfs.Path{a, b} {
		f, err := lookup(t.e.view, r, p)
		if err == nil {
			err = f.mustExist(what, p)
		}
		if err != nil {
			return dfs.Wrap(err, what, string(p))
		}

		if err := t.checkSwappable(what, p, f.inode.MountID); err != nil {
			return err
		}
		points[i] = *f.inode
	}

	x, y := points[0], points[1]
	x.Parent, x.Name, y.Parent, y.Name = y.Parent, y.Name, x.Parent, x.Name
	t.deleteInode(&points[0])
	t.deleteInode(&points[1])

	for _, moved := range []*inodestore.Inode{&x, &y} {
		t.putInode(moved)
		if err := t.relocate(moved); err != nil {
			return err
		}
	}
	return nil
}

// unmountPoint removes a mount point and its descendants from the namespace. The root directory
// cannot be removed, so unmounting / requires it to be empty and only detaches it from its store.
func (t *txn) unmountPoint(n *inodestore.Inode) error {
	if n.ID != dfs.RootID {
		t.drop(n)
		return nil
	}

	full, err := t.e.view.hasChildren(n.ID)
	if err != nil || full {
		return errors.Join(err, dfs.Errorf(dfs.NotEmpty, "unmount", "/",
			"remove its entries from the namespace first: 'forebay fs rm -r --cache-only --discard-settings' "+
				"leaves the under store unchanged"))
	}

	root := *n
	root.MountID, root.Loaded = 0, false
	root.Private = false
	t.putInode(&root)
	return nil
}

// ModesOf returns the modes for those entries of a mount's store that have none. m may be nil.
func ModesOf(m *mounttable.Mount) ufs.Modes {
	var options map[string]string
	if m != nil {
		options = m.Options
	}
	modes, _ := ufs.ParseModes(options) // They were checked when the store was mounted.
	return modes
}
