package control

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/moby/sys/mountinfo"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/dfs"
)

// Mount is an entry of the mount table that Forebay serves, or has served.
type Mount struct {
	Point    string
	Source   string
	Owner    int // the user who mounted it
	ReadOnly bool

	device string
	subdir string // the directory of the file system that is at Point; "/" unless it is a bind mount
	shared bool   // mounted with allow_other
}

// Table is a copy of the kernel's mount table. It is not safe for concurrent use.
type Table struct {
	// Mounts are Forebay's mounts, without those that other mounts hide.
	Mounts []*Mount

	ids     map[place]int
	forebay map[int]*Mount    // by ID
	targets map[string]string // caches readLink
	longest int               // the length of the longest mount point, in bytes
}

// place is where a mount is attached. parent is noMount if the table lacks the parent.
type place struct {
	parent int
	point  string
}

const noMount = -1

// ReadTable reads the mount table. It accesses no mount, so it never blocks.
func ReadTable() (*Table, error) {
	entries, err := mountinfo.GetMounts(nil)
	if err != nil {
		return nil, dfs.Errorf(dfs.Unavailable, "read the mount table", "", "%v", err)
	}
	return newTable(entries), nil
}

func newTable(entries []*mountinfo.Info) *Table {
	t := &Table{ids: map[place]int{}, forebay: map[int]*Mount{}, targets: map[string]string{}}
	listed := map[int]bool{}
	for _, e := range entries {
		listed[e.ID] = true
	}

	for _, e := range entries {
		at := place{e.Parent, e.Mountpoint}
		if !listed[e.Parent] || e.Parent == e.ID {
			at.parent = noMount
		}

		t.ids[at] = e.ID
		t.longest = max(t.longest, len(e.Mountpoint))
		if e.FSType == "fuse.forebay" {
			t.forebay[e.ID] = newMount(e)
		}
	}

	for _, e := range entries {
		if m := t.forebay[e.ID]; m != nil && t.Containing(m.Point) == m {
			t.Mounts = append(t.Mounts, m)
		}
	}
	return t
}

func newMount(e *mountinfo.Info) *Mount {
	m := &Mount{Point: e.Mountpoint, Source: e.Source, device: fmt.Sprintf("%d:%d", e.Major, e.Minor), subdir: e.Root}
	m.ReadOnly = strings.HasPrefix(e.VFSOptions+",", "ro,")
	for option := range strings.SplitSeq(e.VFSOptions, ",") {
		if id, ok := strings.CutPrefix(option, "user_id="); ok {
			m.Owner, _ = strconv.Atoi(id) // The kernel prints a number.
		}
		m.shared = m.shared || option == "allow_other"
	}
	return m
}

// Containing returns the mount that has path, or nil if another file system has it. path must be
// absolute and clean, and its directory must have no symbolic links.
func (t *Table) Containing(path string) *Mount {
	id := noMount
	dir := "/"
	for name := range strings.SplitSeq(path, "/") {
		dir = filepath.Join(dir, name)
		if len(dir) > t.longest { // Resolve calls this for every start of a path, so stop early.
			break
		}

		for {
			above, mounted := t.ids[place{id, dir}]
			if !mounted {
				break
			}
			id = above
		}
	}
	return t.forebay[id]
}

// Resolver resolves local paths as the kernel does. The last names of a path need not exist.
type Resolver struct {
	Table *Table
	// Enter is called before each request to a mount, which could block. Its error ends Resolve.
	Enter func(*Mount) error
}

// Resolved is the result of Resolve.
type Resolved struct {
	Path  string // absolute and clean
	Mount *Mount // nil if Path is not under one of Forebay's mounts
	// Entrance is the shortest start of the given path that leads under any of Forebay's mounts, or
	// "" if none does.
	Entrance string
	// Link reports whether the last name was a symbolic link that Resolve has followed.
	Link bool
}

const maxLinks = 40 // as in Linux

// Resolve resolves path. If its last name is a symbolic link, Resolve follows it only if follow
// returns true. follow gets the mount that has the link, or nil, and the link's target.
func (r Resolver) Resolve(path string, follow func(in *Mount, target string) bool) (Resolved, error) {
	at := Resolved{Path: "/"}
	if !filepath.IsAbs(path) {
		dir, err := syscall.Getwd() // os.Getwd would stat the directory.
		if err != nil {
			return at, dfs.Errorf(dfs.NotFound, "resolve", path, "find the working directory: %v", err)
		}
		at.Path = dir
	}

	w := &walk{Resolver: r, given: path, follow: follow}
	names := splitNames(path)
	for i, name := range names {
		var err error
		at.Path, err = w.step(at.Path, name, i == len(names)-1)
		if err != nil {
			return at, err
		}

		if at.Entrance == "" && r.Table.Containing(at.Path) != nil {
			at.Entrance = "/" + strings.Join(names[:i+1], "/")
		}
	}

	at.Mount = r.Table.Containing(at.Path)
	at.Link = w.followedLast
	return at, nil
}

func splitNames(path string) []string {
	return slices.DeleteFunc(strings.Split(path, "/"), func(name string) bool { return name == "" })
}

// walk is the state of one Resolve.
type walk struct {
	Resolver
	given        string
	follow       func(*Mount, string) bool
	links        int
	followedLast bool
}

// step returns the path to which name leads from dir.
func (w *walk) step(dir, name string, last bool) (string, error) {
	path := filepath.Join(dir, name)
	in := w.Table.Containing(path)
	if name == "." || name == ".." || (in != nil && in.Point == path) {
		return path, nil
	}

	if in != nil {
		if err := w.Enter(in); err != nil {
			return "", err
		}
	}

	target := w.Table.readLink(path)
	if target == "" || (last && !w.follow(in, target)) {
		return path, nil
	}

	w.links++
	if w.links > maxLinks {
		return "", dfs.Errorf(dfs.InvalidArgument, "resolve", w.given, "%v", syscall.ELOOP)
	}

	w.followedLast = w.followedLast || last
	if filepath.IsAbs(target) {
		dir = "/"
	}

	names := splitNames(target)
	for i, name := range names {
		var err error
		dir, err = w.step(dir, name, last && i == len(names)-1)
		if err != nil {
			return "", err
		}
	}
	return dir, nil
}

// readLink returns the target of a symbolic link, or "" if path is not known to be one.
func (t *Table) readLink(path string) string {
	target, known := t.targets[path]
	if !known {
		target, _ = os.Readlink(path)
		t.targets[path] = target
	}
	return target
}

// NamespacePath returns the cluster's name for a local path under m. d describes m's daemon.
func (m *Mount) NamespacePath(d Description, local string) string {
	below := filepath.Join(m.subdir, strings.TrimPrefix(local, m.Point))
	return filepath.Join(string(d.Root), inode.Escape(below))
}
