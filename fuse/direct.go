package fuse

import (
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/dfs"
)

// This file has the kernel write new files into their copies by itself (Options.PassWrites). Such a copy is a loan that is taken over from
// its beginning: passthrough.go and takeover.go hold for it.
//
// INV-10: whoever has locked the content knows of each write that had returned by then. The copy's time is 0 while there is none that this
// process has not seen, and contentLock looks at it.
//
// The kernel holds the file's own lock for each write, and for each request that appends, cuts or allocates: the length does not change under those.

// writesDirectly tells whether an opening may. Who wants each write to be safe needs the cluster for each.
// Appends must be seen here, to be merged with those of other mounts.
func writesDirectly(flags uint32) bool {
	return flags&(syscall.O_DSYNC|syscall.O_DIRECT|syscall.O_APPEND) == 0
}

// lendCopy begins the copy of an empty file as a loan, if it can be one. The content's mu is held, and nobody has the file open.
func (f *fileSystem) lendCopy(n *node, s *dfs.FileStatus) {
	if !f.o.PassWrites || !f.loans.on.Load() || s.Length > 0 || f.staging.used.Load() >= f.staging.limit || !f.loans.add(n, s.File()) {
		return
	}
	l := &loan{taken: true, direct: true, losses: f.c.LockLosses()}
	var err error
	if l.file, err = os.OpenFile(f.staging.dir, os.O_RDWR|unix.O_TMPFILE, 0o600); err != nil {
		f.loans.remove(n)
		return
	}
	if l.learnFileSystem(); undate(l.file) != nil || !f.register(l, int(l.file.Fd())) {
		_ = l.file.Close()
		f.loans.remove(n)
		return
	}
	c := &n.content
	c.loan, c.local, c.status = l, l.file, new(*s)
	c.mu.direct.Store(f)
}

// undate sets a file's time to 0. It waits for a write that is under way, which has dated the file before its bytes are there.
func undate(file *os.File) error {
	return unix.Futimes(int(file.Fd()), make([]unix.Timeval, 2))
}

// noteDirect takes in what the kernel has written since the last time (INV-10). mu is held.
func (c *content) noteDirect(f *fileSystem) {
	if !c.loan.taken || c.loan.torn || c.local == nil {
		return
	}
	losses := c.loan.losses
	c.loan.losses = f.c.LockLosses()
	info, err := c.local.Stat()
	if err == nil && info.ModTime().UnixNano() == 0 {
		return
	}
	if c.track(); !c.dirty {
		c.dirty, c.losses = true, losses
	}
	c.changes.untracked, c.changes.written = true, time.Now()
	c.distrusted = c.distrusted || f.writtenWithoutLock(c.mu.node)
	c.mu.note() // before the only other trace of it is gone
	if err == nil {
		c.status.ModTime, err = info.ModTime(), undate(c.local)
	}
	if err == nil {
		info, err = c.local.Stat()
	}
	if err != nil { // its length is not known, and a part must not be sent for the whole
		c.setAside(f)
		return
	}
	f.staging.used.Add(info.Size() - c.status.Length) // it is too late to refuse
	c.status.Length = info.Size()
}

// writtenWithoutLock tells whether one of a file's writers has lost his lock. The kernel goes on writing for him.
func (f *fileSystem) writtenWithoutLock(n *node) bool {
	return n.lockedAs() != nil && slices.ContainsFunc(f.handles.files(), func(h *handle) bool {
		by := h.locker.Load()
		return h.node == n && h.writes && (h.failed.Load() || by != nil && f.c.LocksLost(by))
	})
}

// overtaken tells whether the kernel has written to the copy since mu was locked.
func (c *content) overtaken() bool {
	if !c.loan.direct || c.loan.torn {
		return false
	}
	info, err := c.local.Stat()
	return err != nil || info.ModTime().UnixNano() != 0
}
