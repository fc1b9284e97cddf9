package ufs

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	"github.com/forebay/forebay/system/dfs"
)

// TempPrefix begins the names of objects that are being written or moved. They are hidden from listings, nobody else
// can make them, and the local driver removes those that are a day old.
const TempPrefix = ".forebay-tmp-"

// stagedPrefix begins the names of staged objects. They are in the root of a store if possible; see
// StagingPaths.
const stagedPrefix = TempPrefix + "staged-"

// Staged is the path of an object that is whole and waits to be renamed to where it belongs, or to be removed. It is the one
// path of Forebay's own that a Store takes; no listing shows it. Names with a slash make no such path.
// Only the worker that makes the object knows its name; one that nobody renames is removed as any temporary one is.
func Staged(name string) string { return stagedPrefix + name }

// IsStaged reports whether path is a name from Staged, in the root or in another valid directory.
func IsStaged(path string) bool {
	dir, name := Split(path)
	return strings.HasPrefix(name, stagedPrefix) && dfs.CheckName(name) == nil &&
		(path == name || dir != "" && !strings.Contains(dir, stagedPrefix) && CheckPath("", dir) == nil)
}

// StagingPaths returns the paths at which the staged object name, destined for target, may be: in the
// root, or else in the closest directory above target that the server may write to.
func StagingPaths(name, target string) []string {
	paths := []string{name}
	for dir, _ := Split(target); dir != ""; dir, _ = Split(dir) {
		paths = append(paths, Join(dir, name))
	}
	return paths
}

// CreateStaged creates the staged object name at the first of its StagingPaths where that is
// permitted, and returns that path.
func CreateStaged(ctx context.Context, s Store, name, target string, o CreateOptions) (Writer, string, error) {
	w, rootErr := s.Create(ctx, name, o)
	if _, posix := As[Symlinker](s); !posix || !dfs.IsKind(rootErr, dfs.PermissionDenied) {
		return w, name, rootErr
	}
	for _, path := range StagingPaths(name, target)[1:] {
		if w, err := s.Create(ctx, path, o); !dfs.IsKind(err, dfs.NotFound) && !dfs.IsKind(err, dfs.PermissionDenied) {
			return w, path, err
		}
	}
	return nil, name, rootErr
}

// CheckPath tells whether path is one that a Store takes. Every driver calls it first, so that no path leaves its root.
// A path has no slash at its ends and none doubled, since each name is checked. Names of Forebay's own are
// NotFound, as if there were none, but for staged ones.
func CheckPath(op, path string) error {
	if path == "" || IsStaged(path) {
		return nil
	}
	for name := range strings.SplitSeq(path, "/") {
		if err := dfs.CheckName(name); err != nil {
			return dfs.Wrap(err, op, path)
		}
		if strings.HasPrefix(name, TempPrefix) {
			return dfs.Errorf(dfs.NotFound, op, path, "names that begin with %q are Forebay's own: choose another", TempPrefix)
		}
	}
	return nil
}

// temporaryName matches the names that Forebay gives to its own temporary objects.
var temporaryName = regexp.MustCompile(`^` + regexp.QuoteMeta(TempPrefix) + `(staged-.+|rename|\d+-\d+-[0-9a-f]{8})$`)

// IsTemporary reports whether name belongs to one of Forebay's temporary objects, which listings
// omit. Another program's name that merely starts with TempPrefix is not temporary.
func IsTemporary(name string) bool {
	return strings.HasPrefix(name, TempPrefix) && temporaryName.MatchString(name)
}

// WhyUnmappable returns the reason why a name found in a store cannot be a path component, or "" if
// it can.
func WhyUnmappable(name string) string {
	switch {
	case name == "":
		return "the key has an empty path component"
	case name == "." || name == "..":
		return `the key has a "." or ".." path component`
	case len(name) > dfs.MaxNameBytes:
		return fmt.Sprintf("a name is longer than %d bytes", dfs.MaxNameBytes)
	case dfs.CheckName(name) != nil:
		return "a name contains NUL or is not valid UTF-8"
	case strings.HasPrefix(name, TempPrefix):
		return "names that start with " + TempPrefix + " are reserved"
	}
	return ""
}

// ErrExists returns the error for an exclusive operation that found path occupied.
func ErrExists(op, path string) error {
	return dfs.Errorf(dfs.AlreadyExists, op, path, "the under store already has an entry with this name")
}

// ErrIsSymlink returns the error for an attempt to read or write the content of a symbolic link.
func ErrIsSymlink(op, path string) error {
	return dfs.Errorf(dfs.Conflict, op, path, "the under store has a symbolic link at this path: "+
		"list the directory again with --sync 0s, then use the link's target or remove the link")
}

// Join appends name to dir.
// dir "" is the root, below which the path is the name alone.
func Join(dir, name string) string {
	if dir == "" {
		return name
	}
	return dir + "/" + name
}

// Split cuts the last name off path.
// Of a name at the top the directory is "", the root; of "" both are "".
func Split(path string) (dir, name string) {
	i := strings.LastIndexByte(path, '/')
	if i < 0 {
		return "", path
	}
	return path[:i], path[i+1:]
}

// Inside tells whether path is dir or lies below it.
// Names are compared whole: "ab" is not inside "a". Everything is inside the root, the root itself included.
func Inside(dir, path string) bool {
	return dir == "" || path == dir || (len(path) > len(dir) && path[len(dir)] == '/' && path[:len(dir)] == dir)
}

// CheckRename refuses what no store can do: moving the root, or a directory into itself.
// Renaming a path to itself is no error here: a driver answers whether it exists.
// Each driver calls it before it touches anything, so that all refuse alike.
func CheckRename(from, to string) error {
	for _, p := range []string{from, to} {
		if err := CheckPath("rename", p); err != nil {
			return err
		}
		if p == "" {
			return dfs.Errorf(dfs.InvalidArgument, "rename", from, "the root cannot be moved or replaced")
		}
	}
	if from != to && Inside(from, to) {
		return dfs.Errorf(dfs.InvalidArgument, "rename", from, "%q lies inside it", to)
	}
	return nil
}

// CheckReplace holds a rename onto an existing target to POSIX's rules: object onto object, directory onto an empty one.
// It is for a target that exists; drivers whose system calls do not tell the cases apart ask it first. What a driver
// looked at may change before it acts, so a driver that can leaves the last word to the store.
func CheckReplace(fromDir, toDir, toHasChildren bool, to string) error {
	switch {
	case !fromDir && toDir:
		return dfs.Errorf(dfs.IsDirectory, "rename", to, "an object cannot replace a directory")
	case fromDir && !toDir:
		return dfs.Errorf(dfs.NotDirectory, "rename", to, "a directory cannot replace an object")
	case toHasChildren:
		return dfs.Errorf(dfs.NotEmpty, "rename", to, "the target directory has entries: remove them first")
	}
	return nil
}
