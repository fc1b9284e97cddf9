package local

import (
	"context"
	"errors"
	"io"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/ufs"
)

// Rename implements ufs.Store.
func (s *Store) Rename(ctx context.Context, from, to string, o ufs.RenameOptions) error {
	const op = "rename"
	if err := ufs.CheckRename(from, to); err != nil {
		return err
	}

	fromDir, fromName, err := s.openParent(ctx, op, from, forWriting)
	if err != nil {
		return err
	}
	defer fromDir.close()

	source, err := fromDir.lstat(fromName)
	if err != nil || from == to {
		return convert(err, op, from)
	}

	toDir, toName, err := s.openParent(ctx, op, to, forCreating)
	if err != nil {
		return err
	}
	defer toDir.close()

	target, err := toDir.lstat(toName)
	switch {
	case err != nil && !notExist(err):
		return convert(err, op, to)
	case err == nil && (!o.NoReplace || o.Resume) && idOf(source) == idOf(target) && isRegular(source) &&
		source.Nlink > 1 &&
		!strings.EqualFold(from, to): // On a case-insensitive file system, such names are the same entry.
		// Source and target are hard links to the same file, in which case rename(2) does nothing,
		// so unlink the source. This also completes an earlier renameNoReplace that stopped between
		// link(2) and unlink(2).
		err = unix.Unlinkat(fromDir.fd, fromName, 0)
	case o.NoReplace:
		if err = fromDir.renameNoReplace(fromName, toDir, toName); errors.Is(err, unix.EEXIST) {
			return ufs.ErrExists(op, to)
		}
	default:
		if err == nil {
			if err := prepareReplace(fromDir, from, source, toDir, to, target); err != nil {
				return err
			}
		}
		if err = unix.Renameat(fromDir.fd, fromName, toDir.fd, toName); errors.Is(err, unix.EEXIST) {
			err = unix.ENOTEMPTY // POSIX allows EEXIST or ENOTEMPTY for a non-empty target directory.
		}
	}

	if errors.Is(err, unix.EXDEV) && ufs.IsStaged(from) {
		return s.copyStaged(ctx, s.entry(fromName, source), from, to, o.NoReplace)
	}
	if err == nil {
		err = toDir.sync()
	}

	fromParent, _ := ufs.Split(from)
	if toParent, _ := ufs.Split(to); err == nil && fromParent != toParent && !ufs.IsStaged(from) {
		err = fromDir.sync()
	}
	return convert(err, op, from)
}

// copyStaged moves a staged object to a target that rename(2) cannot reach, because it is on a
// nested file system or under another project quota.
func (s *Store) copyStaged(ctx context.Context, source ufs.Entry, from, to string, exclusive bool) error {
	r, err := s.Open(ctx, from, 0, source.Size)
	if err != nil {
		return err
	}
	defer func() { _ = r.Close() }()

	w, err := s.Create(ctx, to,
		ufs.CreateOptions{Mode: source.Mode, Owner: source.Owner, Group: source.Group, Exclusive: exclusive})
	if err != nil {
		return err
	}
	defer w.Abort()

	if _, err := io.Copy(w, r); err != nil {
		return err
	}
	if _, err := w.Commit(ctx); err != nil {
		return err
	}

	_ = s.Remove(ctx, from) // If this fails, a later listing removes the staged object.
	return nil
}

// prepareReplace checks that source may replace the existing target. It removes leftover temporary
// files from a target directory, and copies a target file's attributes to a staged source.
func prepareReplace(
	fromDir directory, from string, source *unix.Stat_t, toDir directory, to string, target *unix.Stat_t,
) error {
	const op = "rename"
	_, toName := ufs.Split(to)
	if err := ufs.CheckReplace(isDir(source), isDir(target), false, to); err != nil {
		return err
	}

	switch {
	case isDir(target):
		removeTemporaries(toDir, toName)
	case !isRegular(target) && !isSymlink(target):
		return errSpecialFile(op, to)
	case ufs.IsStaged(from) && isSymlink(target):
		return ufs.ErrIsSymlink(op, to)
	case ufs.IsStaged(from):
		_, fromName := ufs.Split(from)
		fd, err := fromDir.open(fromName, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
		if refused(err) {
			// The staged file's mode does not let this process open it, so it keeps its own
			// attributes.
			return nil
		} else if err != nil {
			return convert(err, op, from)
		}
		defer func() { _ = unix.Close(fd) }()

		return convert(
			keepAttributes(fd, toDir, toName, target, permissions(source), int(source.Uid), int(source.Gid)), op, to)
	}
	return nil
}
