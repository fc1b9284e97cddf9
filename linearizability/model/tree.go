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

// treeModel is a directory with everything below it, as rename(2), mkdir(2) and their kin have it. Permissions
// are not part of it: the clients are root.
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

// The refusals, by their names in a history.
var (
	notFound      = dfs.NotFound.String()
	alreadyExists = dfs.AlreadyExists.String()
	notDirectory  = dfs.NotDirectory.String()
	isDirectory   = dfs.IsDirectory.String()
	notEmpty      = dfs.NotEmpty.String()
	invalid       = dfs.InvalidArgument.String()
)

// tree is a state; it is never changed. Trees are small (the load's names are few), so that a sorted list is the fastest form.
//
// INV-1: entries are sorted by path, and an entry's parent is among them unless it lies at the top.
//
// INV-2: a state that was given to the checker is never changed, since it comes back to earlier ones when an order of
// operations turns out to be wrong. Every change is a copy of a list of forty entries at most.
type tree struct {
	entries []entry // by path; the directory itself is not among them
	text    string  // made at need; steps of one check run one after the other
}

// entry is a file or a directory.
type entry struct {
	path   string
	mode   uint32
	dir    bool
	writer int // the token of the Create that is not completed; 0: complete
}

// String is all entries with their paths.
func (t *tree) String() string {
	if t.text == "" {
		var b strings.Builder
		for i := range t.entries {
			b.WriteString(t.entries[i].as(t.entries[i].path))
			if w := t.entries[i].writer; w != 0 {
				fmt.Fprintf(&b, "#%d", w)
			}
			b.WriteByte(' ')
		}
		t.text = b.String()
	}
	return t.text
}

// as is the entry as Stat and List find it: its name, its type (d, f, or w while it is being written) and its mode.
func (e *entry) as(name string) string {
	return Entry(name, e.dir, e.writer == 0, e.mode)
}

// Entry is how histories write an entry that was found.
func Entry(name string, dir, complete bool, mode uint32) string {
	kind := "w"
	if dir {
		kind = "d"
	} else if complete {
		kind = "f"
	}
	return fmt.Sprintf("%s:%s%o", name, kind, mode)
}

// baseName is the last name of a path.
func baseName(path string) string { return path[strings.LastIndexByte(path, '/')+1:] }

// parent is the path above; "" is the directory itself.
func parent(path string) string { return path[:max(0, strings.LastIndexByte(path, '/'))] }

// find is a binary search, which the order of entries allows. Without an entry it gives the place where it would be.
func (t *tree) find(path string) (int, bool) {
	return slices.BinarySearchFunc(t.entries, path, func(e entry, path string) int { return cmp.Compare(e.path, path) })
}

// look finds an entry. Without one, kind says why: a file is in the place of a directory, or nothing is there; parent tells
// whether the directory that it would be in exists.
func (t *tree) look(path string) (e *entry, kind string, inDirectory bool) {
	if path == "" {
		return &entry{dir: true, mode: 0o755}, "", true
	}
	if i, ok := t.find(path); ok {
		return &t.entries[i], "", true
	}
	above, kind, _ := t.look(parent(path))
	switch {
	case above == nil:
		return nil, kind, false
	case !above.dir:
		return nil, notDirectory, false
	}
	return nil, notFound, true
}

// below tells whether path lies below dir.
func below(dir, path string) bool {
	return len(path) > len(dir) && path[len(dir)] == '/' && path[:len(dir)] == dir
}

// empty looks at all entries and not only behind dir: in the order of paths others may lie between a directory and what is in it,
// since some characters sort before a slash.
func (t *tree) empty(dir string) bool {
	return !slices.ContainsFunc(t.entries, func(e entry) bool { return below(dir, e.path) })
}

// with, without and changed give a new tree each: Porcupine keeps old states and comes back to them.
func (t *tree) with(e entry) *tree {
	i, _ := t.find(e.path)
	return &tree{entries: slices.Insert(slices.Clone(t.entries), i, e)}
}

func (t *tree) without(path string) *tree {
	return &tree{entries: slices.DeleteFunc(slices.Clone(t.entries), func(e entry) bool { return e.path == path || below(path, e.path) })}
}

// changed is a copy with one entry changed: checkers come back to earlier states.
func (t *tree) changed(e *entry, change func(*entry)) *tree {
	after := slices.Clone(t.entries)
	i, _ := t.find(e.path)
	change(&after[i])
	return &tree{entries: after}
}

// step is what an operation answers, and the tree after it.
func (t *tree) step(o *history.Op) (answer, found string, after *tree) {
	e, kind, inDirectory := t.look(o.Path)
	switch o.Do {
	case history.Complete, history.Abandon:
		return t.endWrite(o)
	case history.Mkdir, history.Create:
		return t.add(o, e, kind, inDirectory)
	case history.Rename:
		if below(o.Path, o.To) { // whatever is there
			return invalid, "", t
		}
	}
	if e == nil {
		return kind, "", t
	}
	switch o.Do {
	case history.Stat:
		return history.OK, e.as(baseName(o.Path)), t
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
	panic("unknown operation " + o.Do) // Op.check refuses it
}

// endWrite finds the file by its writer: it may have been renamed since.
func (t *tree) endWrite(o *history.Op) (answer, found string, after *tree) {
	i := slices.IndexFunc(t.entries, func(e entry) bool { return e.writer == o.Token })
	switch {
	case i < 0:
		return gone, "", t
	case o.Do == history.Abandon:
		return history.OK, "", t.without(t.entries[i].path)
	}
	return history.OK, "", t.changed(&t.entries[i], func(e *entry) { e.writer = 0 })
}

// add makes a directory or a file. A file has its writer's token until it is completed, which is how its Complete finds it wherever it
// has been renamed to.
func (t *tree) add(o *history.Op, e *entry, kind string, inDirectory bool) (answer, found string, after *tree) {
	switch {
	case e != nil && e.dir && o.Do == history.Create:
		return isDirectory, "", t
	case e != nil:
		return alreadyExists, "", t
	case !inDirectory:
		return kind, "", t
	case o.Do == history.Create:
		return history.OK, "", t.with(entry{path: o.Path, mode: 0o644, writer: o.Token})
	}
	return history.OK, "", t.with(entry{path: o.Path, mode: 0o755, dir: true})
}

// list is the entries of a directory; of a file itself.
func (t *tree) list(dir *entry) string {
	if !dir.dir {
		return dir.as(baseName(dir.path))
	}
	var all []string
	for i := range t.entries {
		if e := &t.entries[i]; parent(e.path) == dir.path {
			all = append(all, e.as(baseName(e.path)))
		}
	}
	return strings.Join(all, " ")
}

// rename moves an entry with everything below it in one step. The checks have rename(2)'s order, since each refusal is compared: that
// the target's directory is missing is told before what lies at the target, and a path renamed to itself succeeds whatever was asked
// of what exists.
func (t *tree) rename(source *entry, o *history.Op) (answer, found string, after *tree) {
	target, kind, inDirectory := t.look(o.To)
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
