package dfs

import (
	"strings"
	"unicode/utf8"
)

// Limits in bytes, chosen so that every POSIX name is valid. MaxPathBytes exceeds POSIX's 4096
// bytes, because POSIX also allows a relative path of that length, and its absolute form is longer.
const (
	MaxNameBytes = 255
	MaxLinkBytes = 4096 // a symbolic link's target must be shorter than this
	MaxPathBytes = 2 * MaxLinkBytes
)

// Path is a clean absolute path: it begins with "/" and has no trailing slash and no empty, "." or
// ".." component. Use ParsePath to validate external input.
type Path string

// Root is the root directory.
const Root Path = "/"

// ParsePath validates text and removes repeated and trailing slashes. It rejects ".." rather than
// resolving it, because the result would depend on symbolic links. Names must be valid UTF-8
// without NUL.
//
// It returns NameTooLong if a name or the path exceeds its limit, and InvalidArgument for other
// errors.
func ParsePath(text string) (Path, error) {
	if isClean(text) {
		return Path(text), nil
	}
	if !strings.HasPrefix(text, "/") {
		return "", Errorf(InvalidArgument, "parse path", text, "it is not absolute: begin it with /")
	}

	var parts []string
	for part := range strings.SplitSeq(text, "/") {
		if part == "" {
			continue
		}
		if err := CheckName(part); err != nil {
			return "", Errorf(KindOf(err), "parse path", clip(text), "%s", DetailOf(err))
		}
		parts = append(parts, part)
	}

	clean := "/" + strings.Join(parts, "/")
	if len(clean) > MaxPathBytes {
		return "", Errorf(NameTooLong, "parse path", clip(text), "%d bytes, the limit is %d", len(clean), MaxPathBytes)
	}
	return Path(clean), nil
}

// isClean reports whether text is already a valid Path, without allocating.
func isClean(text string) bool {
	if len(text) < 2 || text[0] != '/' || len(text) > MaxPathBytes || !utf8.ValidString(text) {
		return false
	}

	for rest := text[1:]; ; {
		name, after, more := strings.Cut(rest, "/")
		if name == "" || name == "." || name == ".." || len(name) > MaxNameBytes || strings.IndexByte(name, 0) >= 0 {
			return false
		}
		if !more {
			return true
		}
		rest = after
	}
}

// MustPath is like ParsePath but panics if text is invalid.
func MustPath(text string) Path {
	p, err := ParsePath(text)
	if err != nil {
		panic(err)
	}
	return p
}

// CheckName returns an error, as ParsePath does, if name is not a valid path component.
func CheckName(name string) error {
	switch {
	case name == "" || name == "." || name == "..":
		return Errorf(InvalidArgument, "check name", name, "%q cannot be a name here: give the path without it", name)
	case len(name) > MaxNameBytes:
		return Errorf(NameTooLong, "check name", clip(name), "a name of %d bytes, the limit is %d",
			len(name), MaxNameBytes)
	case strings.IndexByte(name, 0) >= 0 || strings.IndexByte(name, '/') >= 0:
		return Errorf(InvalidArgument, "check name", name, "a name cannot contain NUL or /")
	case !utf8.ValidString(name):
		return Errorf(InvalidArgument, "check name", clip(name),
			"the name is not valid UTF-8: rename it to UTF-8 first")
	}
	return nil
}

// clip shortens s for use in an error message.
func clip(s string) string {
	const limit = 120
	if len(s) <= limit {
		return s
	}
	return s[:limit] + "..."
}

// IsRoot reports whether p is "/".
func (p Path) IsRoot() bool { return p == Root }

// String returns p as a string.
func (p Path) String() string { return string(p) }

// Name returns the last component, or "" for the root.
func (p Path) Name() string { return string(p[strings.LastIndexByte(string(p), '/')+1:]) }

// Parent returns p without its last component. The root is its own parent.
func (p Path) Parent() Path {
	i := strings.LastIndexByte(string(p), '/')
	if i <= 0 {
		return Root
	}
	return p[:i]
}

// Join appends name, which must be valid (see CheckName).
func (p Path) Join(name string) Path {
	if p.IsRoot() {
		return Path("/" + name)
	}
	return p + "/" + Path(name)
}

// Components returns the names in p, starting at the root.
func (p Path) Components() []string {
	if p.IsRoot() {
		return nil
	}
	return strings.Split(string(p[1:]), "/")
}

// Depth returns the number of components.
func (p Path) Depth() int {
	if p.IsRoot() {
		return 0
	}
	return strings.Count(string(p), "/")
}

// Contains reports whether q is p or a descendant of p.
func (p Path) Contains(q Path) bool {
	return p.IsRoot() || p == q || (len(q) > len(p) && q[len(p)] == '/' && q[:len(p)] == p)
}

// Relative returns q relative to p, or "" if they are equal. p must contain q.
func (p Path) Relative(q Path) string {
	if p == q {
		return ""
	}
	if p.IsRoot() {
		return string(q[1:])
	}
	return string(q[len(p)+1:])
}
