package local

import (
	"context"
	"errors"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/host/statedir"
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

	if _, err := fromDir.lstat(fromName); err != nil || from == to {
		return convert(err, op, from)
	}

	toDir, toName, err := s.openParent(ctx, op, to, forCreating)
	if err != nil {
		return err
	}
	defer toDir.close()

	source := &entryLock{dir: fromDir, name: fromName}
	target := &entryLock{dir: toDir, name: toName}
	err = s.withLocks(ctx, o.IfReplaces, func() error { return rename(source, target, from, to, o) }, source, target)
	if err == nil {
		err = toDir.sync()
	}

	fromParent, _ := ufs.Split(from)
	if toParent, _ := ufs.Split(to); err == nil && fromParent != toParent {
		err = fromDir.sync()
	}
	return convert(err, op, from)
}

// rename renames the entry source, which has the path from, to target. Both are locked. It returns
// EEXIST if the target was free and has been taken.
func rename(source, target *entryLock, from, to string, o ufs.RenameOptions) error {
	const op = "rename"
	switch {
	case source.st == nil:
		return unix.ENOENT
	case statedir.LeadsToMark(source.st):
		return statedir.ErrPrivate
	case o.IfReplaces && (target.st == nil || mtimeFingerprint(to, target.st) != o.Replaces):
		return o.Condition().Refusal(to)
	case target.st == nil && o.NoReplace:
		linked, err := source.dir.renameOrLink(source.name, target.dir, target.name)
		if linked {
			return unix.Unlinkat(source.dir.fd, source.name, 0)
		}
		return err
	case target.st == nil:
		err := renameExclusive(source.dir.fd, source.name, target.dir.fd, target.name)
		if lacksExclusiveRename(err) { // A link and an unlink would make the rename take two steps.
			return unix.Renameat(source.dir.fd, source.name, target.dir.fd, target.name)
		}
		return err
	}

	// On a case-insensitive file system, names that differ only in case are the same entry.
	hardLinks := idOf(source.st) == idOf(target.st) && isRegular(source.st) && source.st.Nlink > 1 &&
		!strings.EqualFold(from, to)
	if hardLinks && (!o.NoReplace || o.Resume) {
		// rename(2) would do nothing. This also completes an earlier attempt that stopped
		// between link(2) and unlink(2).
		return unix.Unlinkat(source.dir.fd, source.name, 0)
	}
	if o.NoReplace {
		return ufs.ErrExists(op, to)
	}

	if err := ufs.CheckReplace(isDir(source.st), isDir(target.st), false, to); err != nil {
		return err
	}
	if isDir(target.st) {
		_ = removeTemporaries(target.dir, target.name) // The rename reports what remains.
	} else if !isRegular(target.st) && !isSymlink(target.st) {
		return errSpecialFile(op, to)
	} else if isRegular(target.st) && idOf(source.st) != idOf(target.st) && target.dir.hasWriter(target.name) {
		return ufs.ErrHasWriter
	}

	err := unix.Renameat(source.dir.fd, source.name, target.dir.fd, target.name)
	if errors.Is(err, unix.EEXIST) {
		return unix.ENOTEMPTY // POSIX allows EEXIST or ENOTEMPTY for a non-empty target directory.
	}
	return err
}
