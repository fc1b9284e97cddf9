package store

import (
	"fmt"
	"strings"
	"time"

	"github.com/tidwall/btree"

	"github.com/forebay/forebay/sim/sched"
	"github.com/forebay/forebay/sim/store/content"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// tree is the store's namespace. Declared files are computed on demand, and the nodes map overlays
// later changes.
//
// Invariants:
//   - The parent of every node in the map is the root or is in the map, so that a rename finds all
//     descendants.
//   - No tombstones remain under the path of a removed or renamed directory, where they would hide
//     later entries.
type tree struct {
	// nodes is keyed by parent, NUL and name, so that a directory's children are adjacent and
	// sorted.
	nodes   btree.Map[string, *node]
	root    *node
	version uint64 // counter for fingerprints; never repeats
}

// node is a file, a directory, a symbolic link, or the tombstone of a declared entry.
type node struct {
	dir, gone    bool
	below        *level // the declared entries of this directory
	id           content.ID
	size         int64
	data         []byte // immutable content, if it is not generated from id
	mode         uint32
	owner, group string
	modTime      time.Time
	print        uint64
	symlink      string // the target, if the node is a symbolic link
}

// initialTime is the modification time of declared entries.
// UTC, as masters decode it, so that they can share inodes.
var before = time.Unix(sched.Epoch, 0).Add(-time.Hour).UTC()

func newTree() tree { return tree{root: &node{dir: true, mode: 0o755, modTime: before}} }

// key returns the map key of a directory entry. Names never contain NUL.
func key(dir, name string) string { return dir + "\x00" + name }

// entry converts the node to a ufs.Entry. As in real stores, directories have no fingerprint.
func (n *node) entry(name string) ufs.Entry {
	e := ufs.Entry{Name: name, Dir: n.dir, Size: n.size, ModTime: n.modTime, Mode: n.mode, Owner: n.owner, Group: n.group}
	if e.Symlink = n.symlink; !n.dir && n.symlink == "" {
		e.Fingerprint = n.fingerprint()
	}
	return e
}

func (n *node) fingerprint() string { return fmt.Sprintf("%x-%d", n.print, n.size) }

// fill reads len(p) bytes at offset. The range must be within the file.
func (n *node) fill(p []byte, offset int64) {
	if n.data != nil {
		copy(p, n.data[offset:])
		return
	}
	n.id.Fill(p, offset)
}

// child returns the entry name of dir, which is at path, or nil.
func (t *tree) child(dir *node, path, name string) *node {
	if n, ok := t.nodes.Get(key(path, name)); ok {
		if n.gone {
			return nil
		}
		return n
	}
	return dir.below.child(name)
}

// lookup returns the node at path, or a NotFound or NotDirectory error. Stored nodes take
// precedence over declared ones.
func (t *tree) lookup(op, path string) (*node, error) {
	if err := ufs.CheckPath(op, path); err != nil {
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
		if n = t.child(n, path[:max(at-1, 0)], path[at:end]); n == nil {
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

// stored visits the stored children of dir, including tombstones, whose names sort after after.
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

// children visits the stored and declared children of a directory whose names sort after after, in
// order.
func (t *tree) children(n *node, dir, after string, visit func(name string, n *node) bool) {
	l, next, more := n.below, 0, true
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
		if more && !c.gone {
			more = visit(name, c)
		}
		return more
	})
	for ; more && next < end; next++ {
		more = visit(l.pattern().name(next), l.node(next))
	}
}

// page returns a copy of up to limit entries of a directory. Unmappable names do not count, so only
// the last page is short.
func (t *tree) page(dir, after string, most int) ([]ufs.Entry, error) {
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
		return len(entries) < most
	})
	return entries, nil
}

// isEmpty reports whether a directory is empty. It stops at the first child.
func (t *tree) isEmpty(n *node, dir string) bool {
	empty := true
	t.children(n, dir, "", func(string, *node) bool { empty = false; return false })
	return empty
}
