package store

import (
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// set stores a node at a path whose parent exists. It also materializes any declared ancestors,
// stopping at the first one that is already in the map.
func (t *tree) set(path string, n *node) {
	if path == "" {
		t.root = n
		return
	}
	dir, name := ufs.Split(path)
	if dir != "" {
		parentDir, parentName := ufs.Split(dir)
		if _, kept := t.nodes.Get(key(parentDir, parentName)); !kept {
			t.set(dir, t.get(dir))
		}
	}
	t.nodes.Set(key(dir, name), n)
}

// detach removes the node at path. A declared node is replaced by a tombstone, which uses memory
// until its directory is removed.
func (t *tree) detach(path string) {
	dir, name := ufs.Split(path)
	if parent := t.get(dir); parent.below.child(name) != nil {
		t.set(path, &node{gone: true})
		return
	}
	t.nodes.Delete(key(dir, name))
}

// dropTombstones removes the tombstones in an empty directory.
func (t *tree) forget(dir string) {
	var names []string
	t.stored(dir, "", func(name string, _ *node) bool { names = append(names, name); return true })
	for _, name := range names {
		t.nodes.Delete(key(dir, name))
	}
}

// mkdir creates path and its parents with the same mode.
func (t *tree) mkdir(op, path string, mode uint32, now time.Time) error {
	n, err := t.lookup(op, path)
	switch {
	case err == nil && n.dir:
		return nil
	case err == nil:
		return dfs.Errorf(dfs.NotDirectory, op, path, "a file of that name exists")
	case !dfs.IsKind(err, dfs.NotFound):
		return err
	}
	parent, _ := ufs.Split(path)
	if err := t.mkdir(op, parent, mode, now); err != nil {
		return err
	}
	t.set(path, &node{dir: true, mode: mode & 0o7777, modTime: now})
	return nil
}

// put creates or replaces a file. Each call yields a new fingerprint, even for identical content.
func (t *tree) put(op, path string, n *node) error {
	if old := t.get(path); old != nil && old.dir {
		return dfs.Errorf(dfs.IsDirectory, op, path, "a directory has that name")
	}
	parent, _ := ufs.Split(path)
	if err := t.mkdir(op, parent, 0o755, n.modTime); err != nil {
		return err
	}
	t.version++
	n.print = t.version
	t.set(path, n)
	return nil
}

// canCreate returns an error if a file cannot be created at path. Missing parents are allowed, as
// in an object store.
func (t *tree) canCreate(path string) error {
	if path == "" {
		return dfs.Errorf(dfs.IsDirectory, "create", path, "the path must not be the root")
	}
	if err := ufs.CheckPath("create", path); err != nil {
		return err
	}
	n, err := t.lookup("create", path)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if n != nil && n.dir {
		return dfs.Errorf(dfs.IsDirectory, "create", path, "a directory has that name")
	}
	return nil
}

// checkReplace returns an error if a file created with o may not replace what is at path.
func (t *tree) checkReplace(op, path string, o ufs.CreateOptions) error {
	switch old := t.get(path); {
	case old == nil:
		return nil
	case o.Exclusive:
		return ufs.ErrExists(op, path)
	case old.symlink != "":
		return ufs.ErrIsSymlink(op, path)
	}
	return nil
}

// remove removes a file or an empty directory.
func (t *tree) remove(path string) error {
	n, err := t.lookup("remove", path)
	switch {
	case err != nil:
		return err
	case path == "":
		return dfs.Errorf(dfs.InvalidArgument, "remove", path, "cannot remove the root")
	case n.dir && !t.isEmpty(n, path):
		return dfs.Errorf(dfs.NotEmpty, "remove", path, "remove its entries first")
	}
	if n.dir {
		t.forget(path)
	}
	t.detach(path)
	return nil
}

// rename is atomic: it validates everything before making any change. Declared files move with
// their directory's node in constant time, and keep the content derived from their original paths.
func (t *tree) rename(from, to string, now time.Time) error {
	if err := ufs.CheckRename(from, to); err != nil {
		return err
	}
	n, err := t.lookup("rename", from)
	if err != nil || from == to {
		return err
	}
	target, err := t.lookup("rename", to)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if target != nil {
		if err := ufs.CheckReplace(n.dir, target.dir, target.dir && !t.isEmpty(target, to), to); err != nil {
			return err
		}
		t.forget(to)
	}
	parent, _ := ufs.Split(to)
	if err := t.mkdir("rename", parent, 0o755, now); err != nil {
		return err
	}
	if target != nil && ufs.IsStaged(from) {
		n.mode, n.owner, n.group = target.mode&(0o1777|n.mode), target.owner, target.group
	}
	t.detach(from)
	t.set(to, n)
	if n.dir {
		t.move(from, to)
	}
	return nil
}

// move rekeys all stored descendants of from, including tombstones, which must keep hiding the
// declared files.
func (t *tree) move(from, to string) {
	type child struct {
		name string
		n    *node
	}
	var all []child
	t.stored(from, "", func(name string, n *node) bool { all = append(all, child{name, n}); return true })
	for _, c := range all {
		t.nodes.Delete(key(from, c.name))
		t.nodes.Set(key(to, c.name), c.n)
		if c.n.dir {
			t.move(ufs.Join(from, c.name), ufs.Join(to, c.name))
		}
	}
}
