package local

import (
	"cmp"
	"context"
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
	"github.com/forebay/forebay/system/ufs"
)

// A file system cannot rename on the condition of what the target is. Forebay's processes therefore
// hold an exclusive flock(2) on a regular file while they replace, rename or remove it, and check
// under that lock that the name still refers to the file. A commit fills a free name by a call that
// fails if the name has been taken. Programs that take no lock are not held back.

// lockTimeout bounds the wait for a lock. Forebay holds one for a few system calls, so a longer
// wait means that another program uses the lock for its own purposes.
const lockTimeout = 2 * time.Second

var lockBackoff = flow.Backoff{Base: 200 * time.Microsecond, Max: 20 * time.Millisecond, Jitter: .5}

// errLocked is the result of a wait for a lock that timed out.
var errLocked = errors.New("another process holds a lock (flock) on the file: try again when it has finished")

// entryLock is a name in a directory, and the lock on the file that it refers to.
type entryLock struct {
	dir  directory
	name string

	st     *unix.Stat_t // what the name refers to; nil if it is free
	fd     int
	locked bool   // fd is open and holds the lock
	alias  string // a temporary hard link through which fd is opened, or ""
}

// withLocks calls change while it holds the locks of the entries, whose st it sets. If change
// returns EEXIST because a free name has been taken, or ufs.ErrHasWriter, it starts again. After
// lockTimeout it calls change without the locks, unless they are required.
func (s *Store) withLocks(ctx context.Context, required bool, change func() error, entries ...*entryLock) error {
	deadline := s.h.Now().Add(lockTimeout)
	for attempt := 1; ; attempt++ {
		late := s.h.Now().After(deadline)
		err := s.lockAll(entries, late && !required)
		if err == nil {
			err = change()
		}
		for _, e := range entries {
			e.unlock()
		}

		written := errors.Is(err, ufs.ErrHasWriter)
		switch {
		case !written && !errors.Is(err, errLocked) && !errors.Is(err, unix.EEXIST):
			return err
		case late && written:
			return ufs.RefuseOverwrite(entries[len(entries)-1].name)
		case late:
			return dfs.Errorf(dfs.Conflict, "lock", entries[0].name, "%v", errLocked)
		}

		if err := lockBackoff.Wait(ctx, s.h, attempt); err != nil {
			return dfs.Wrap(err, "lock", entries[0].name)
		}
	}
}

// lockAll examines the entries and tries to lock them, without waiting.
func (s *Store) lockAll(entries []*entryLock, skipBusy bool) error {
	for i, e := range entries {
		if err := e.examine(); err != nil {
			return err
		}

		sameFile := i > 0 && e.st != nil && entries[0].st != nil && idOf(e.st) == idOf(entries[0].st)
		if e.st == nil || !isRegular(e.st) || sameFile {
			continue
		}

		if e.dir.isNFS() {
			e.addAlias(s.temporaryName())
		}
		if err := e.tryLock(); err != nil && (!skipBusy || !errors.Is(err, errLocked)) {
			return err
		}
	}
	return nil
}

// addAlias tries to give the file a second name, under which it is then locked. An NFS client
// replaces a name that is open in two steps, between which other clients find no file.
func (e *entryLock) addAlias(alias string) {
	dir, err := fstat(e.dir.fd)
	removable := err == nil && (dir.Mode&unix.S_ISVTX == 0 || e.dir.owns(e.name, e.st))
	if removable && unix.Linkat(e.dir.fd, e.name, e.dir.fd, alias, 0) == nil {
		e.alias = alias
	}
}

// examine sets e.st to what the name refers to now.
func (e *entryLock) examine() (err error) {
	if err := e.dir.revalidate(e.name); err != nil {
		return err
	}

	e.st, err = e.dir.lstat(e.name)
	if notExist(err) {
		e.st = nil
		return nil
	}
	return err
}

// tryLock returns errLocked if the file is locked, or was replaced before the lock was granted. It
// succeeds without a lock if this process may not open the file, or the file system has no locks.
func (e *entryLock) tryLock() error {
	err := e.flock(unix.O_RDONLY)
	if errors.Is(err, unix.EBADF) { // NFS grants an exclusive lock only to a writer.
		err = e.flock(unix.O_WRONLY)
	}

	switch {
	case errors.Is(err, unix.EWOULDBLOCK) || notExist(err) || errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ESTALE):
		return errLocked
	case refused(err) || errors.Is(err, unix.ENOLCK) || errors.Is(err, unix.ETXTBSY):
		return nil
	case err != nil:
		return err
	}

	held, err := fstat(e.fd)
	if err != nil {
		return err
	}

	if err := e.examine(); err != nil {
		return err
	}
	if e.st == nil || idOf(e.st) != idOf(held) {
		return errLocked
	}
	return nil
}

func (e *entryLock) flock(access int) error {
	fd, err := e.dir.open(cmp.Or(e.alias, e.name), access|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	if err := ignoringEINTR(func() error { return unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) }); err != nil {
		_ = unix.Close(fd)
		return err
	}

	e.fd = fd
	e.locked = true
	return nil
}

func (e *entryLock) unlock() {
	if e.locked {
		_ = unix.Flock(e.fd, unix.LOCK_UN) // A child process may briefly share the descriptor.
		_ = unix.Close(e.fd)
		e.locked = false
	}

	if e.alias != "" {
		_ = unix.Unlinkat(e.dir.fd, e.alias, 0) // If this fails, a later listing removes it.
		e.alias = ""
	}
}

// MeasureEnforcement implements ufs.Enforcer. It tests whether the file system has locks.
func (s *Store) MeasureEnforcement(ctx context.Context) (ufs.Enforcement, error) {
	const op = "test conditions"
	root, _, err := s.openParent(ctx, op, "", forWriting)
	if err != nil {
		return ufs.Enforcement{}, err
	}
	defer root.close()

	name := s.temporaryName()
	fd, err := root.open(name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
	if err != nil {
		return ufs.Enforcement{}, convert(err, op, s.dir)
	}
	_ = unix.Close(fd)
	defer func() { _ = unix.Unlinkat(root.fd, name, 0) }() // If this fails, a later listing removes the file.

	first := &entryLock{dir: root, name: name}
	second := &entryLock{dir: root, name: name}
	defer first.unlock()
	defer second.unlock()
	if err := first.tryLock(); err != nil {
		return ufs.Enforcement{}, convert(err, op, s.dir)
	}

	e := ufs.Enforcement{Absent: true, Large: true, Target: true, Source: true, Note: "the file system has no locks"}
	if root.nfsOptions().hasLocalLocks() {
		e.Note = "locks apply only to this machine: mount the NFS share without nolock and local_lock"
	} else if errors.Is(second.tryLock(), errLocked) {
		e.Fingerprint = true
		e.Missing = true
		e.Note = "a replacement is atomic only against programs that lock the file with flock, as Forebay does"
	}
	return e, nil
}
