package local

import (
	"context"
	"errors"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/statedir"
	"github.com/forebay/forebay/system/ufs"
)

// directory is an open directory. Its methods take single names and return the system call's error.
type directory struct {
	fd int
	// ancestors identifies this directory and those on the path to it. It is maintained only when
	// symbolic links are followed, to detect cycles.
	ancestors []fileID
}

type fileID struct{ dev, ino uint64 }

func idOf(st *unix.Stat_t) fileID { return fileID{uint64(st.Dev), st.Ino} }

func isDir(st *unix.Stat_t) bool         { return st.Mode&unix.S_IFMT == unix.S_IFDIR }
func isRegular(st *unix.Stat_t) bool     { return st.Mode&unix.S_IFMT == unix.S_IFREG }
func isSymlink(st *unix.Stat_t) bool     { return st.Mode&unix.S_IFMT == unix.S_IFLNK }
func permissions(st *unix.Stat_t) uint32 { return uint32(st.Mode) & 0o7777 }

// purpose says why a path is being resolved.
type purpose int

const (
	forReading  purpose = iota
	forWriting          // refused if the store follows symbolic links
	forCreating         // like forWriting, and creates missing directories
)

// openParent opens the directory that contains path and returns it with the last component. For the
// root it returns the root and ".". The caller closes the directory.
func (s *Store) openParent(ctx context.Context, op, path string, why purpose) (directory, string, error) {
	if err := ufs.CheckPath(op, path); err != nil {
		return directory{}, "", err
	}
	if err := ctx.Err(); err != nil {
		return directory{}, "", dfs.Wrap(err, op, path)
	}
	if s.follow && why != forReading {
		return directory{}, "", dfs.Errorf(dfs.ReadOnly, op, path, "a mount with %s is read-only",
			ufs.OptionFollowSymlinks)
	}

	if why == forCreating {
		if err := checkNoMarker(op, path); err != nil {
			return directory{}, "", err
		}
	}

	dir, err := s.openRoot(op)
	if err != nil || path == "" {
		return dir, ".", err
	}

	for rest := path; ; {
		name, below, more := strings.Cut(rest, "/")
		if !more && why != forReading && dir.isPrivate(name) {
			dir.close()
			return directory{}, "", convert(statedir.ErrPrivate, op, path)
		}
		if !more {
			return dir, name, nil
		}

		next, err := dir.child(name, s.follow)
		if notExist(err) && why == forCreating {
			if err = dir.mkdir(name, ufs.Attributes{Mode: 0o755}); err == nil {
				next, err = dir.child(name, false)
			}
		}

		dir.close()
		if why == forReading && errors.Is(err, statedir.ErrPrivate) {
			err = unix.ENOENT // A sync then forgets what it has loaded before the mark.
		}
		if err != nil {
			return directory{}, "", convert(err, op, path)
		}
		dir, rest = next, below
	}
}

func (d directory) close() { _ = unix.Close(d.fd) }

// ignoringEINTR calls f until it returns an error other than EINTR, which network and FUSE file
// systems return when the Go runtime signals the thread.
func ignoringEINTR(f func() error) error {
	for {
		if err := f(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func (d directory) open(name string, flags int, mode uint32) (fd int, err error) {
	err = ignoringEINTR(func() error {
		fd, err = unix.Openat(d.fd, name, flags|unix.O_CLOEXEC, mode)
		return err
	})
	return fd, err
}

// openChild is like child, but ignores marks.
func (d directory) openChild(name string, follow bool) (directory, error) {
	if !follow {
		fd, err := d.open(name, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
		return directory{fd: fd}, err
	}

	fd, err := d.open(name, unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return directory{}, err
	}

	child := directory{fd: fd}
	st, err := child.lstat(".")
	if err == nil && name != "." && d.hasAncestor(st) {
		err = unix.ELOOP
	}
	if err != nil {
		child.close()
		return directory{}, err
	}

	child.ancestors = append(slices.Clip(d.ancestors), idOf(st))
	return child, nil
}

func (d directory) hasAncestor(st *unix.Stat_t) bool { return slices.Contains(d.ancestors, idOf(st)) }

func (d directory) stat(name string, flags int) (*unix.Stat_t, error) {
	st := new(unix.Stat_t)
	return st, ignoringEINTR(func() error { return unix.Fstatat(d.fd, name, st, flags) })
}

func (d directory) lstat(name string) (*unix.Stat_t, error) {
	return d.stat(name, unix.AT_SYMLINK_NOFOLLOW)
}

func fstat(fd int) (*unix.Stat_t, error) {
	st := new(unix.Stat_t)
	return st, ignoringEINTR(func() error { return unix.Fstat(fd, st) })
}

func (d directory) readlink(name string) (string, error) {
	buf := make([]byte, dfs.MaxLinkBytes)
	n, err := unix.Readlinkat(d.fd, name, buf)
	if err != nil {
		return "", err
	}
	return string(buf[:n]), nil
}

// names returns all names in the directory, sorted.
func (d directory) names() ([]string, error) {
	fd, err := d.open(".", unix.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), ".")
	defer func() { _ = f.Close() }()
	names, err := f.Readdirnames(-1)
	slices.Sort(names)
	return names, err
}

// sync makes the directory's entries durable.
func (d directory) sync() error { return ignoringEINTR(func() error { return unix.Fsync(d.fd) }) }

// mkdir durably creates the subdirectory name. An existing directory is left unchanged, and is
// EEXIST if a.Exclusive is set.
func (d directory) mkdir(name string, a ufs.Attributes) error {
	err := unix.Mkdirat(d.fd, name, 0o700|a.Mode&0o777)
	if errors.Is(err, unix.EEXIST) {
		switch st, err := d.lstat(name); {
		case err != nil:
			return err
		case !isDir(st):
			return unix.ENOTDIR
		case a.Exclusive:
			return unix.EEXIST
		}
		return nil
	} else if err != nil {
		return err
	}

	made, err := d.child(name, false)
	if err != nil {
		return err
	}
	defer made.close()

	st, err := fstat(made.fd)
	if err != nil {
		return err
	}

	uid, gid := knownIDs(a.Owner, a.Group)
	if err := chownIfPermitted(func(uid, gid int) error {
		return unix.Fchown(made.fd, uid, gid)
	}, uid, gid); err != nil {
		return err
	}

	if a.Mode != 0 || a.Owner != "" {
		// Keep the setgid bit that the directory inherited from its parent.
		if err := unix.Fchmod(made.fd, a.Mode&0o7777|permissions(st)&modeSetGID); err != nil {
			return err
		}
	}
	return d.sync()
}

// lacksExclusiveRename reports whether an error of renameExclusive means that the file system does
// not implement it.
func lacksExclusiveRename(err error) bool {
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.ENOTSUP)
}

// renameNoReplace renames an entry of d and moves it to the directory target. The arguments from
// and to are the old and the new name. It fails with EEXIST if the new name exists.
func (d directory) renameNoReplace(from string, target directory, to string) error {
	err := renameExclusive(d.fd, from, target.fd, to)
	if !lacksExclusiveRename(err) {
		return err
	}

	// NFS has no RENAME_NOREPLACE, but link(2) is exclusive there.
	if err = unix.Linkat(d.fd, from, target.fd, to, 0); err == nil {
		return unix.Unlinkat(d.fd, from, 0)
	} else if !refused(err) {
		return err
	}

	// Hard links are not possible for directories or on some file systems. Check the target and
	// then rename, which is not atomic.
	if _, err := target.lstat(to); err == nil {
		return unix.EEXIST
	} else if !notExist(err) {
		return err
	}
	return unix.Renameat(d.fd, from, target.fd, to)
}
