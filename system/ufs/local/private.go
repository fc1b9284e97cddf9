package local

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/ufs"
)

// A store never shows Forebay's own directories; see package statedir. Every directory is checked
// after it has been opened, so that also holds for state that appears later.

// child opens the subdirectory name. It fails on a symbolic link unless follow is set, and returns
// statedir.ErrPrivate for one of Forebay's own directories.
func (d directory) child(name string, follow bool) (directory, error) {
	child, err := d.openChild(name, follow)
	if err == nil && statedir.IsMarked(child.fd, ".") {
		child.close()
		return directory{}, statedir.ErrPrivate
	}
	return child, err
}

// checkNoMarker refuses a path with which a user could mark, and so hide, a directory.
func checkNoMarker(op, path string) error {
	for name := range strings.SplitSeq(path, "/") {
		if statedir.IsMarker(name) {
			return dfs.Errorf(dfs.PermissionDenied, op, path, "the name %s is reserved: choose another", name)
		}
	}
	return nil
}

// isPrivate reports whether the entry name is one of Forebay's own directories.
func (d directory) isPrivate(name string) bool {
	st, err := d.lstat(name)
	return err == nil && isDir(st) && statedir.IsMarked(d.fd, name)
}

// checkFollowed refuses the open file or directory fd at path if a symbolic link has led into
// Forebay's state, past the directory with the mark, or into a snapshot repository.
func (s *Store) checkFollowed(fd int, path string, isFile bool) error {
	if !s.follow {
		return nil
	}

	resolved, err := os.Readlink(fmt.Sprint("/proc/self/fd/", fd))
	if err != nil {
		resolved, err = filepath.EvalSymlinks(filepath.Join(s.dir, path))
	}
	if err != nil {
		return err
	}

	if ufs.InRepository(resolved) && !ufs.InRepository(filepath.Join(s.dir, path)) {
		return statedir.ErrPrivate
	}

	if isFile {
		resolved = filepath.Dir(resolved)
	}
	return statedir.Check(resolved)
}
