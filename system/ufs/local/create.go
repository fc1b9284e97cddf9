package local

import (
	"context"
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Create implements ufs.Store. It creates missing parents immediately, because the temporary file
// must be on the target's file system. The temporary file has mode 0600 until Commit.
func (s *Store) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	const op = "create"
	why := forCreating
	if ufs.IsStaged(path) {
		// Do not create parents here; the master creates them with the right owners and modes.
		why = forWriting
	}

	dir, name, err := s.openParent(ctx, op, path, why)
	if err != nil {
		return nil, err
	}
	defer dir.close()

	w := &writer{s: s, ctx: ctx, path: path, o: o}
	old, err := w.replaced(op, dir, name)
	if err != nil {
		return nil, err
	}

	w.temp = fmt.Sprintf("%s%d-%d-%08x", ufs.TempPrefix, os.Getpid(), s.temps.Add(1), s.h.Rand().Uint32())
	if ufs.IsStaged(path) && old == nil { // A staged object already has a hidden name, so write it in place.
		w.temp = name
	}

	w.fd, err = dir.open(w.temp, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
	if err != nil {
		return nil, convert(err, op, path)
	}

	w.f = os.NewFile(uintptr(w.fd), path)
	w.dir, err = dir.child(".", false)
	if err != nil {
		_ = w.f.Close()
		_ = unix.Unlinkat(dir.fd, w.temp, 0)
		return nil, convert(err, op, path)
	}
	return w, nil
}

// writer writes to a temporary file and then renames that file over the target. The target itself
// is never opened for writing.
type writer struct {
	s    *Store
	ctx  context.Context
	path string
	o    ufs.CreateOptions

	dir  directory // directory of the temporary file; open until Commit or Abort
	temp string
	f    *os.File
	fd   int // descriptor of f
	// syncErr is the first fsync failure. It fails all later commits too, because the kernel may
	// drop the unwritten pages and let the next fsync succeed.
	syncErr error
	done    bool
}

// replaced returns the regular file that the write would replace, or nil if the name is free.
func (w *writer) replaced(op string, dir directory, name string) (*unix.Stat_t, error) {
	old, err := dir.lstat(name)
	switch {
	case notExist(err):
		return nil, nil
	case err != nil:
		return nil, convert(err, op, w.path)
	case w.o.Exclusive:
		return nil, ufs.ErrExists(op, w.path)
	case isDir(old):
		return nil, dfs.Errorf(dfs.IsDirectory, op, w.path, "a directory has that name")
	case isSymlink(old):
		return nil, ufs.ErrIsSymlink(op, w.path)
	case !isRegular(old):
		return nil, errSpecialFile(op, w.path)
	}
	return old, nil
}

// Write implements io.Writer. A full disk is NoSpace.
func (w *writer) Write(p []byte) (int, error) {
	if err := w.ctx.Err(); err != nil {
		return 0, dfs.Wrap(err, "write", w.path)
	}
	n, err := w.f.Write(p)
	return n, convert(err, "write", w.path)
}

// Commit implements ufs.Writer. It resolves the path again, so it fails if the store or a parent
// directory was replaced during the write.
func (w *writer) Commit(ctx context.Context) (ufs.Entry, error) {
	const op = "commit"
	if w.done {
		return ufs.Entry{}, dfs.Errorf(dfs.InvalidArgument, op, w.path, "the writer is already committed or aborted")
	}

	dir, name, err := w.s.openParent(ctx, op, w.path, forWriting)
	if err != nil {
		return ufs.Entry{}, err
	}
	defer dir.close()

	if err := w.publish(dir, name); errors.Is(err, unix.EEXIST) {
		return ufs.Entry{}, ufs.ErrExists(op, w.path)
	} else if err != nil {
		return ufs.Entry{}, convert(err, op, w.path)
	}

	st, err := fstat(w.fd)
	if err != nil {
		return ufs.Entry{}, convert(err, op, w.path)
	}

	w.release()
	return w.s.entry(name, st), nil
}

// publish sets the file's attributes, syncs it, renames it and syncs the directory, in that order.
// It can be repeated after an error.
func (w *writer) publish(dir directory, name string) error {
	if w.temp == name {
		// The name of a staged object need not be durable: if a crash loses it, the master's rename
		// fails and the file is written again.
		return w.finishFile(dir, name, nil)
	}

	own, err := fstat(w.fd)
	if err != nil {
		return err
	}

	if there, err := dir.lstat(name); err == nil && idOf(there) == idOf(own) {
		// An earlier attempt already published the file. If it used link(2), the temporary name
		// still exists.
		_ = unix.Unlinkat(dir.fd, w.temp, 0)
		return dir.sync()
	}

	old, err := w.replaced("commit", dir, name)
	if err != nil {
		return err
	}

	if err := w.finishFile(dir, name, old); err != nil {
		return err
	}

	if w.o.Exclusive {
		err = dir.renameNoReplace(w.temp, dir, name)
	} else {
		err = unix.Renameat(dir.fd, w.temp, dir.fd, name)
	}

	if err != nil {
		return err
	}
	return dir.sync()
}

// finishFile sets the new file's owner and mode and syncs it. If the new file replaces an existing
// one, it gets that file's attributes. The arguments dir and name then locate the existing file,
// and old is its stat result.
func (w *writer) finishFile(dir directory, name string, old *unix.Stat_t) error {
	uid, gid := knownIDs(w.o.Owner, w.o.Group)
	var err error
	if old != nil {
		err = keepAttributes(w.fd, dir, name, old, w.o.Mode, uid, gid)
	} else if err = chownIfPermitted(w.f.Chown, uid, gid); err == nil && (w.o.Mode != 0 || w.o.Owner != "") {
		err = fchmodSafely(w.fd, w.o.Mode, uid, gid)
	}

	if err != nil {
		return err
	}

	if w.syncErr == nil {
		if err := w.f.Sync(); err != nil {
			w.syncErr = convert(err, "commit", w.path)
		}
	}
	return ufs.FinalError(w.syncErr)
}

func (w *writer) release() {
	w.done = true
	_ = w.f.Close()
	w.dir.close()
}

// Abort implements ufs.Writer.
func (w *writer) Abort() {
	if !w.done {
		_ = unix.Unlinkat(w.dir.fd, w.temp, 0) // If this fails, a later listing removes the temporary file.
		w.release()
	}
}

// Mkdir implements ufs.Store. Missing parents get mode 0755.
func (s *Store) Mkdir(ctx context.Context, path string, a ufs.Attributes) error {
	const op = "mkdir"
	dir, name, err := s.openParent(ctx, op, path, forCreating)
	if err != nil {
		return err
	}
	defer dir.close()
	return convert(dir.mkdir(name, a), op, path)
}

// Symlink implements ufs.Symlinker.
func (s *Store) Symlink(ctx context.Context, path, target string, a ufs.Attributes) error {
	const op = "symlink"
	dir, name, err := s.openParent(ctx, op, path, forCreating)
	if err != nil {
		return err
	}
	defer dir.close()

	if err := unix.Symlinkat(target, dir.fd, name); errors.Is(err, unix.EEXIST) {
		return ufs.ErrExists(op, path)
	} else if err != nil {
		return convert(err, op, path)
	}

	uid, gid := knownIDs(a.Owner, a.Group)
	lchown := func(uid, gid int) error { return unix.Fchownat(dir.fd, name, uid, gid, unix.AT_SYMLINK_NOFOLLOW) }
	if err := chownIfPermitted(lchown, uid, gid); err != nil {
		return convert(err, op, path)
	}
	return convert(dir.sync(), op, path)
}
