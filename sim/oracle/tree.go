package oracle

import (
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Tree is a model of the files that a single client owns. It checks that acknowledged files exist,
// that removed files do not, and that nothing else appears.
//
// order and dirs are slices so that random choices among them are deterministic. When an operation
// fails with an unknown outcome, the paths that it touched and their ancestors are removed from
// files and dirs.
type Tree struct {
	Log            *Log
	Client         int
	files          map[dfs.Path]*File
	order          []dfs.Path
	dirs           []dfs.Path
	links          map[dfs.Path]string // the targets of symbolic links
	indeterminates []Indeterminate
}

// File is the expected state of a file.
type File struct {
	Content
	WriteType dfs.WriteType
	Replicas  int    // Replicas is the number of replicas that each block must have until the file is persisted.
	Layout    Layout // set when the write is acknowledged
	Mode      uint32 // 0 if never changed
	Attribute string // value of the xattr AttributeName; empty if unset
	Writes    WriteCount
}

// State maps paths to their expected files. A nil file means that the path does not exist.
type State map[dfs.Path]*File

// Indeterminate is a mutation with an unknown outcome. At the end of the run, the file system must
// match one of States.
type Indeterminate struct {
	Op      string
	States  []State
	Subtree bool // Subtree is set if everything below the paths in States is also unknown.
}

// Len returns the number of known files.
func (t *Tree) Len() int { return len(t.order) }

// Files returns the paths of the known files, in the order in which they were added.
func (t *Tree) Files() []dfs.Path { return t.order }

// Dirs returns the paths of the known directories, in the order in which they were added.
func (t *Tree) Dirs() []dfs.Path { return t.dirs }

// Indeterminates returns the mutations whose outcome is unknown.
func (t *Tree) Indeterminates() []Indeterminate { return t.indeterminates }

// File returns the expected file at p, or nil.
func (t *Tree) File(p dfs.Path) *File { return t.files[p] }

// RecordWrite records an acknowledged write, replacing any file at p.
func (t *Tree) RecordWrite(p dfs.Path, f *File) {
	if t.files == nil {
		t.files = map[dfs.Path]*File{} // allocated lazily, because most clients only read
	}
	if t.files[p] == nil {
		t.order = append(t.order, p)
	}
	t.files[p] = f
}

// RecordMkdir records a new directory.
func (t *Tree) RecordMkdir(dir dfs.Path) { t.dirs = append(t.dirs, dir) }

// RecordRemove records the removal of a file.
func (t *Tree) RecordRemove(p dfs.Path) {
	delete(t.files, p)
	if i := slices.Index(t.order, p); i >= 0 {
		t.order = slices.Delete(t.order, i, i+1)
	}
}

// RecordRemoveAll records the recursive removal of dir and returns the removed files.
func (t *Tree) RecordRemoveAll(dir dfs.Path) State {
	removed := State{}
	for _, p := range slices.Clone(t.order) {
		if dir.Contains(p) {
			removed[p] = t.files[p]
			t.RecordRemove(p)
		}
	}
	t.dirs = slices.DeleteFunc(t.dirs, dir.Contains)
	return removed
}

// RecordRename records the rename of a file or directory, replacing any target.
func (t *Tree) RecordRename(from, to dfs.Path) {
	for _, p := range slices.Clone(t.order) {
		if from.Contains(p) {
			f := t.files[p]
			t.RecordRemove(p)
			t.RecordWrite(renamedPath(p, from, to), f)
		}
	}

	for i, d := range t.dirs {
		if from.Contains(d) {
			t.dirs[i] = renamedPath(d, from, to)
		}
	}
}

// renamedPath returns the new path of p, which is at or below from, after a rename.
func renamedPath(p, from, to dfs.Path) dfs.Path {
	if p == from {
		return to
	}
	return to + "/" + dfs.Path(from.Relative(p))
}

// RecordIndeterminate records a mutation with an unknown outcome. before and after are the states
// without and with the mutation, and must have the same keys. RecordIndeterminate removes those
// paths and their ancestors from the model.
func (t *Tree) RecordIndeterminate(what string, before, after State) {
	t.indeterminates = append(t.indeterminates, Indeterminate{Op: what, States: []State{before, after}})
	for p := range before {
		t.RecordRemove(p)
		t.dirs = slices.DeleteFunc(t.dirs, func(d dfs.Path) bool { return d.Contains(p) })
	}
}

// RecordIndeterminateRename records a directory rename with an unknown outcome. The directories may
// be in any state, but each file must end up under exactly one of its two names.
func (t *Tree) RecordIndeterminateRename(from, to dfs.Path) {
	files := t.RecordRemoveAll(from)
	t.RecordIndeterminateSubtree("rename", from, to)
	for _, p := range slices.Sorted(maps.Keys(files)) {
		q := renamedPath(p, from, to)
		t.RecordIndeterminate("rename", State{p: files[p], q: nil}, State{p: nil, q: files[p]})
	}
}

// RecordIndeterminateRemoveAll records a recursive removal with an unknown outcome. Each file must
// end up either intact or removed.
func (t *Tree) RecordIndeterminateRemoveAll(dir dfs.Path) {
	files := t.RecordRemoveAll(dir)
	t.RecordIndeterminateSubtree("remove", dir)
	for _, p := range slices.Sorted(maps.Keys(files)) {
		t.RecordIndeterminate("remove", State{p: files[p]}, State{p: nil})
	}
}

// RecordIndeterminateSubtree records that the state at and below the paths is unknown.
func (t *Tree) RecordIndeterminateSubtree(what string, paths ...dfs.Path) {
	s := State{}
	for _, p := range paths {
		t.RecordRemoveAll(p)
		t.dirs = slices.DeleteFunc(t.dirs, func(d dfs.Path) bool { return d.Contains(p) })
		s[p] = nil
	}
	t.indeterminates = append(t.indeterminates, Indeterminate{Op: what, States: []State{s}, Subtree: true})
}

// IsIndeterminate reports whether a mutation with an unknown outcome may have affected p.
func (t *Tree) IsIndeterminate(p dfs.Path) bool {
	return slices.ContainsFunc(t.indeterminates, func(d Indeterminate) bool { return d.covers(p) })
}

// covers reports whether d involves p, a descendant of p, or a subtree that contains p.
func (d *Indeterminate) covers(p dfs.Path) bool {
	for q := range d.States[0] {
		if q == p || (q.Parent() != q && p.Contains(q)) || (d.Subtree && q.Contains(p)) {
			// Map order does not affect the result.
			return true
		}
	}
	return false
}

// ReportLost reports a violation: a known file was not found.
func (t *Tree) ReportLost(p dfs.Path, err error) {
	t.Log.Report("acknowledged", "client %d: %s was acknowledged and is lost: %v", t.Client, p, err)
}

// ReportResurrected reports a violation: a removed path exists.
func (t *Tree) ReportResurrected(p dfs.Path, s *dfs.FileStatus) {
	t.Log.Report("acknowledged", "client %d: %s was removed but still exists: %v, %d bytes, version %d",
		t.Client, p, s.Type, s.Length, s.Version)
}

// CheckStatus compares the status of a known file with the model.
func (t *Tree) CheckStatus(p dfs.Path, s *dfs.FileStatus) {
	f := t.files[p]
	switch {
	case s.IsDir() || !s.Completed:
		t.Log.Report("acknowledged", "client %d: %s is a complete file, but its status has type %v, completed %v",
			t.Client, p, s.Type, s.Completed)
	case s.Length != f.Size:
		t.Log.Report("acknowledged", "client %d: %s has %d bytes, %d were written", t.Client, p, s.Length, f.Size)
	case f.Mode != 0 && s.Mode != f.Mode:
		t.Log.Report("acknowledged", "client %d: %s has mode %o, %o was set", t.Client, p, s.Mode, f.Mode)
	case string(s.Xattr[AttributeName]) != f.Attribute:
		t.Log.Report("acknowledged", "client %d: %s has attribute %q, %q was set",
			t.Client, p, s.Xattr[AttributeName], f.Attribute)
	}
	Versions{t.Log}.Check(t.Client, p, &f.Writes, s.Version)
}

// AttributeName is the name of the extended attribute that File.Attribute models.
const AttributeName = "user.oracle"

// CheckListing checks a complete listing of dir. The listing must contain every entry in the model.
// Any other entry must stem from a mutation with an unknown outcome.
func (t *Tree) CheckListing(dir dfs.Path, names []string) {
	want := t.children(dir)
	for _, name := range names {
		p := dir.Join(name)
		if _, known := want[p]; known {
			delete(want, p)
		} else if !t.IsIndeterminate(p) {
			t.Log.Report("acknowledged", "client %d: the listing of %s has %s, which should not exist",
				t.Client, dir, name)
		}
	}

	for _, p := range slices.Sorted(maps.Keys(want)) {
		t.Log.Report("acknowledged", "client %d: the listing of %s lacks %s among %d entries",
			t.Client, dir, p.Name(), len(names))
	}
}

// children returns the known direct children of dir.
func (t *Tree) children(dir dfs.Path) map[dfs.Path]bool {
	all := map[dfs.Path]bool{}
	for _, p := range t.order {
		if p.Parent() == dir {
			all[p] = true
		}
	}

	for _, d := range t.dirs {
		if d.Parent() == dir {
			all[d] = true
		}
	}
	return all
}

// WrittenThrough reports whether the file was in the under store when its write was acknowledged.
func (f *File) WrittenThrough() bool {
	return f.WriteType == dfs.WriteThrough || f.WriteType == dfs.WriteCacheThrough
}

// CheckResolved checks that the file system fully matches one of the possible outcomes of d. Call
// it once the cluster is idle. found must report whether a path holds the given file or, if the
// file is nil, whether the path does not exist.
func (t *Tree) CheckResolved(d Indeterminate, found func(dfs.Path, *File) bool) {
	if d.Subtree {
		return
	}

	for _, s := range d.States {
		holds := true
		for _, p := range slices.Sorted(maps.Keys(s)) {
			holds = holds && found(p, s[p])
		}
		if holds {
			return
		}
	}

	t.Log.Report("acknowledged",
		"client %d: %s of %v had an unknown outcome, and the result matches neither the old nor the new state",
		t.Client, d.Op, slices.Sorted(maps.Keys(d.States[0])))
}
