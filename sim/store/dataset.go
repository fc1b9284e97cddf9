package store

import (
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/forebay/forebay/system/ufs"
	"github.com/forebay/forebay/workloads/content"
)

// Dataset describes Files generated files of equal size, with PerDir in each directory.
//
// File is a name pattern with one fixed-width number, such as "%06d", so that names sort
// numerically. Dir is a path whose last component may be such a pattern ("train/%04d"); if it is
// not, all files are in one directory and PerDir is ignored. File numbers continue across
// directories.
type Dataset struct {
	Dir    string
	File   string
	Files  int
	PerDir int // 0 means 1000
	Size   int64
}

const defaultPerDir = 1000

// Path returns the path of the i-th file.
func (d Dataset) Path(i int) string {
	dir := d.Dir
	if strings.Contains(dir, "%") {
		dir = fmt.Sprintf(dir, i/d.perDir())
	}
	return ufs.Join(dir, fmt.Sprintf(d.File, i))
}

// Content returns the ID from which the bytes of the i-th file are generated. It is derived from
// the file's path.
func (d Dataset) Content(i int) content.ID { return content.Of("/"+d.Path(i), 0) }

// perDir returns the number of files in each directory but the last.
func (d Dataset) perDir() int {
	if d.PerDir <= 0 {
		return defaultPerDir
	}
	return d.PerDir
}

// pattern is a parsed name pattern.
type pattern struct {
	before, after string
	width         int
}

var numbered = regexp.MustCompile(`^([^%]*)%0([1-9])d([^%]*)$`)

// parsePattern parses a pattern and checks that numbers up to limit fit its width.
func parsePattern(text string, limit int) (pattern, error) {
	m := numbered.FindStringSubmatch(text)
	if m == nil {
		return pattern{},
			fmt.Errorf("%q is not a valid pattern: want a name with one fixed-width number, such as file-%%06d",
				text)
	}

	p := pattern{before: m[1], after: m[3], width: int(m[2][0] - '0')}
	if len(strconv.Itoa(limit)) > p.width {
		return pattern{}, fmt.Errorf("%q is too narrow for the number %d: make it wider", text, limit)
	}
	return p, nil
}

// name returns the name for a number, which must fit the width. It avoids package fmt, because
// listings generate millions of names.
func (p pattern) name(i int) string {
	n := strconv.Itoa(i)
	return p.before + strings.Repeat("0", p.width-len(n)) + n + p.after
}

// index returns the number in name, or -1 if name does not match.
func (p pattern) index(name string) int {
	rest, ok := strings.CutPrefix(name, p.before)
	if !ok {
		return -1
	}

	rest, ok = strings.CutSuffix(rest, p.after)
	if !ok || len(rest) != p.width {
		return -1
	}

	i := 0
	for _, c := range []byte(rest) {
		if c < '0' || c > '9' {
			return -1
		}
		i = i*10 + int(c-'0')
	}
	return i
}

// set is a validated Dataset.
type set struct {
	Dataset
	// parent is the directory that contains the numbered directories or, if there are none, the
	// files.
	parent string
	dirs   pattern // zero if there is only one directory
	file   pattern
}

// content is a faster Dataset.Content that avoids package fmt.
func (s *set) content(i int) content.ID {
	dir := s.parent
	if s.dirs.width > 0 {
		dir = ufs.Join(dir, s.dirs.name(i/s.PerDir))
	}
	return content.Of("/"+ufs.Join(dir, s.file.name(i)), 0)
}

// check validates the dataset and reports all errors at once.
func (d Dataset) check() (*set, error) {
	s := &set{Dataset: d, parent: d.Dir}
	s.PerDir = d.perDir()
	var err error
	if d.Files < 1 || d.Size < 0 {
		err = fmt.Errorf("%d files of %d bytes: want 1 file or more, of 0 bytes or more", d.Files, d.Size)
	}

	limit := max(d.Files-1, 0)
	var wrong error
	s.file, wrong = parsePattern(d.File, limit)
	if wrong != nil {
		err = errors.Join(err, fmt.Errorf("file: %w", wrong))
	}

	if strings.Contains(d.Dir, "%") {
		last := ""
		s.parent, last = ufs.Split(d.Dir)
		s.dirs, wrong = parsePattern(last, limit/s.PerDir)
		if wrong != nil {
			err = errors.Join(err, fmt.Errorf("dir: the last component of %q: %w", d.Dir, wrong))
		}
	} else {
		s.PerDir = max(d.Files, 1)
	}

	if wrong := errors.Join(ufs.CheckPath("declare", s.parent),
		ufs.CheckPath("declare", strings.ReplaceAll(d.File, "%", "0"))); wrong != nil {
		err = errors.Join(err, wrong)
	}
	if err != nil {
		return nil, fmt.Errorf("dataset at %q: %w", d.Dir, err)
	}
	return s, nil
}

// level describes the generated entries of one directory of a dataset. They are the subdirectories
// or the files with the numbers [first, first+count).
type level struct {
	set          *set
	directories  bool
	first, count int
}

// top describes the entries of the dataset's top directory.
func (s *set) top() *level {
	if s.dirs.width == 0 {
		return &level{set: s, count: s.Files}
	}
	return &level{set: s, directories: true, count: (s.Files + s.PerDir - 1) / s.PerDir}
}

// pattern returns the pattern of the level's names.
func (l *level) pattern() pattern {
	if l.directories {
		return l.set.dirs
	}
	return l.set.file
}

// child returns a new node for the generated entry called name, or nil if there is none. The node
// is not kept, so a caller that modifies it must store it in the tree.
func (l *level) child(name string) *node {
	if l == nil {
		return nil
	}
	i := l.pattern().index(name)
	if i < l.first || i >= l.first+l.count {
		return nil
	}
	return l.node(i)
}

// node returns a new node for the entry with number i. A file's fingerprint is derived from its
// content ID, so repeated calls return the same fingerprint.
func (l *level) node(i int) *node {
	if l.directories {
		first := i * l.set.PerDir
		files := &level{set: l.set, first: first, count: min(l.set.PerDir, l.set.Files-first)}
		return &node{dir: true, mode: 0o755, modTime: initialTime, declared: files}
	}
	id := l.set.content(i)
	return &node{id: id, size: l.set.Size, mode: 0o644, modTime: initialTime, fingerprintID: uint64(id)}
}

// after returns the number of the first entry whose name sorts after the given name. That name need
// not match the pattern.
func (l *level) after(name string) int {
	low, high := l.first, l.first+l.count
	for low < high {
		mid := (low + high) / 2
		if l.pattern().name(mid) > name {
			high = mid
		} else {
			low = mid + 1
		}
	}
	return low
}
