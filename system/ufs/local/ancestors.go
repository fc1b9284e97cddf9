package local

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/ufs"
)

// Ancestors implements ufs.Nested. They are those of the root's real path, which a user can take
// whatever directories a symbolic link to it is in.
func (s *Store) Ancestors(context.Context) ([]ufs.Entry, error) {
	const op = "check the directories above"
	path, err := filepath.EvalSymlinks(s.dir)
	if err != nil {
		return nil, convert(err, op, s.dir)
	}

	var ancestors []ufs.Entry
	for path != "/" {
		path = filepath.Dir(path)
		e, err := s.describeAncestor(path)
		if err != nil {
			return nil, convert(err, op, s.dir)
		}
		ancestors = append(ancestors, e)
	}
	return ancestors, nil
}

// describeAncestor returns the entry of the directory with an absolute path, which may be one of
// Forebay's own.
func (s *Store) describeAncestor(path string) (ufs.Entry, error) {
	dir, err := directory{fd: unix.AT_FDCWD}.openChild(path, true)
	if err != nil {
		return ufs.Entry{}, err
	}
	defer dir.close()

	st, err := dir.lstat(".")
	if err != nil {
		return ufs.Entry{}, err
	}

	e := s.entry(".", path, st)
	err = s.addACLs(&e, dir)
	return e, err
}
