package mem

import (
	"context"
	"time"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Mkdir implements ufs.Store.
// Parents that are missing are made, with the same mode. That it is there already is no error.
//
// Here and in what follows ctx is not looked at: a change of memory waits for nothing, and one that was begun takes
// effect.
func (s *Store) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := ufs.CheckPath("mkdir", path); err != nil {
		return err
	}
	existed := s.get(path) != nil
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

// mkdir makes path and its parents, all with the same mode. The caller holds mu.
//
// The way goes up first and makes directories on its way back, so that an error leaves none behind.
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
// It looks at one level only: a directory with anything in it stays, and NotEmpty says so.
func (s *Store) Remove(ctx context.Context, path string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, err := s.lookup("remove", path)
	switch {
	case err != nil:
		return err
	case path == "":
		return dfs.Errorf(dfs.InvalidArgument, "remove", path, "the root stays: unmount the store instead")
	case n.dir && s.hasChildren(path):
		return dfs.Errorf(dfs.NotEmpty, "remove", path, "remove what it holds first")
	}
	s.nodes.Delete(key(path))
	return nil
}

// hasChildren looks for one. The caller holds mu.
func (s *Store) hasChildren(path string) bool {
	found := false
	s.ascend(path, "", func(string, *node) bool { found = true; return false })
	return found
}

// Rename implements ufs.Store.
// It is one step under the lock: nobody sees half of it.
//
// The object keeps its fingerprint and its time, since its content is the same. Missing parents of the target are made.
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
	if target != nil && target.symlink != "" && ufs.IsStaged(from) {
		return ufs.ErrIsSymlink("rename", to)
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
	if target != nil && ufs.IsStaged(from) {
		n.mode, n.owner, n.group = target.mode&(0o1777|n.mode), target.owner, target.group
	}
	s.move(from, to)
	return nil
}

// move changes the path of from and everything below it. The caller holds mu.
//
// Names are gathered before any is moved: the tree must not change while it is walked.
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

// SetAttr implements ufs.AttrSetter.
// A directory's attributes are kept as an object's are.
// What is nil stays as it is. Nobody checks that owner and group exist anywhere.
//
// The fingerprint stays: it is of the content.
func (s *Store) SetAttr(ctx context.Context, path string, mode *uint32, owner, group *string, modTime *time.Time) error {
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
