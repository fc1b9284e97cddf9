package store

import (
	"fmt"
	"strings"
	"time"

	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ordered"
	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// tree is the store's namespace. The files of a dataset (see Store.Declare) are computed on demand.
// The map nodes holds all other entries and all changes to dataset files, and takes precedence. A
// deleted dataset entry is recorded there as a tombstone.
//
// Invariants:
//   - The parent of every node in the map is the root or is in the map, so that a rename finds all
//     descendants.
//   - No tombstones remain under the path of a removed or renamed directory, where they would hide
//     later entries.
type tree struct {
	// nodes is keyed by parent, NUL and name, so that a directory's children are adjacent and
	// sorted.
	nodes   ordered.Map[string, *node]
	root    *node
	version uint64 // counter for fingerprints; never repeats
	bucket  bool   // see Store.MakeBucket
	// noncurrent has the earlier versions of each path, oldest first. It is nil without versioning.
	noncurrent  map[string][]*node
	unversioned string // see Store.HideVersionIDs
	archived    string // see Store.ArchiveVersions
	restored    bool
	onAppear    func(path string) // see Store.OnAppear; may be nil
}

// node is a file, a directory, a symbolic link, or a tombstone that marks a dataset's entry as
// deleted.
type node struct {
	dir, tombstone bool
	marker         bool   // Mkdir has created the directory
	declared       *level // declared describes the entries that a dataset generates in this directory.
	id             content.ID
	size           int64
	data           []byte // immutable content, if it is not generated from id
	mode           uint32
	owner, group   string
	modTime        time.Time
	fingerprintID  uint64
	symlink        string // the target, if the node is a symbolic link
}

// initialTime is the modification time of a dataset's files and directories. It is in UTC, like the
// times that masters decode, so that the inodes of different masters compare equal and can share
// memory.
var initialTime = time.Unix(sched.Epoch, 0).Add(-time.Hour).UTC()

func newTree() tree {
	return tree{nodes: ordered.NewMap[string, *node](), root: &node{dir: true, mode: 0o755, modTime: initialTime}}
}

// key returns the map key of a directory entry. Names never contain NUL.
func key(dir, name string) string { return dir + "\x00" + name }

// entry converts the node to a ufs.Entry. As in real stores, directories have no fingerprint.
func (n *node) entry(name string) ufs.Entry {
	e := ufs.Entry{
		Name: name, Dir: n.dir, Size: n.size, ModTime: n.modTime, Mode: n.mode, Owner: n.owner, Group: n.group,
	}
	if n.symlink != "" {
		e.Symlink = n.symlink
		e.Size = 0
	}
	if n.hasContent() {
		e.Fingerprint = n.fingerprint()
	}
	return e
}

// hasContent reports whether n is a file, or a symbolic link in a bucket.
func (n *node) hasContent() bool { return !n.dir && (n.symlink == "" || n.data != nil) }

func (n *node) fingerprint() string { return fmt.Sprintf("%x-%d", n.fingerprintID, n.size) }

// fill reads len(p) bytes at offset. The range must be within the file.
func (n *node) fill(p []byte, offset int64) {
	if n.data != nil {
		copy(p, n.data[offset:])
		return
	}
	n.id.Fill(p, offset)
}

// child returns the entry called name in the directory dir, or nil if there is none. path is the
// path of dir.
func (t *tree) child(dir *node, path, name string) *node {
	if n, ok := t.nodes.Get(key(path, name)); ok {
		if n.tombstone {
			return nil
		}
		return n
	}
	return dir.declared.child(name)
}

// lookup returns the node at path, or a NotFound or NotDirectory error. A node in t.nodes takes
// precedence over one generated from a dataset.
func (t *tree) lookup(op, path string) (*node, error) {
	checked := path
	if dir, name := ufs.Split(path); t.bucket && ufs.IsTemporary(name) { // A rename has claimed dir.
		checked = dir
	}
	if err := ufs.CheckPath(op, checked); err != nil {
		return nil, err
	}

	n, at := t.root, 0
	for at < len(path) {
		end := len(path)
		if i := strings.IndexByte(path[at:], '/'); i >= 0 {
			end = at + i
		}
		if !n.dir {
			return nil, dfs.Errorf(dfs.NotDirectory, op, path, "%q is a file", path[:at-1])
		}

		n = t.child(n, path[:max(at-1, 0)], path[at:end])
		if n == nil {
			return nil, dfs.Errorf(dfs.NotFound, op, path, "no such path in the store")
		}
		at = end + 1
	}
	return n, nil
}

// get is like lookup, but returns nil on error.
func (t *tree) get(path string) *node {
	n, err := t.lookup("look up", path)
	if err != nil {
		return nil
	}
	return n
}

// stored visits the children of dir that are in t.nodes, including tombstones, in name order. It
// visits only names that are greater than the argument after.
func (t *tree) stored(dir, after string, visit func(name string, n *node) bool) {
	prefix := key(dir, "")
	t.nodes.Ascend(prefix+after, func(k string, n *node) bool {
		name, ours := strings.CutPrefix(k, prefix)
		if !ours || name == after {
			return ours
		}
		return visit(name, n)
	})
}

// children visits the entries of a directory in name order. It visits only names that are greater
// than the argument after. It merges the entries in t.nodes with those generated from a dataset.
func (t *tree) children(n *node, dir, after string, visit func(name string, n *node) bool) {
	l := n.declared
	next := 0
	more := true

	if l == nil {
		l = &level{}
	} else {
		next = l.after(after)
	}

	end := l.first + l.count
	t.stored(dir, after, func(name string, c *node) bool {
		for more && next < end && l.pattern().name(next) < name {
			more = visit(l.pattern().name(next), l.node(next))
			next++
		}

		if next < end && l.pattern().name(next) == name {
			next++
		}
		if more && !c.tombstone {
			more = visit(name, c)
		}
		return more
	})

	for ; more && next < end; next++ {
		more = visit(l.pattern().name(next), l.node(next))
	}
}

// page returns up to limit entries of a directory. It skips names that are not valid in Forebay's
// namespace without counting them, so only the last page has fewer than limit entries.
func (t *tree) page(dir, after string, limit int) ([]ufs.Entry, error) {
	n, err := t.lookup("list", dir)
	if err != nil {
		return nil, err
	}
	if !n.dir {
		return nil, dfs.Errorf(dfs.NotDirectory, "list", dir, "it is a file")
	}

	var entries []ufs.Entry
	t.children(n, dir, after, func(name string, c *node) bool {
		if ufs.WhyUnmappable(name) == "" {
			entries = append(entries, c.entry(name))
		}
		return len(entries) < limit
	})
	return entries, nil
}

// isEmpty reports whether a directory is empty. It stops at the first child.
func (t *tree) isEmpty(n *node, dir string) bool {
	empty := true
	t.children(n, dir, "", func(string, *node) bool { empty = false; return false })
	return empty
}

// set stores a node at a path whose parent exists. Any ancestors that so far exist only as
// generated dataset directories are added to t.nodes too.
func (t *tree) set(path string, n *node) {
	if t.bucket {
		n.mode = 0
		n.owner, n.group = "", ""
	}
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

// detach removes the node at path. An entry generated from a dataset is hidden by a tombstone
// instead, which uses memory until its directory is removed.
func (t *tree) detach(path string) {
	dir, name := ufs.Split(path)
	if parent := t.get(dir); parent.declared.child(name) != nil {
		t.set(path, &node{tombstone: true})
		return
	}
	t.nodes.Delete(key(dir, name))
}

// dropTombstones removes the tombstones in an empty directory.
func (t *tree) dropTombstones(dir string) {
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

// put creates or replaces a file. Unless n has a fingerprint, it gets a new one, even for
// identical content.
func (t *tree) put(op, path string, n *node) error {
	if old := t.get(path); old != nil && old.dir {
		return dfs.Errorf(dfs.IsDirectory, op, path, "a directory has that name")
	}

	parent, _ := ufs.Split(path)
	if err := t.mkdir(op, parent, 0o755, n.modTime); err != nil {
		return err
	}

	if n.fingerprintID == 0 {
		n.fingerprintID = t.nextVersion()
	}
	t.retain(path)
	t.set(path, n)
	t.appeared(path)
	return nil
}

func (t *tree) appeared(path string) {
	if t.onAppear != nil {
		t.onAppear(path)
	}
}

func (t *tree) nextVersion() uint64 {
	t.version++
	return t.version
}

// canCreate returns an error if a file cannot be created at path. Missing parents are allowed, as
// in an object store.
func (t *tree) canCreate(path string) error {
	if path == "" {
		return dfs.Errorf(dfs.IsDirectory, "create", path, "the root is a directory: give a path below it")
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

// check returns an error unless c holds at path.
func (t *tree) check(path string, c ufs.Condition) error {
	old := t.get(path)
	if old == nil {
		return c.Check(path, false, "")
	}
	return c.Check(path, true, old.entry("").Fingerprint)
}

// remove removes a file or an empty directory.
func (t *tree) remove(path string) error {
	n, err := t.lookup("remove", path)
	switch {
	case err != nil:
		return err
	case path == "":
		return dfs.Errorf(dfs.InvalidArgument, "remove", path,
			"the root cannot be removed: unmount the under store instead")
	case n.dir && !t.isEmpty(n, path):
		return dfs.Errorf(dfs.NotEmpty, "remove", path, "remove its entries first")
	}

	t.retain(path)
	if n.dir {
		t.dropTombstones(path)
	}

	t.detach(path)
	t.prunePrefixes(path)
	return nil
}

// rename moves a file or directory. It validates everything before making any change, so it is
// atomic. The generated files of a dataset move with their directory in constant time, and keep the
// content derived from their original paths.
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
		t.retain(to)
		t.dropTombstones(to)
	}

	parent, _ := ufs.Split(to)
	if err := t.mkdir("rename", parent, 0o755, now); err != nil {
		return err
	}

	t.retain(from)
	t.detach(from)
	t.set(to, n)
	if n.dir {
		t.move(from, to)
	}
	t.prunePrefixes(from)
	t.appeared(to)
	return nil
}

// move updates the keys in t.nodes of all descendants of a renamed directory. That includes
// tombstones, which must keep hiding deleted dataset files at the new path.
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
