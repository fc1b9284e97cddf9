package model

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"

	"github.com/forebay/forebay/linearizability/history"
	"github.com/forebay/forebay/system/dfs"
)

// treeModel models a directory tree with POSIX semantics. It ignores permissions, because the
// clients run as root.
var treeModel = porcupine.Model{
	Init: func() any { return &tree{} },
	Step: step((*tree).step),
	Equal: func(a, b any) bool {
		return slices.Equal(a.(*tree).entries, b.(*tree).entries)
	},
	Hash:              func(state any) uint64 { return maphash.String(seed, state.(*tree).String()) },
	DescribeOperation: describe,
	DescribeState:     func(state any) string { return state.(*tree).String() },
}

// Error results, as written in a history.
var (
	notFound      = dfs.NotFound.String()
	alreadyExists = dfs.AlreadyExists.String()
	notDirectory  = dfs.NotDirectory.String()
	isDirectory   = dfs.IsDirectory.String()
	notEmpty      = dfs.NotEmpty.String()
	invalid       = dfs.InvalidArgument.String()
)

// tree is a state of treeModel. The workload uses only 39 distinct paths, so a sorted slice is the
// fastest representation. The parent of every entry is either the root or another entry.
//
// A tree is immutable, because the checker backtracks to earlier states.
type tree struct {
	entries []entry // sorted by path; excludes the root
	text    string  // cache for String; needs no lock because a check is sequential
}

// entry is a file or a directory.
type entry struct {
	path string
	mode uint32
	dir  bool
	// writer is the history.Op.Token of the Create while the file is open for writing, and
	// otherwise 0.
	writer int
}

// String formats all entries with their full paths.
func (t *tree) String() string {
	if t.text == "" {
		var b strings.Builder
		for i := range t.entries {
			b.WriteString(t.entries[i].format(t.entries[i].path))
			if w := t.entries[i].writer; w != 0 {
				fmt.Fprintf(&b, "#%d", w)
			}
			b.WriteByte(' ')
		}
		t.text = b.String()
	}
	return t.text
}

// format formats the entry under the given name. See Entry.
func (e *entry) format(name string) string {
	return Entry(name, e.dir, e.writer == 0, e.mode)
}

// Entry formats a directory entry for Op.Found: its name, its type (d for a directory, f for a
// complete file, w for a file being written) and its mode.
func Entry(name string, dir, complete bool, mode uint32) string {
	kind := "w"
	if dir {
		kind = "d"
	} else if complete {
		kind = "f"
	}
	return fmt.Sprintf("%s:%s%o", name, kind, mode)
}

// baseName returns the last component of path.
func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// parent returns the parent of path, which is "" at the top level.
func parent(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }

// find returns the index of path, or the index at which it would be inserted.
func (t *tree) find(path string) (int, bool) {
	return slices.BinarySearchFunc(t.entries, path, func(e entry, path string) int { return cmp.Compare(e.path, path) })
}

// lookup returns the entry at path. If there is none, kind is the error result, and inDirectory
// reports whether the parent exists and is a directory.
func (t *tree) lookup(path string) (e *entry, kind string, inDirectory bool) {
	if path == "" {
		return &entry{dir: true, mode: 0o755}, "", true
	}
	if i, ok := t.find(path); ok {
		return &t.entries[i], "", true
	}

	above, kind, _ := t.lookup(parent(path))
	switch {
	case above == nil:
		return nil, kind, false
	case !above.dir:
		return nil, notDirectory, false
	}
	return nil, notFound, true
}

// below reports whether path is a descendant of dir.
func below(dir, path string) bool {
	return len(path) > len(dir) && path[len(dir)] == '/' && path[:len(dir)] == dir
}

// empty reports whether dir has no children. It scans all entries, because children need not
// directly follow their directory in sorted order: "a-b" sorts between "a" and "a/b".
func (t *tree) empty(dir string) bool {
	return !slices.ContainsFunc(t.entries, func(e entry) bool { return below(dir, e.path) })
}

// with returns a copy of t with e added.
func (t *tree) with(e entry) *tree {
	i, _ := t.find(e.path)
	return &tree{entries: slices.Insert(slices.Clone(t.entries), i, e)}
}

func (t *tree) without(path string) *tree {
	return &tree{entries: slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool {
		return e.path == path || below(path, e.path)
	})}
}

// changed returns a copy of t with change applied to e.
func (t *tree) changed(e *entry, change func(*entry)) *tree {
	after := slices.Clone(t.entries)
	i, _ := t.find(e.path)
	change(&after[i])
	return &tree{entries: after}
}

// step returns the correct result of o and the resulting tree.
func (t *tree) step(o *history.Op) (result, found string, after *tree) {
	e, kind, inDirectory := t.lookup(o.Path)
	switch o.Kind {
	case history.Complete, history.Abandon:
		return t.endWrite(o)
	case history.Mkdir, history.Create:
		return t.add(o, e, kind, inDirectory)
	case history.Rename:
		if below(o.Path, o.To) {
			// Renaming a path into its own subtree is invalid even if the source does not exist.
			return invalid, "", t
		}
	}

	if e == nil {
		return kind, "", t
	}

	switch o.Kind {
	case history.Stat:
		return history.OK, e.format(baseName(o.Path)), t
	case history.List:
		return history.OK, t.list(e), t
	case history.Chmod:
		return history.OK, "", t.changed(e, func(e *entry) { e.mode = o.Mode })
	case history.Remove:
		if o.Only == history.OnlyEmpty && !t.empty(e.path) {
			return notEmpty, "", t
		}
		return history.OK, "", t.without(e.path)
	case history.Rename:
		return t.rename(e, o)
	}
	panic("unknown operation " + o.Kind) // unreachable: history.Read rejects it
}

// endWrite completes or abandons an open file. It finds the file by the token of its Create instead
// of by path, because the file may have been renamed.
func (t *tree) endWrite(o *history.Op) (result, found string, after *tree) {
	i := slices.IndexFunc(t.entries, func(e entry) bool { return e.writer == o.Token })
	switch {
	case i < 0:
		return anyResult, "", t
	case o.Kind == history.Abandon:
		return history.OK, "", t.without(t.entries[i].path)
	}
	return history.OK, "", t.changed(&t.entries[i], func(e *entry) { e.writer = 0 })
}

// add creates a directory or a file. A file keeps its writer's token until it is completed.
func (t *tree) add(o *history.Op, e *entry, kind string, inDirectory bool) (result, found string, after *tree) {
	switch {
	case e != nil && e.dir && o.Kind == history.Create:
		return isDirectory, "", t
	case e != nil:
		return alreadyExists, "", t
	case !inDirectory:
		return kind, "", t
	case o.Kind == history.Create:
		return history.OK, "", t.with(entry{path: o.Path, mode: 0o644, writer: o.Token})
	}
	return history.OK, "", t.with(entry{path: o.Path, mode: 0o755, dir: true})
}

// list formats the children of a directory, or the entry itself if it is a file.
func (t *tree) list(dir *entry) string {
	if !dir.dir {
		return dir.format(baseName(dir.path))
	}
	var all []string
	for i := range t.entries {
		if e := &t.entries[i]; parent(e.path) == dir.path {
			all = append(all, e.format(baseName(e.path)))
		}
	}
	return strings.Join(all, " ")
}

// rename moves an entry and its descendants atomically. The checks are in the same order as in
// rename(2), because error kinds are compared: a missing target directory takes precedence, and
// renaming a path to itself succeeds even with OnlyNew.
func (t *tree) rename(source *entry, o *history.Op) (result, found string, after *tree) {
	target, kind, inDirectory := t.lookup(o.To)
	switch {
	case target == nil && !inDirectory:
		return kind, "", t
	case target == nil:
	case target.path == source.path:
		return history.OK, "", t
	case o.Only == history.OnlyNew:
		return alreadyExists, "", t
	case target.dir && !source.dir:
		return isDirectory, "", t
	case !target.dir && source.dir:
		return notDirectory, "", t
	case !t.empty(target.path):
		return notEmpty, "", t
	}

	moved := &tree{entries: t.without(o.To).entries}
	for i := range moved.entries {
		if e := &moved.entries[i]; e.path == o.Path || below(o.Path, e.path) {
			e.path = o.To + e.path[len(o.Path):]
		}
	}

	slices.SortFunc(moved.entries, func(a, b entry) int { return cmp.Compare(a.path, b.path) })
	return history.OK, "", moved
}
