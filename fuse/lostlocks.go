package fuse

import (
	"context"
	"syscall"

	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
)

// This file is about copies that were written under locks which other clients may have had since:
// the masters were out of reach, and gave the locks away, or the copy could not be sent when a lock
// was passed on. Such a copy would undo what others have written.

// checkLocks refuses an opening that has lost a lock, or what it wrote under one. What was written
// before the loss is not sent any more: another client may have the lock, and have written
// something else.
func (f *fileSystem) checkLocks(h *handle) error {
	if h.failed.Load() {
		return syscall.EIO
	}
	by := h.locker.Load()
	if by == nil || !filelock.For(f.c).Lost(by) {
		return nil
	}
	if lost := f.c.Stats().LocksLost; f.lost.Swap(lost) != lost {
		f.o.Log.Error("the masters were out of reach for too long, and the locks of this mount are lost: files that "+
			"were locked answer EIO until they are opened again",
			"file", h.node.name)
	}
	if h.node.content.distrust(filelock.For(f.c).Losses()) {
		f.o.Log.Error("a file was being written under a lock that is lost: it is not sent", "file", h.node.name)
		// Others who have it open are to read what is there; it may take until a master answers.
		go h.node.content.settled(f, h.node)
	}
	return syscall.EIO
}

// lostLocks has programs that lost a lock of a file ask this mount for what they read, which
// refuses them: else they would go on with the kernel's pages.
func (f *fileSystem) lostLocks(n *node) {
	f.dropPages(n)
	n.content.settled(f, n)
}

// distrust keeps the copy from being sent, if it has anything from before the last of so many
// losses; it tells whether that is news.
func (c *content) distrust(losses int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	news := c.dirty && !c.distrusted && c.losses != losses
	c.distrusted = c.distrusted || news
	return news
}

// doubt notes that others may get a lock of the file before they get what was written under it
// here.
func (c *content) doubt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.doubted = c.dirty
}

// settle finds out whether the copy may still be sent, if others may have had a lock of the file
// since it was written. If not, it is set aside, and the file is what the cluster has.
// SessionExpired tells so. mu is held.
//
// It may be sent when nobody has written the file since, and nobody is about to: has a lock of it.
func (c *content) settle(ctx context.Context, f *fileSystem, n *node) error {
	if !c.dirty || n.lockedAs() == nil {
		return nil
	}
	losses := filelock.For(f.c).Losses()
	if !c.distrusted && !c.doubted && c.losses == losses {
		return nil
	}
	for _, h := range f.handles.files() {
		by := h.locker.Load()
		c.distrusted = c.distrusted || h.node == n && by != nil && c.losses != losses && filelock.For(f.c).Lost(by)
	}
	refused := dfs.Errorf(dfs.SessionExpired, "write", n.name,
		"it was written under a lock that is lost, and is kept in the staging folder")
	path, err := f.tree.path(n)
	var s *dfs.FileStatus
	if err == nil {
		s, err = f.c.Stat(ctx, string(path))
	}
	switch {
	case c.distrusted && (err != nil || s.ID != c.status.ID):
		return refused
	case dfs.IsKind(err, dfs.NotFound), err == nil && s.ID != c.status.ID:
		// No lock reaches it any more, and the flush looks for it.
		return nil
	case err != nil:
		return err
	}
	if !c.distrusted && s.Version <= c.status.Version {
		others, err := filelock.For(f.c).LockedByOthers(ctx, path)
		if err != nil {
			return err
		}
		if !others {
			c.doubted, c.losses = false, losses
			return nil
		}
	}
	if s.ID == c.status.ID && s.Version >= c.status.Version { // else the answer was overtaken
		c.setAside(f)
		c.status = s
		go f.dropPages(n) // never under mu: the kernel may wait for a read, and that for mu
	}
	c.distrusted = c.dirty
	return refused
}

// settled is settle for who has nothing to send. It tells whether the copy was set aside.
func (c *content) settled(f *fileSystem, n *node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.settle(context.Background(), f, n) != nil && c.local == nil
}

// dropPages has the kernel forget what it has of a file; one that it has forgotten has nothing.
func (f *fileSystem) dropPages(n *node) {
	if f.server != nil {
		_ = f.server.InodeNotify(n.id, 0, 0)
	}
}

// setAside keeps a copy that must not be sent for people, and has those fail who have written to it
// since it was sent last. The caller says what takes its place. mu is held.
func (c *content) setAside(f *fileSystem) {
	for _, h := range f.handles.files() {
		if &h.node.content == c && h.wrote.Load() == c.copies.Load()+1 {
			f.handles.fail(h)
		}
	}
	c.leave(f, c.status.Name)
	c.copies.Add(1)
	c.given.Store(false)
}

// leave ends a copy that is not in the cluster, and leaves it for people. mu is held.
func (c *content) leave(f *fileSystem, name string) {
	keep := f.staging.keep
	if c.loan != nil && c.loan.taken {
		keep = f.staging.copyOut
		c.loan.taken, c.loan.spoiled = false, true
	}
	kept, err := keep(c.local, c.status.ID, name)
	f.o.Log.Error("what was written to a file is not in the cluster: it was kept here", "file", name, "at",
		kept, "error", err)
	if c.loan == nil || c.local != c.loan.file {
		_ = c.local.Close()
	}
	_ = f.staging.resize(c.status.Length, 0)
	c.local, c.dirty, c.distrusted, c.doubted = nil, false, false, false
	c.cached = dfs.FileVersion{} // the kernel's pages are the copy's, and so is the length that it knows
}

// noteWrite notes who has written to the copy that is not sent yet.
func (h *handle) noteWrite() {
	if next := h.node.content.copies.Load() + 1; h.wrote.Load() != next {
		h.wrote.Store(next)
	}
}
