package oracle

import (
	"fmt"
	"maps"
	"slices"

	"github.com/forebay/forebay/system/dfs"
)

// Entry is the expected state of a file, a symbolic link or an empty directory.
type Entry struct {
	Content
	Symlink   string // the target, if the entry is a link
	Dir       bool
	Mode      uint32 // 0 if it is unknown
	WriteType dfs.WriteType
	// Replaced is what a queued file was moved over. A bucket keeps that until the upload.
	Replaced Content
}

// IsStored reports whether the under store must have the entry.
func (e Entry) IsStored() bool {
	return e.WriteType == dfs.WriteThrough || e.WriteType == dfs.WriteCacheThrough
}

// Entries is the expected state of a tree. It omits directories that have entries.
type Entries map[dfs.Path]Entry

// Below returns the sorted paths at and below dir.
func (es Entries) Below(dir dfs.Path) []dfs.Path {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(es)), func(p dfs.Path) bool { return !dir.Contains(p) })
}

// Without returns a copy that lacks the tree at dir.
func (es Entries) Without(dir dfs.Path) Entries {
	return es.Change(dir, func(Entry) (Entry, bool) { return Entry{}, false })
}

// Change returns a copy in which change has replaced or dropped each entry at and below dir.
func (es Entries) Change(dir dfs.Path, change func(Entry) (_ Entry, keep bool)) Entries {
	result := maps.Clone(es)
	for _, p := range es.Below(dir) {
		if e, keep := change(es[p]); keep {
			result[p] = e
		} else {
			delete(result, p)
		}
	}
	return result
}

// Copy returns a copy in which the tree at to also has the entries of the tree at from.
func (es Entries) Copy(from, to dfs.Path) Entries {
	result := maps.Clone(es)
	for _, p := range es.Below(from) {
		e, target := es[p], renamedPath(p, from, to)
		if e.WriteType == dfs.WriteAsyncThrough {
			e.Replaced = es[target].Content
		}
		result[target] = e
	}
	return result
}

// Found is an entry as the namespace or an under store shows it.
type Found struct {
	Data    []byte
	Symlink string
	Dir     bool
	Mode    uint32 // 0 if it is unknown
	// Lost is set if a fault has destroyed the data, which then matches any file that is not
	// stored.
	Lost bool
}

// String describes the entry in a violation.
func (f Found) String() string {
	switch {
	case f.Dir:
		return "a directory"
	case f.Symlink != "":
		return "a link to " + f.Symlink
	case f.Lost:
		return "lost"
	}
	return fmt.Sprintf("a file with %d bytes and the mode %o", len(f.Data), f.Mode)
}

func (f Found) matches(e Entry) bool {
	switch {
	case f.Dir || e.Dir || f.Symlink != "" || e.Symlink != "":
		return f.Dir == e.Dir && f.Symlink == e.Symlink
	case f.Lost:
		return !e.IsStored()
	}
	return e.FirstMismatch(f.Data, 0, e.Size) < 0
}

// Outcomes checks a tree after a change that consists of many steps, such as a job. A change that
// has succeeded has one possible outcome. One that has failed or met another writer has several,
// and may have stopped anywhere between them. So each path must be as in one of the outcomes, and a
// file that all outcomes have must be at one of its paths.
type Outcomes struct {
	Log      *Log
	Change   string // describes the change in violations
	Possible []Entries
}

// CheckNamespace checks what a client has found in the whole tree.
func (o Outcomes) CheckNamespace(found map[dfs.Path]Found) {
	o.check("the namespace", found, func(Entry) bool { return true })
}

// CheckStores checks what the under stores have. They may lack directories, and files that are not
// stored.
func (o Outcomes) CheckStores(found map[dfs.Path]Found) {
	o.check("the under store", found, func(e Entry) bool { return e.IsStored() && !e.Dir })
}

func (o Outcomes) check(where string, found map[dfs.Path]Found, required func(Entry) bool) {
	paths := slices.Collect(maps.Keys(found))
	for _, es := range o.Possible {
		paths = slices.AppendSeq(paths, maps.Keys(es))
	}
	slices.Sort(paths)

	for _, p := range slices.Compact(paths) {
		f, exists := found[p]
		allowed := slices.ContainsFunc(o.Possible, func(es Entries) bool {
			e, expected := es[p]
			if !exists || (f.Dir && !e.Dir) { // Directories with entries are not modeled.
				return !expected || !required(e)
			}

			if !required(e) && e.Replaced != (Content{}) && f.matches(Entry{Content: e.Replaced}) {
				return true
			}

			modeKnown := len(o.Possible) == 1 && f.Mode != 0 && e.Mode != 0
			return expected && f.matches(e) && (!modeKnown || f.Mode == e.Mode)
		})

		if !allowed && exists {
			o.Log.Report("trees", "after %s, %s in %s is %v, which no outcome explains", o.Change, p, where, f)
		} else if !allowed {
			o.Log.Report("trees", "after %s, %s lacks %s", o.Change, where, p)
		}
	}

	for _, p := range slices.Sorted(maps.Keys(o.Possible[0])) {
		if e := o.Possible[0][p]; e.Size > 0 && o.mustSurvive(e, required) && !isAnywhere(e, found) {
			o.Log.Report("trees", "after %s, %s has the content of %s at none of its paths", o.Change, where, p)
		}
	}
}

// mustSurvive reports whether each outcome requires the content of e somewhere.
func (o Outcomes) mustSurvive(e Entry, required func(Entry) bool) bool {
	for _, es := range o.Possible {
		has := slices.ContainsFunc(slices.Collect(maps.Values(es)), func(other Entry) bool {
			return other.Content == e.Content && required(other)
		})
		if !has {
			return false
		}
	}
	return true
}

func isAnywhere(e Entry, found map[dfs.Path]Found) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(found)), func(f Found) bool { return f.Lost || f.matches(e) })
}
