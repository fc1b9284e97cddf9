package ops

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/sim/kernel"
	"github.com/forebay/forebay/sim/oracle/filetree"
	"github.com/forebay/forebay/sim/scenario/internal/state"
	"github.com/forebay/forebay/sim/scenario/internal/user"
)

// This file has the operation fuse-tree, and its calls on names and attributes.

const (
	maxTreeCalls = 16 // in one operation
	maxTreeDepth = 3
	// staleLimit is how long a FUSE mount may show old names and attributes.
	staleLimit = 2500 * time.Millisecond
	// anyType is the only name that entries of different types have in turn.
	anyType = "x"
)

// namesByType holds the names for new entries. They are few, so that calls often meet existing
// entries. Some are prefixes of others, sort before a slash, or are not UTF-8.
var namesByType = map[uint32][]string{
	syscall.S_IFREG: {"f", "f0", "f 1", "d.f", "d0f", "f%2F+", "f\xff", anyType},
	syscall.S_IFDIR: {"d", "d0", "d-\xfe", anyType},
	syscall.S_IFLNK: {"l", anyType},
	syscall.S_IFIFO: {"p"},
}

// oldTimesEnd is later than each mtime that a process sets, and earlier than any clock.
var oldTimesEnd = time.Date(1990, 1, 1, 0, 0, 0, 0, time.UTC)

// errTreeFailed ends an operation whose tree no longer matches its model.
var errTreeFailed = errors.New("the tree differs from its model")

// errTreeEnded ends an operation that has made its tree unpredictable on purpose.
var errTreeEnded = errors.New("the tree has no model any more")

// treeUser is a process that uses a tree, and compares each result with the tree's model.
type treeUser struct {
	*process
	tree *state.Tree
}

// treeCalls holds the steps of useTree, with their weights.
var treeCalls = []struct {
	weight int
	do     func(*treeUser) error
}{
	{4, (*treeUser).makeEntry},
	{3, (*treeUser).removeAny},
	{6, (*treeUser).renameAny},
	{4, (*treeUser).statAny},
	{3, (*treeUser).setAttribute},
	{3, (*treeUser).changeXattr},
	{3, (*treeUser).listAny},
	{1, (*treeUser).populate},
	{7, (*treeUser).openAny},
	{1, (*treeUser).openTemporary},
	{12, (*treeUser).changeOpen},
	{4, (*treeUser).readOpen},
	{2, (*treeUser).syncOpen},
	{5, (*treeUser).closeAny},
	{1, (*treeUser).truncatePath},
	{3, (*treeUser).observe},
}

// useTree makes random calls on a tree. Trees and their open files outlive the operation, so that
// they meet faults, background flushes and expired caches.
func (p *process) useTree(context.Context) error {
	t := &treeUser{process: p}
	if err := t.takeTree(); err != nil {
		return err
	}
	defer func() { t.tree.Busy = false }()

	err := t.makeCalls()
	if t.tree.Failed {
		t.abandon()
	}
	if errors.Is(err, errTreeEnded) {
		return nil
	}
	return err
}

// takeTree reserves a tree that is not in use, or creates one.
func (t *treeUser) takeTree() error {
	idle := slices.DeleteFunc(slices.Clone(t.fuse.Trees), func(tree *state.Tree) bool {
		return tree.Busy || tree.Failed || tree.Rests > t.now()
	})
	if tree, ok := user.Choose(t.User, idle); ok {
		t.tree = tree
		t.tree.Busy = true
		t.moveTo(tree.Mount)
		return nil
	}

	const mode = 0o755
	t.tree = &state.Tree{Tree: filetree.New(t.uniqueName("tree"), mode), Mount: t.mount, Busy: true}
	t.fuse.Trees = append(t.fuse.Trees, t.tree)
	return t.expect("mkdir", t.Mkdir(t.tree.Root, mode), nil, t.tree.Root)
}

func (t *treeUser) makeCalls() error {
	var calls []func(*treeUser) error
	for _, c := range treeCalls {
		if t.Rand.IntN(4) > 0 { // Leaving some calls out lets the others build longer chains.
			calls = append(calls, slices.Repeat([]func(*treeUser) error{c.do}, c.weight)...)
		}
	}

	for range min(len(calls), 1+t.Rand.IntN(maxTreeCalls)) {
		call, _ := user.Choose(t.User, calls)
		if err := call(t); err != nil {
			return err
		}
		if t.Rand.IntN(8) == 0 {
			t.think()
		}
	}

	if t.Rand.IntN(8) == 0 && t.Run.LocksExclude() {
		return t.changeMount()
	}
	return nil
}

// abandon closes the files of a tree that has failed.
func (t *treeUser) abandon() {
	for _, d := range t.tree.Open {
		_ = d.Close() // The file still counts as dirty.
	}
	t.tree.Open = nil
}

// changeMount closes all files, and passes the tree to another FUSE mount, whose caches must then
// catch up by themselves.
func (t *treeUser) changeMount() error {
	for len(t.tree.Open) > 0 {
		if err := t.closeAny(); err != nil {
			return err
		}
	}

	for _, p := range t.tree.Paths() {
		t.tree.Get(p).Inode = 0
	}
	t.tree.Mount = t.otherMount()
	t.tree.Rests = t.now() + staleLimit
	return nil
}

// definiteErrors are the errors that describe the tree, and that no fault excuses.
var definiteErrors = []error{
	syscall.ENOENT, syscall.EEXIST, syscall.ENOTEMPTY, syscall.ENOTDIR, syscall.EISDIR, syscall.ENODATA,
	syscall.EINVAL, syscall.ENXIO, syscall.EBADF, syscall.EPERM,
}

// expect compares the result of a call on some paths with the model's. If they differ, the tree
// fails, and expect returns an error.
func (t *treeUser) expect(call string, got, want error, paths ...string) error {
	if errors.Is(got, want) {
		return nil
	}

	if got == nil || slices.Contains(definiteErrors, got) {
		return t.mismatch("%s %q returned %v, want %v", call, paths, got, want)
	}
	t.tree.Fail(paths...)
	return fmt.Errorf("%s %q: %w", call, paths, got)
}

// mismatch reports a violation, unless an expired session may explain it, and returns an error.
func (t *treeUser) mismatch(format string, args ...any) error {
	if !t.Run.MayHaveLostNewFile() {
		t.Run.Violations.Report("posix", "%s: %s", t.process, fmt.Sprintf(format, args...))
	}
	t.tree.Fail(t.tree.Root)
	return errTreeFailed
}

// pick returns a random path whose node is accepted, or false.
func (t *treeUser) pick(accept func(*filetree.Node) bool) (string, bool) {
	return user.Choose(t.User, slices.DeleteFunc(t.tree.Paths(), func(p string) bool { return !accept(t.tree.Get(p)) }))
}

func (t *treeUser) pickDir() string {
	dir, _ := t.pick((*filetree.Node).IsDir)
	return dir
}

// pickName returns a path for an entry of the given type. Only its directory is known to exist.
func (t *treeUser) pickName(fileType uint32) string {
	dir := t.pickDir()
	for strings.Count(dir, "/") >= maxTreeDepth {
		dir = path.Dir(dir)
	}

	name, _ := user.Choose(t.User, namesByType[fileType])
	return path.Join(dir, name)
}

// pickEntry returns a path below the root, which usually exists.
func (t *treeUser) pickEntry() string {
	p, ok := user.Choose(t.User, t.tree.Paths()[1:])
	if !ok || t.Rand.IntN(8) == 0 {
		return t.pickName(syscall.S_IFREG)
	}
	return p
}

func isFileOrDir(n *filetree.Node) bool { return n.IsFile() || n.IsDir() }

// randomMode returns permission bits with which the owner keeps all access.
func (t *treeUser) randomMode() uint32 { return 0o700 | t.Rand.Uint32N(0o100) }

func (t *treeUser) makeEntry() error {
	fileType, _ := user.Choose(t.User, []uint32{
		syscall.S_IFDIR, syscall.S_IFDIR, syscall.S_IFDIR, syscall.S_IFREG, syscall.S_IFLNK, syscall.S_IFIFO,
	})
	return t.create(t.pickName(fileType), fileType)
}

// create adds an entry without opening it.
func (t *treeUser) create(p string, fileType uint32) error {
	n := filetree.NewNode(fileType | t.randomMode())
	var err error
	switch fileType {
	case syscall.S_IFDIR:
		err = t.Mkdir(p, n.Mode&^fileType)
	case syscall.S_IFLNK:
		n.Mode = fileType | 0o777
		n.Data = []byte(t.uniqueName("../\xfftarget"))
		err = t.Symlink(string(n.Data), p)
	default:
		err = t.Mknod(p, n.Mode)
	}
	return t.expect("create", err, t.tree.Add(p, n), p)
}

func (t *treeUser) removeAny() error {
	p := t.pickEntry()
	return t.remove(p, t.tree.Get(p).IsDir())
}

func (t *treeUser) remove(p string, isDir bool) error {
	if isDir {
		return t.expect("rmdir", t.Rmdir(p), t.tree.Remove(p, true), p)
	}
	return t.expect("unlink", t.Unlink(p), t.tree.Remove(p, false), p)
}

// renameAny renames an entry, often one that is open or has an open file below it, and often over
// an open file.
func (t *treeUser) renameAny() error {
	from := t.pickEntry()
	if d, ok := user.Choose(t.User, t.tree.Open); ok && t.tree.PathOf(d.Node) != "" && t.Rand.IntN(2) == 0 {
		from = t.tree.PathOf(d.Node)
		if path.Dir(from) != t.tree.Root && t.Rand.IntN(2) == 0 {
			from = path.Dir(from)
		}
	}

	fileType := uint32(syscall.S_IFREG)
	if n := t.tree.Get(from); n != nil {
		fileType = n.Type()
	}

	to := t.pickName(fileType)
	if d, ok := user.Choose(t.User, t.tree.Open); ok && fileType == syscall.S_IFREG && t.Rand.IntN(2) == 0 {
		to = cmp.Or(t.tree.PathOf(d.Node), to)
	}
	return t.rename(from, to)
}

func (t *treeUser) rename(from, to string) error {
	if filetree.Contains(from, to) || filetree.Contains(to, from) {
		return nil // The kernel alone refuses that.
	}

	var flags uint32
	if t.Rand.IntN(4) == 0 {
		flags = kernel.NoReplace
	}
	return t.expect("rename", t.RenameWith(from, to, flags), t.tree.Rename(from, to, flags != 0), from, to)
}

func (t *treeUser) statAny() error {
	if t.Rand.IntN(8) == 0 {
		return t.stat(t.tree.Root)
	}
	return t.stat(t.pickEntry())
}

// stat checks all that can be read of a path without opening it.
func (t *treeUser) stat(p string) error {
	n := t.tree.Get(p)
	attr, err := t.Stat(p)
	if n == nil {
		return t.expect("stat "+p, err, syscall.ENOENT)
	}
	if err := t.expect("stat "+p, err, nil); err != nil {
		return err
	}
	if err := t.checkAttributes(n, &attr); err != nil {
		return err
	}

	switch {
	case n.Type() == syscall.S_IFLNK:
		target, err := t.Readlink(p)
		if err == nil && target != string(n.Data) {
			return t.mismatch("%q links to %q, want %q", p, target, n.Data)
		}
		return t.expect("readlink "+p, err, nil)
	case isFileOrDir(n) && t.Rand.IntN(2) == 0:
		return t.checkXattrs(p, n)
	}
	return nil
}

func (t *treeUser) checkAttributes(n *filetree.Node, got *fuse.Attr) error {
	p := t.tree.PathOf(n)
	if n.Inode == 0 {
		n.Inode = got.Ino
	}

	switch modTime := got.ModTime(); {
	case got.Mode != n.Mode:
		return t.mismatch("%q has the mode %#o, want %#o", p, got.Mode, n.Mode)
	case !n.IsDir() && got.Size != uint64(len(n.Data)):
		return t.mismatch("%q has %d bytes, want %d", p, got.Size, len(n.Data))
	case n.ModTime.IsZero() && modTime.Before(oldTimesEnd):
		return t.mismatch("%q has changed, but has the old mtime %v", p, modTime.UTC())
	case !n.ModTime.IsZero() && !modTime.Equal(n.ModTime):
		return t.mismatch("%q has the mtime %v, want %v", p, modTime.UTC(), n.ModTime)
	case got.Ino != n.Inode:
		return t.mismatch("the inode number of %q has changed from %d to %d", p, n.Inode, got.Ino)
	case (got.Nlink == 0) != (p == ""):
		return t.mismatch("%q has %d links", p, got.Nlink)
	}
	return nil
}

// pickToChange returns a file or a directory, and often a file that is open.
func (t *treeUser) pickToChange() (string, *filetree.Node) {
	p, _ := t.pick(isFileOrDir)
	if d, ok := user.Choose(t.User, t.tree.Open); ok && t.tree.PathOf(d.Node) != "" && t.Rand.IntN(2) == 0 {
		p = t.tree.PathOf(d.Node)
	}
	return p, t.tree.Get(p)
}

func (t *treeUser) setAttribute() error {
	p, n := t.pickToChange()
	if t.Rand.IntN(2) == 0 {
		mode := t.randomMode()
		n.Mode = n.Type() | mode
		return t.expect("chmod", t.Chmod(p, n.Mode), nil, p)
	}

	n.ModTime = oldTimesEnd.Add(-1 - time.Duration(t.Rand.Int64N(int64(time.Hour))))
	return t.expect("utimens", t.SetModTime(p, n.ModTime), nil, p)
}

// Linux's flags of setxattr(2).
const (
	xattrCreate  = 1
	xattrReplace = 2
)

func (t *treeUser) changeXattr() error {
	p, n := t.pickToChange()
	name, _ := user.Choose(t.User, []string{"user.a", "user.\xff"})
	_, exists := n.Xattrs[name]

	if t.Rand.IntN(3) == 0 {
		delete(n.Xattrs, name)
		err := t.RemoveXattr(p, name)
		if !exists && errors.Is(err, syscall.ENODATA) {
			return nil
		}
		if !exists && t.Run.Faults.Injected == 0 { // A resent request succeeds.
			return t.expect("removexattr", err, syscall.ENODATA, p)
		}
		return t.expect("removexattr", err, nil, p)
	}

	value := t.randomBytes(8 * t.Rand.IntN(3))
	flags, _ := user.Choose(t.User, []uint32{0, xattrCreate, xattrReplace})
	var want error
	switch {
	case exists && flags == xattrCreate:
		value = t.randomBytes(8) // A resent request succeeds if the attribute has its value.
		want = syscall.EEXIST
	case !exists && flags == xattrReplace:
		want = syscall.ENODATA
	default:
		n.Xattrs[name] = string(value)
	}
	return t.expect("setxattr", t.SetXattr(p, name, value, flags), want, p)
}

func (t *treeUser) checkXattrs(p string, n *filetree.Node) error {
	names, err := t.ListXattr(p)
	if err != nil {
		return t.expect("listxattr "+p, err, nil)
	}

	slices.Sort(names)
	if want := slices.Sorted(maps.Keys(n.Xattrs)); !slices.Equal(names, want) {
		return t.mismatch("%q has the extended attributes %q, want %q", p, names, want)
	}

	for _, name := range names {
		value, err := t.GetXattr(p, name)
		if err != nil {
			return t.expect("getxattr "+p, err, nil)
		}
		if !bytes.Equal(value, []byte(n.Xattrs[name])) {
			return t.mismatch("%q of %q is %q, want %q", name, p, value, n.Xattrs[name])
		}
	}
	return nil
}

// observe checks an entry through another FUSE mount, with the calls that are always current.
func (t *treeUser) observe() error {
	p := t.pickEntry()
	n := t.tree.Get(p)
	// That kernel may still know an entry of another type under the same name.
	if slices.Contains(strings.Split(p, "/"), anyType) || !t.Run.LocksExclude() {
		return nil
	}

	other := &treeUser{process: new(*t.process), tree: t.tree}
	other.moveTo(t.otherMount())

	switch {
	case n.IsDir():
		return other.list(p, nil)
	case n == nil:
		_, err := other.readFile(p)
		return other.expect("open "+p, err, syscall.ENOENT)
	case n.IsFile() && !n.Dirty:
		got, err := other.readFile(p)
		if err != nil {
			return other.expect("read "+p, err, nil)
		}
		return other.checkData(n, got)
	}
	return nil
}
