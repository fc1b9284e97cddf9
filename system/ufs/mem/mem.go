// Package mem implements an in-memory under store for tests and the simulator. It is also the
// reference model that the conformance suite compares other drivers with.
//
// No call blocks, and the clock is used only for modification times, so the store is deterministic
// in the simulator. Contents are immutable, so a reader keeps the version that it opened. The
// store's size is unbounded.
package mem

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync"
	"time"

	"github.com/tidwall/btree"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
	"github.com/forebay/forebay/system/ufs"
)

// Space is a set of named stores that the nodes in one process share, like buckets. The zero value
// is ready to use. Stores are never removed.
type Space struct {
	mu     sync.Mutex
	stores map[string]*Store
}

// Open returns the named store, creating it on first use. The store uses the clock of the first
// host that opens it.
func (s *Space) Open(h host.Host, name string) *Store {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stores == nil {
		s.stores = map[string]*Store{}
	}
	if s.stores[name] == nil {
		s.stores[name] = New(h)
	}
	return s.stores[name]
}

// Store is an in-memory ufs.Store. It is safe for concurrent use.
type Store struct {
	h  host.Host
	mu sync.Mutex
	// nodes holds every file and directory except the root, indexed by key(path). The parent of
	// every node is a directory node or the root.
	nodes btree.Map[string, *node]
	// version is a counter that makes fingerprints unique.
	version uint64
}

// node is an object, a directory or a symbolic link. Store.mu guards its attributes.
type node struct {
	dir          bool
	data         []byte // immutable, since readers share it
	mode         uint32
	owner, group string
	modTime      time.Time
	fingerprint  string
	symlink      string
}

// New returns an empty store.
func New(h host.Host) *Store { return &Store{h: h} }

// key returns the parent and name of path joined by NUL, so that a directory's children are
// adjacent and sorted by name.
func key(path string) string {
	dir, name := ufs.Split(path)
	return dir + "\x00" + name
}

// get returns the node at path, or nil if path is missing or is the root. s.mu must be held.
func (s *Store) get(path string) *node {
	n, _ := s.nodes.Get(key(path))
	return n
}

// entry returns the ufs.Entry for the node at path.
func (n *node) entry(path string) ufs.Entry {
	_, name := ufs.Split(path)
	return ufs.Entry{Name: name, Dir: n.dir, Size: int64(len(n.data)), ModTime: n.modTime, Mode: n.mode,
		Owner: n.owner, Group: n.group, Fingerprint: n.fingerprint, Symlink: n.symlink}
}

// lookup returns the node at path, or NotFound, or NotDirectory if an ancestor is a file. For the
// root it returns a temporary node. s.mu must be held.
func (s *Store) lookup(op, path string) (*node, error) {
	if err := ufs.CheckPath(op, path); err != nil {
		return nil, err
	}
	if path == "" {
		return &node{dir: true, mode: 0o755}, nil
	}
	if n := s.get(path); n != nil {
		return n, nil
	}

	for dir, _ := ufs.Split(path); dir != ""; dir, _ = ufs.Split(dir) {
		if n := s.get(dir); n != nil && !n.dir {
			return nil, dfs.Errorf(dfs.NotDirectory, op, path, "%q is a file", dir)
		}
	}
	return nil, dfs.Errorf(dfs.NotFound, op, path, "no such path in the store")
}

// Stat implements ufs.Store.
func (s *Store) Stat(ctx context.Context, path string) (ufs.Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.lookup("stat", path)
	if err != nil {
		return ufs.Entry{}, err
	}
	return n.entry(path), ctx.Err()
}

// listPage is the number of entries that List copies per lock acquisition.
const listPage = 1000

// List implements ufs.Store. It may or may not see concurrent changes, and ends with NotFound if
// the directory is removed between pages.
func (s *Store) List(ctx context.Context, dir, after string) iter.Seq2[ufs.Entry, error] {
	return func(yield func(ufs.Entry, error) bool) {
		for {
			entries, err := s.children(dir, after)
			if err == nil {
				err = dfs.Wrap(ctx.Err(), "list", dir)
			}
			if err != nil {
				yield(ufs.Entry{}, err)
				return
			}

			for _, e := range entries {
				if !yield(e, nil) {
					return
				}
			}

			if len(entries) < listPage {
				return
			}
			after = entries[len(entries)-1].Name
		}
	}
}

// children returns the next page of dir's entries. It copies them so that List can yield them
// without holding s.mu, which lets the caller of List use the store meanwhile.
func (s *Store) children(dir, after string) ([]ufs.Entry, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	n, err := s.lookup("list", dir)
	if err != nil {
		return nil, err
	}
	if !n.dir {
		return nil, dfs.Errorf(dfs.NotDirectory, "list", dir, "it is a file")
	}

	var entries []ufs.Entry
	s.ascend(dir, after, func(path string, n *node) bool {
		entries = append(entries, n.entry(path))
		return len(entries) < listPage
	})
	return entries, nil
}

// ascend visits the children of dir whose names are greater than after, in order, until visit
// returns false. s.mu must be held, and visit must not modify the tree.
func (s *Store) ascend(dir, after string, visit func(path string, n *node) bool) {
	prefix := dir + "\x00"
	s.nodes.Ascend(prefix+after, func(k string, n *node) bool {
		name, ours := strings.CutPrefix(k, prefix)
		if !ours || name == after {
			return ours
		}
		return visit(ufs.Join(dir, name), n)
	})
}

// reader reads one version of an object. It ignores Open's context.
type reader struct {
	io.Reader
	fingerprint string
}

func (r reader) Close() error { return nil }

func (r reader) Fingerprint() string { return r.fingerprint }

// Open implements ufs.Store.
func (s *Store) Open(ctx context.Context, path string, offset, length int64) (io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	n, err := s.lookup("open", path)
	if err != nil {
		return nil, err
	}
	if n.dir {
		return nil, dfs.Errorf(dfs.IsDirectory, "open", path, "only objects can be read")
	}
	if n.symlink != "" {
		return nil, ufs.ErrIsSymlink("open", path)
	}
	if offset < 0 || length < 0 {
		return nil, dfs.Errorf(dfs.InvalidArgument, "open", path, "range %d+%d: both must be at least 0",
			offset, length)
	}

	from := min(offset, int64(len(n.data)))
	to := from + min(length, int64(len(n.data))-from)
	return reader{bytes.NewReader(n.data[from:to]), n.fingerprint}, ctx.Err()
}

// Close implements ufs.Store. The contents remain available to other users of the Space.
func (s *Store) Close() error { return nil }

// Mkdir implements ufs.Store. Missing parents get the same mode. Like Remove, Rename and SetAttr,
// it ignores ctx.
func (s *Store) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := ufs.CheckPath("mkdir", path); err != nil {
		return err
	}

	existed := s.get(path) != nil
	if existed && a.Exclusive {
		return ufs.ErrExists("mkdir", path)
	}

	if err := s.mkdir("mkdir", path, a.Mode); err != nil {
		return err
	}
	if n := s.get(path); n != nil && !existed {
		n.owner, n.group = a.Owner, a.Group
	}
	return nil
}

// Symlink implements ufs.Symlinker.
func (s *Store) Symlink(_ context.Context, path, target string, a ufs.Attributes) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := ufs.CheckPath("symlink", path); err != nil {
		return err
	}
	if path == "" || s.get(path) != nil {
		return ufs.ErrExists("symlink", path)
	}

	parent, _ := ufs.Split(path)
	if err := s.mkdir("symlink", parent, 0o755); err != nil {
		return err
	}

	s.nodes.Set(key(path), &node{symlink: target, mode: 0o777, owner: a.Owner, group: a.Group, modTime: s.h.Now()})
	return nil
}

// mkdir creates path and its missing parents with the given mode. After an error it has created
// nothing. s.mu must be held.
func (s *Store) mkdir(op, path string, mode uint32) error {
	if path == "" {
		return nil
	}

	if n := s.get(path); n != nil {
		if !n.dir {
			return dfs.Errorf(dfs.NotDirectory, op, path, "a file of that name exists")
		}
		return nil
	}

	parent, _ := ufs.Split(path)
	if err := s.mkdir(op, parent, mode); err != nil {
		return err
	}

	s.nodes.Set(key(path), &node{dir: true, mode: mode, modTime: s.h.Now()})
	return nil
}

// Remove implements ufs.Store.
func (s *Store) Remove(ctx context.Context, path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	n, err := s.lookup("remove", path)
	switch {
	case err != nil:
		return err
	case path == "":
		return dfs.Errorf(dfs.InvalidArgument, "remove", path,
			"the root cannot be removed: unmount the under store instead")
	case n.dir && s.hasChildren(path):
		return dfs.Errorf(dfs.NotEmpty, "remove", path, "remove its entries first")
	}

	s.nodes.Delete(key(path))
	return nil
}

// hasChildren reports whether the directory at path has entries. s.mu must be held.
func (s *Store) hasChildren(path string) bool {
	found := false
	s.ascend(path, "", func(string, *node) bool { found = true; return false })
	return found
}

// Rename implements ufs.Store. It is atomic, and preserves fingerprints and modification times.
func (s *Store) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err := ufs.CheckRename(from, to); err != nil {
		return err
	}

	n, err := s.lookup("rename", from)
	if err != nil || from == to {
		return err
	}

	target, err := s.lookup("rename", to)
	if err != nil && !dfs.IsKind(err, dfs.NotFound) {
		return err
	}
	if target != nil && o.NoReplace {
		return ufs.ErrExists("rename", to)
	}
	if o.IfReplaces && (target == nil || target.fingerprint != o.Replaces) {
		return o.Condition().Refusal(to)
	}

	if target != nil {
		if err := ufs.CheckReplace(n.dir, target.dir, target.dir && s.hasChildren(to), to); err != nil {
			return err
		}
	}

	parent, _ := ufs.Split(to)
	if err := s.mkdir("rename", parent, 0o755); err != nil {
		return err
	}

	s.move(from, to)
	return nil
}

// move moves from and its descendants to to. s.mu must be held.
func (s *Store) move(from, to string) {
	n := s.get(from)
	s.nodes.Delete(key(from))
	s.nodes.Set(key(to), n)
	if !n.dir {
		return
	}

	var below []string
	s.ascend(from, "", func(path string, _ *node) bool { below = append(below, path); return true })

	for _, path := range below {
		s.move(path, to+path[len(from):])
	}
}

// SetAttr implements ufs.AttrSetter. It accepts any owner and group, and does not change the
// fingerprint.
func (s *Store) SetAttr(
	ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time,
) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	n, err := s.lookup("set attributes", path)
	if err != nil {
		return err
	}

	if mode != nil {
		n.mode = *mode & 0o7777
	}
	if owner != nil {
		n.owner = *owner
	}
	if group != nil {
		n.group = *group
	}
	if modTime != nil {
		n.modTime = *modTime
	}
	return nil
}

// MeasureEnforcement implements ufs.Enforcer.
func (s *Store) MeasureEnforcement(context.Context) (ufs.Enforcement, error) {
	return ufs.Enforcement{
		Absent: true, Fingerprint: true, Missing: true, Large: true, Target: true, Source: true,
	}, nil
}

// Create implements ufs.Store.
func (s *Store) Create(_ context.Context, path string, _ ufs.CreateOptions) (ufs.Writer, error) {
	if err := ufs.CheckFilePath("create", path); err != nil {
		return nil, err
	}
	return &writer{s: s, path: path}, nil
}

// checkReplace returns an error if a commit on the condition c may not replace old, which is nil if
// the path is free.
func checkReplace(path string, old *node, c ufs.Condition) error {
	if old == nil {
		return c.Check(path, false, "")
	}

	switch err := c.Check(path, true, old.fingerprint); {
	case err != nil:
		return err
	case old.dir:
		return dfs.Errorf(dfs.IsDirectory, "commit", path, "a directory has that name")
	case old.symlink != "":
		return ufs.ErrIsSymlink("commit", path)
	}
	return nil
}

// writer buffers an object's content. Commit hands the buffer to the object without copying.
type writer struct {
	ufs.NoSplice
	s           *Store
	path        string
	data        bytes.Buffer
	fingerprint string // set by Prepare
	done        bool
}

// Write implements io.Writer.
func (w *writer) Write(p []byte) (int, error) {
	if w.done || w.fingerprint != "" {
		return 0, ufs.ErrWriterState("write", w.path)
	}
	return w.data.Write(p)
}

// Rewrite implements ufs.Writer.
func (w *writer) Rewrite(p []byte, offset int64) error {
	if w.done || w.fingerprint != "" {
		return ufs.ErrWriterState("write", w.path)
	}
	copy(w.data.Bytes()[offset:], p)
	return nil
}

// Prepare implements ufs.Writer.
func (w *writer) Prepare(ctx context.Context) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", dfs.Wrap(err, "commit", w.path)
	}
	if w.done {
		return "", ufs.ErrWriterState("commit", w.path)
	}

	w.s.mu.Lock()
	defer w.s.mu.Unlock()

	if w.fingerprint == "" {
		w.s.version++
		w.fingerprint = fmt.Sprintf("%d-%d", w.s.version, w.data.Len())
	}
	return w.fingerprint, nil
}

// Commit implements ufs.Writer. It may be repeated after an error, but not after success.
func (w *writer) Commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	if _, err := w.Prepare(ctx); err != nil {
		return ufs.Entry{}, err
	}

	path := cmp.Or(o.Path, w.path)
	if err := ufs.CheckPath("commit", path); err != nil {
		return ufs.Entry{}, err
	}

	w.s.mu.Lock()
	defer w.s.mu.Unlock()

	old := w.s.get(path)
	if err := checkReplace(path, old, o.If); err != nil {
		return ufs.Entry{}, err
	}

	parent, _ := ufs.Split(path)
	if err := w.s.mkdir("commit", parent, 0o755); err != nil {
		return ufs.Entry{}, err
	}

	n := &node{data: w.data.Bytes(), mode: o.Mode & 0o7777, owner: o.Owner, group: o.Group, modTime: w.s.h.Now(),
		fingerprint: w.fingerprint}
	if old != nil {
		n.mode = old.mode & (0o1777 | n.mode)
		n.owner = old.owner
		n.group = old.group
	}

	w.done = true
	w.s.nodes.Set(key(path), n)
	return n.entry(path), nil
}

// Abort implements ufs.Writer.
func (w *writer) Abort() {
	if !w.done {
		w.done, w.data = true, bytes.Buffer{}
	}
}
