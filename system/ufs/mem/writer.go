package mem

import (
	"bytes"
	"context"
	"fmt"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Create implements ufs.Store.
// Create looks whether path can be made now; Commit looks again. Nothing of the writer is in the store before that.
//
// Two writers of one path do not know of each other: the one that commits last has the object.
func (s *Store) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if path == "" {
		return nil, dfs.Errorf(dfs.IsDirectory, "create", path, "give a name below the root")
	}
	n, err := s.lookup("create", path)
	if err != nil && (!dfs.IsKind(err, dfs.NotFound) || ufs.CheckPath("create", path) != nil) {
		return nil, err
	}
	if err := checkReplace("create", path, n, o); err != nil {
		return nil, err
	}
	return &writer{s: s, path: path, o: o}, nil
}

// checkReplace returns an error if a file created with o may not take the place of old, which is nil
// if the path is free.
func checkReplace(op, path string, old *node, o ufs.CreateOptions) error {
	switch {
	case old == nil:
		return nil
	case o.Exclusive:
		return ufs.ErrExists(op, path)
	case old.dir:
		return dfs.Errorf(dfs.IsDirectory, op, path, "a directory has that name")
	case old.symlink != "":
		return ufs.ErrIsSymlink(op, path)
	}
	return nil
}

// writer gathers the content in memory. One task uses it, so only Commit takes the store's lock.
//
// Its bytes become the object's without a copy, which is why nothing may be written after Commit.
type writer struct {
	s    *Store
	path string
	o    ufs.CreateOptions
	data bytes.Buffer
	done bool
}

// It takes all of p, always: memory is not bounded here, so the store is for tests and for the simulator.
func (w *writer) Write(p []byte) (int, error) { return w.data.Write(p) }

// Commit makes the parents, and looks again at what Create looked at. It may be repeated after an error, and not
// after it has succeeded.
func (w *writer) Commit(ctx context.Context) (ufs.Entry, error) {
	w.s.mu.Lock()
	defer w.s.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return ufs.Entry{}, dfs.Wrap(err, "commit", w.path)
	}
	if w.done {
		return ufs.Entry{}, dfs.Errorf(dfs.InvalidArgument, "commit", w.path, "the writer was committed or aborted before")
	}
	old := w.s.get(w.path)
	if err := checkReplace("commit", w.path, old, w.o); err != nil {
		return ufs.Entry{}, err
	}
	parent, _ := ufs.Split(w.path)
	if err := w.s.mkdir("commit", parent, 0o755); err != nil {
		return ufs.Entry{}, err
	}
	w.done = true
	w.s.version++
	n := &node{data: w.data.Bytes(), mode: w.o.Mode & 0o7777, owner: w.o.Owner, group: w.o.Group, modTime: w.s.h.Now(),
		fingerprint: fmt.Sprintf("%d-%d", w.s.version, w.data.Len())}
	if old != nil {
		n.mode, n.owner, n.group = old.mode&(0o1777|n.mode), old.owner, old.group
	}
	w.s.nodes.Set(key(w.path), n)
	return n.entry(w.path), nil
}

// After a Commit that succeeded it does nothing: the object has the buffer's bytes.
func (w *writer) Abort() {
	if !w.done {
		w.done, w.data = true, bytes.Buffer{}
	}
}
