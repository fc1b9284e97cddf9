package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/ufs"
)

// Create implements ufs.Store. It creates a temporary file in the closest existing ancestor of
// path, so that the file is on the target's file system and inherits the target's group and default
// ACL. The file has mode 0600 until Commit, and has no name if the file system allows that.
func (s *Store) Create(ctx context.Context, path string, o ufs.CreateOptions) (ufs.Writer, error) {
	const op = "create"
	if err := cmp.Or(ufs.CheckFilePath(op, path), o.CheckEncryption(path, dfs.Storage{})); err != nil {
		return nil, err
	}

	dir, err := s.openClosestAncestor(ctx, op, path)
	if err != nil {
		return nil, err
	}

	w := &writer{s: s, ctx: ctx, path: path, dir: dir}
	w.fd, err = s.createUnnamed(dir)
	if err != nil { // NFS, among others, has no unnamed files.
		w.temp = s.temporaryName()
		w.fd, err = dir.open(w.temp, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
	}
	if err != nil {
		dir.close()
		return nil, convert(err, op, path)
	}

	w.f = os.NewFile(uintptr(w.fd), path)
	return w, nil
}

// openClosestAncestor opens the deepest directory above path that can be opened.
func (s *Store) openClosestAncestor(ctx context.Context, op, path string) (directory, error) {
	dir, _, err := s.openParent(ctx, op, "", forWriting)
	if err != nil {
		return directory{}, err
	}

	names := strings.Split(path, "/")
	for _, name := range names[:len(names)-1] {
		next, err := dir.child(name, false)
		if err != nil {
			break // Commit reports the problem, if it remains.
		}
		dir.close()
		dir = next
	}
	return dir, nil
}

func (s *Store) temporaryName() string {
	return fmt.Sprintf("%s%d-%d-%08x", ufs.TempPrefix, os.Getpid(), s.temps.Add(1), s.h.Rand().Uint32())
}

// writer writes to a temporary file, and then gives that file the target's name. It never writes to
// the target itself.
type writer struct {
	s    *Store
	ctx  context.Context
	path string

	dir  directory // directory of the temporary file; open until Commit or Abort
	temp string    // name of the temporary file; empty while it has none
	f    *os.File
	fd   int // descriptor of f

	sealed      bool   // no more data is accepted
	fingerprint string // set by Prepare
	// syncErr is the first fsync failure. It fails all later calls too, because the kernel may drop
	// the unwritten pages and let the next fsync succeed.
	syncErr error
	// uncertain is set once the call that publishes the file has failed in a way that leaves open
	// whether a file server has executed it.
	uncertain bool
	published bool // the file has its name, which may not be durable yet
	done      bool
	// entry describes the file just before it is published. Afterwards another program may change
	// it, and on NFS even make fd stale.
	entry ufs.Entry
}

// Write implements io.Writer. A full disk is NoSpace.
func (w *writer) Write(p []byte) (int, error) {
	if w.sealed {
		return 0, ufs.ErrWriterState("write", w.path)
	}
	if err := w.ctx.Err(); err != nil {
		return 0, dfs.Wrap(err, "write", w.path)
	}
	n, err := w.f.Write(p)
	return n, convert(err, "write", w.path)
}

// Rewrite implements ufs.Writer.
func (w *writer) Rewrite(p []byte, offset int64) error {
	if w.sealed {
		return ufs.ErrWriterState("write", w.path)
	}
	_, err := w.f.WriteAt(p, offset)
	return convert(err, "write", w.path)
}

// Prepare implements ufs.Writer.
func (w *writer) Prepare(ctx context.Context) (string, error) {
	const op = "commit"
	switch {
	case w.done:
		return "", ufs.ErrWriterState(op, w.path)
	case w.fingerprint != "" || w.syncErr != nil:
		return w.fingerprint, w.syncErr
	case ctx.Err() != nil:
		return "", dfs.Wrap(ctx.Err(), op, w.path)
	}

	// The kernel's clock ticks only every few milliseconds, and inode numbers are reused at once.
	// Without a finer time, two quick writes of the same size could get the same fingerprint.
	w.sealed = true
	now := unix.NsecToTimeval(w.s.h.Now().UnixNano())
	_ = unix.Futimes(w.fd, []unix.Timeval{now, now}) // Some file systems do not allow it.

	if err := w.f.Sync(); err != nil {
		w.syncErr = ufs.FinalError(convert(err, op, w.path))
		return "", w.syncErr
	}

	st, err := fstat(w.fd)
	if err != nil {
		return "", convert(err, op, w.path)
	}
	w.fingerprint = mtimeFingerprint(w.path, st)
	return w.fingerprint, nil
}

// Commit implements ufs.Writer.
func (w *writer) Commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	o.Path = cmp.Or(o.Path, w.path)
	e, err := w.commit(ctx, o)
	err = convert(err, "commit", o.Path)
	if !w.done && (w.published || w.uncertain) {
		err = ufs.OutcomeUnknown(err)
	}
	return e, err
}

func (w *writer) commit(ctx context.Context, o ufs.CommitOptions) (ufs.Entry, error) {
	if _, err := w.Prepare(ctx); err != nil {
		return ufs.Entry{}, err
	}

	why := forCreating
	if o.If.Fingerprint != "" {
		why = forWriting // A commit that is refused must not leave directories behind.
	}

	dir, name, err := w.s.openParent(ctx, "commit", o.Path, why)
	if why == forWriting && (notExist(err) || dfs.IsKind(err, dfs.NotDirectory)) {
		return ufs.Entry{}, o.If.Refusal(o.Path)
	} else if err != nil {
		return ufs.Entry{}, err
	}
	defer dir.close()

	if !w.published {
		target := &entryLock{dir: dir, name: name}
		publish := func() error { return w.publish(ctx, target, o) }
		if err := w.s.withLocks(ctx, o.If.Fingerprint != "", publish, target); err != nil {
			return ufs.Entry{}, err
		}
		w.published = true
		_ = w.f.Close() // It is synced. While it is open, other commits would find a writer.
	}

	if err := dir.sync(); err != nil {
		return ufs.Entry{}, err
	}

	w.release()

	// Giving the file its name, and removing its temporary one, have changed its ctime.
	w.entry.ChangeStamp = 0
	if st, err := dir.lstat(name); err == nil && mtimeFingerprint(o.Path, st) == w.fingerprint {
		w.entry.ChangeStamp = changeStamp(o.Path, st)
	}
	return w.entry, nil
}

// publish sets the file's attributes and gives it the name of target, which is locked. It returns
// EEXIST if that name was free and has been taken, and ufs.ErrHasWriter if another program would go
// on writing to the replaced file. It can be repeated after an error.
func (w *writer) publish(ctx context.Context, target *entryLock, o ufs.CommitOptions) error {
	own, err := fstat(w.fd)
	if errors.Is(err, unix.ESTALE) { // Another NFS client has removed the temporary file.
		return ufs.CannotMove(w.path, o.Path)
	} else if err != nil {
		return err
	}

	if target.st != nil && idOf(target.st) == idOf(own) {
		return nil // An earlier attempt has published the file.
	}

	if err := checkReplace(o.Path, target.st, o.If); err != nil {
		return err
	}
	if err := w.setAttributes(target, o); err != nil {
		return err
	}
	if err := w.describe(target.name); err != nil {
		return err
	}

	if target.st != nil && target.dir.hasWriter(target.name) {
		return ufs.ErrHasWriter
	}

	// Check the condition again. On NFS the steps above take several round trips, during which a
	// program that ignores the lock may change the file.
	if o.If.Fingerprint != "" {
		if err := target.examine(); err != nil {
			return err
		}
		if err := checkReplace(o.Path, target.st, o.If); err != nil {
			return err
		}
	}

	if err := ctx.Err(); err != nil {
		return dfs.Wrap(err, "commit", o.Path)
	}

	err = w.giveName(target)
	if errors.Is(err, unix.EXDEV) || notExist(err) {
		// The target is on another file system, or the temporary file's directory was removed.
		return ufs.CannotMove(w.path, o.Path)
	}
	if kind, _ := classify(err); err != nil && (kind == dfs.Unavailable || kind == dfs.UnderStore) {
		w.uncertain = true
	}
	return err
}

// describe sets w.entry.
func (w *writer) describe(name string) error {
	st, err := fstat(w.fd)
	if err != nil {
		return err
	}

	w.entry = w.s.entry(name, w.path, st)
	w.entry.Fingerprint = w.fingerprint
	w.entry.Mode, err = w.s.effectiveMode(w.fd, w.entry.Mode)
	return err
}

// checkReplace returns an error if a commit on the condition c may not replace old, which is nil if
// the path is free.
func checkReplace(path string, old *unix.Stat_t, c ufs.Condition) error {
	const op = "commit"
	if old == nil {
		return c.Check(path, false, "")
	}

	switch err := c.Check(path, true, mtimeFingerprint(path, old)); {
	case err != nil:
		return err
	case isDir(old):
		return dfs.Errorf(dfs.IsDirectory, op, path, "a directory has that name")
	case isSymlink(old):
		return ufs.ErrIsSymlink(op, path)
	case !isRegular(old):
		return errSpecialFile(op, path)
	}
	return nil
}

// setAttributes gives the new file the attributes of the file that it replaces, or else those in o.
func (w *writer) setAttributes(target *entryLock, o ufs.CommitOptions) error {
	if target.st == nil {
		return setNewAttributes(w.fd, ufs.Attributes{Mode: o.Mode, Owner: o.Owner, Group: o.Group}, 0)
	}

	uid, gid := knownIDs(o.Owner, o.Group)
	return keepAttributes(w.fd, target.dir, target.name, target.st, o.Mode, uid, gid)
}

// giveName moves the temporary file to target. It replaces only what target.st describes.
func (w *writer) giveName(target *entryLock) error {
	if target.st == nil && w.temp == "" {
		return target.dir.link(w.fd, target.name)
	} else if target.st == nil {
		_, err := w.dir.renameOrLink(w.temp, target.dir, target.name) // release removes w.temp.
		return err
	}

	if w.temp == "" { // Only rename(2) can replace a file, and it needs a name.
		dir, err := target.dir.child(".", false)
		if err != nil {
			return err
		}
		w.dir.close()
		w.dir = dir

		temp := w.s.temporaryName()
		if err := dir.link(w.fd, temp); err != nil {
			return err
		}
		w.temp = temp
	}
	return unix.Renameat(w.dir.fd, w.temp, target.dir.fd, target.name)
}

// release closes the file, and then removes its temporary name if it still has one. In the other
// order, an NFS client would rename the file to .nfsXXXX.
func (w *writer) release() {
	w.done = true
	w.sealed = true
	_ = w.f.Close()

	if w.temp != "" {
		_ = unix.Unlinkat(w.dir.fd, w.temp, 0) // If this fails, a later listing removes the file.
	}
	w.dir.close()
}

// Abort implements ufs.Writer.
func (w *writer) Abort() {
	if !w.done {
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

	err = dir.mkdir(name, a)
	if errors.Is(err, unix.EEXIST) {
		return ufs.ErrExists(op, path)
	}
	return convert(err, op, path)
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
