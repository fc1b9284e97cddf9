package understore

import (
	"context"
	"errors"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/master/inodestore"
	"github.com/forebay/forebay/system/master/internal/mounttable"
	"github.com/forebay/forebay/system/master/internal/namespace"
	"github.com/forebay/forebay/system/ufs"
)

// Another program can add entries to a directory while it is being emptied. The removal lists it
// again up to removeAttempts times.
const (
	removeAttempts = 100
	removePause    = 50 * time.Millisecond
)

// TreeRemoval removes one directory tree from an under store. It never descends through a symbolic
// link. The caller holds a path lock on the tree, so the namespace below it does not change.
type TreeRemoval struct {
	Host    host.Host
	State   *namespace.StateMachine
	Request *namespace.Request
	Mount   *mounttable.Mount
	Store   ufs.Store
	Top     dfs.Path // the tree's namespace path, for errors
	Force   bool

	storedTop string // the tree's path in the store; set by Remove
}

// treeEntry is an entry of the tree in the under store.
type treeEntry struct {
	path        string
	known       *inodestore.Inode // nil if the namespace does not have the entry
	permissions *inodestore.Inode // what it would be after a sync
}

// Check lists the whole tree and returns an error if the removal must be refused, so that a refused
// removal deletes nothing. dir is the directory's path in the store, and stored is its entry in the
// store. n is its inode.
func (t *TreeRemoval) Check(ctx context.Context, dir string, n *inodestore.Inode, stored ufs.Entry) error {
	return t.checkTop(ctx, treeEntry{dir, n, namespace.AsStored(n, stored)})
}

func (t *TreeRemoval) checkTop(ctx context.Context, top treeEntry) error {
	if err := t.eachKey(ctx, top, func(ufs.Removal) error { return nil }); !errors.Is(err, errIrregular) {
		return err
	}
	return t.check(ctx, top)
}

func (t *TreeRemoval) check(ctx context.Context, dir treeEntry) error {
	return t.each(ctx, dir, func(child treeEntry) error {
		if child.permissions.IsDir() {
			return t.check(ctx, child)
		}
		return nil
	})
}

// Remove deletes the tree depth first, and checks each entry again. It takes the arguments of
// Check, and can be repeated after a failure.
func (t *TreeRemoval) Remove(ctx context.Context, dir string, n *inodestore.Inode, stored ufs.Entry) error {
	return t.removeTop(ctx, treeEntry{dir, n, namespace.AsStored(n, stored)})
}

func (t *TreeRemoval) removeTop(ctx context.Context, top treeEntry) error {
	t.storedTop = top.path
	if err := t.removeKeys(ctx, top); err != nil && !errors.Is(err, errIrregular) {
		return err
	}
	return t.remove(ctx, top)
}

func (t *TreeRemoval) remove(ctx context.Context, dir treeEntry) error {
	for try := 1; ; try++ {
		err := t.removeChildren(ctx, dir)
		if err != nil {
			return err
		}

		if err = t.removeEmptied(ctx, dir.path); !dfs.IsKind(err, dfs.NotEmpty) || try == removeAttempts {
			return err
		}
		if err := t.Host.Sleep(ctx, removePause); err != nil {
			return err
		}
	}
}

// removeEmptied removes a directory whose entries are gone. In a bucket it may have gone with them,
// and uncovered an object of its name. Below the top, such an object fails the check.
func (t *TreeRemoval) removeEmptied(ctx context.Context, dir string) error {
	if dir == t.storedTop && !ufs.IsPOSIX(t.Store) {
		if e, err := ufs.StatAs(ctx, t.Store, dir, true); err != nil || (!e.Dir && e.Size > 0) {
			return err
		}
	}
	return t.Store.Remove(ctx, dir)
}

// removeChildren deletes the entries of dir, and its files in batches.
func (t *TreeRemoval) removeChildren(ctx context.Context, dir treeEntry) error {
	files := &removalBatch{store: t.Store}
	err := t.each(ctx, dir, func(child treeEntry) error {
		if child.permissions.IsDir() {
			return t.remove(ctx, child)
		}
		return files.add(ctx, ufs.Removal{Path: child.path})
	})
	if err != nil {
		return err
	}
	return files.flush(ctx)
}

// removalBatch removes files as many at a time as their store allows.
type removalBatch struct {
	store ufs.Store
	files []ufs.Removal
}

func (b *removalBatch) add(ctx context.Context, f ufs.Removal) error {
	b.files = append(b.files, f)
	if len(b.files) < ufs.RemoveBatchFiles && ufs.Supports[ufs.BatchRemover](b.store) {
		return nil
	}
	return b.flush(ctx)
}

func (b *removalBatch) flush(ctx context.Context) error {
	err := ufs.RemoveFiles(ctx, b.store, b.files)
	b.files = b.files[:0]
	return err
}

// each calls visit for every under-store entry in dir, and ignores entries that disappear
// meanwhile. It returns the errors of admit.
func (t *TreeRemoval) each(ctx context.Context, dir treeEntry, visit func(treeEntry) error) error {
	for entry, err := range t.Store.List(ctx, dir.path, "") {
		if IsAbsent(err) {
			return nil
		} else if err != nil {
			return dfs.Wrap(err, "remove", string(t.Top))
		}

		child, err := t.admit(dir, entry)
		if err != nil {
			return err
		}
		if err := visit(child); err != nil && !IsAbsent(err) {
			return err
		}
	}
	return nil
}

// admit checks the removal of an entry of dir. It returns PermissionDenied for an entry that the
// user may not remove, and NotEmpty for one whose name is not valid in a path. Unless the removal is
// forced, it also returns NotEmpty if the entry was added after the namespace listed the directory.
func (t *TreeRemoval) admit(dir treeEntry, entry ufs.Entry) (child treeEntry, err error) {
	const op = "remove"
	path := ufs.Join(dir.path, entry.Name)
	if ufs.IsRepositoryName(entry.Name) {
		return child, errHasRepository(t.Top, path)
	}

	known, err := t.counterpart(dir.known, entry)
	if err != nil {
		return child, err
	}

	child = treeEntry{path, known, namespace.Discovered(t.Mount, dir.permissions, entry)}
	if known != nil {
		child.permissions = namespace.AsStored(known, entry)
	}
	if err := namespace.CheckRemoval(t.Request, dir.permissions, child.permissions, t.Top); err != nil {
		return child, err
	}

	if entry.Unmappable != "" {
		return child, dfs.Errorf(dfs.NotEmpty, op, string(t.Top),
			"the under store has %q, which Forebay cannot address (%s): remove it there first",
			path, entry.Unmappable)
	}

	if known == nil && dir.known != nil && dir.known.Loaded && !t.Force {
		return child, dfs.Errorf(dfs.NotEmpty, op, string(t.Top),
			"the under store has %q, which was added after its directory was "+
				"listed: review it with 'forebay fs ls -R --sync 0s' and try again, or use --force", path)
	}
	return child, nil
}

// errHasRepository returns the error for the removal of top, which contains a snapshot repository
// at the given path of the store.
func errHasRepository(top dfs.Path, repository string) error {
	return dfs.Errorf(dfs.NotEmpty, "remove", string(top),
		"the under store has dataset snapshots in %q, possibly another cluster's: "+
			"remove them with 'forebay snapshot rm', or remove that directory in the store", repository)
}

// RemoveDirectory removes the empty directory p from its store. If a snapshot repository prevents
// that, the error says so, because listings do not show it.
func RemoveDirectory(ctx context.Context, at Location, p dfs.Path) error {
	err := at.Store.Remove(ctx, at.Rel)
	if !dfs.IsKind(err, dfs.NotEmpty) {
		return err
	}

	repository := ufs.Join(at.Rel, ufs.SnapshotRepository)
	if _, statErr := ufs.StatAs(ctx, at.Store, repository, true); statErr == nil {
		return errHasRepository(p, repository)
	}
	return err
}

// counterpart returns the child of dir that stands for entry, or nil if the namespace has none or
// has an unrelated one of the same name.
func (t *TreeRemoval) counterpart(dir *inodestore.Inode, entry ufs.Entry) (child *inodestore.Inode, err error) {
	if dir == nil {
		return nil, nil
	}

	err = t.State.View(func(r inodestore.Reader) error {
		child, err = r.Child(dir.ID, entry.Name)
		return err
	})
	if child == nil || child.IsDir() != entry.Dir || !namespace.MayBeInStore(child) {
		return nil, err
	}
	return child, err
}
