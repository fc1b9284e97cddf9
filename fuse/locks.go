package fuse

import (
	"context"
	"errors"
	"math"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/dfs"
)

// This file is flock(2) and fcntl(2). The kernel keeps nothing of locks here: each call comes as a
// request, and the client answers most of them from memory (system/client/locks.go). Who gets a
// lock sees what others have written under theirs: it is sent before they can be given to anybody
// else. Locks that are lost are lostlocks.go's.
//
// A file's locks are ended by the kernel's messages that a descriptor was closed (Flush, with the
// process) and that an opening was (Release). Who has opened a file only to read sends no Flush,
// unless the file was locked here before: such a reader's first lock ends with Release.

// GetLk tells who holds a lock that would stand in the way.
func (f *fileSystem) GetLk(_ <-chan struct{}, input *fuse.LkIn, out *fuse.LkOut) fuse.Status {
	h := f.handles.file(input.Fh)
	if h == nil {
		return fuse.EBADF
	}
	r, err := f.lockRequest(h, input)
	if err != nil {
		return f.lockStatus(err)
	}
	holder, err := filelock.For(f.c).Holder(context.Background(), r)
	if err != nil {
		return f.lockStatus(err)
	}
	out.Lk = input.Lk
	if out.Lk.Typ = syscall.F_UNLCK; holder != nil {
		out.Lk = fuse.FileLock{Start: holder.Start, End: holder.End, Typ: syscall.F_RDLCK, Pid: holder.PID}
		if holder.Exclusive {
			out.Lk.Typ = syscall.F_WRLCK
		}
	}
	return fuse.OK
}

// SetLk takes or frees a lock, without waiting for others.
func (f *fileSystem) SetLk(_ <-chan struct{}, input *fuse.LkIn) fuse.Status {
	return f.lock(context.Background(), input, false)
}

// SetLkw waits for a lock, until the program gets a signal.
func (f *fileSystem) SetLkw(cancel <-chan struct{}, input *fuse.LkIn) fuse.Status {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() { // it ends with the request
		select {
		case <-f.gone:
			stop()
		case <-cancel:
			stop()
		case <-ctx.Done():
		}
	}()
	return f.lock(ctx, input, true)
}

// lock takes a lock, or gives one back. A program that waits for one holds a goroutine and nothing
// else: no lock of this package.
//
// What the kernel is told last, it goes by. So a lock that came with the news that what its program
// had written is set aside is given back at once, and the program hears EIO.
func (f *fileSystem) lock(ctx context.Context, input *fuse.LkIn, wait bool) fuse.Status {
	h := f.handles.file(input.Fh)
	if h == nil {
		return fuse.EBADF
	}
	if input.Lk.Typ == syscall.F_UNLCK {
		l := lockOf(input)
		if l.Flock || l.Start == 0 && l.End >= math.MaxInt64 {
			f.noteLocks(h, lockOwner{l.Owner, l.Flock}, false)
		}
		for _, id := range h.node.lockedAs() {
			filelock.For(f.c).Unlock(context.WithoutCancel(ctx), id, l)
		}
		return fuse.OK
	}
	r, err := f.lockRequest(h, input)
	if err != nil {
		return f.lockStatus(err)
	}
	r.Wait, r.Refresh, r.Lost = wait, func() { f.refresh(h.node) }, func() { f.lostLocks(h.node) }
	h.locker.CompareAndSwap(nil, &filelock.Handle{})
	r.By = h.locker.Load()
	h.node.lockAs(r.File)
	if _, err := filelock.For(f.c).Lock(ctx, r); err != nil {
		return f.lockStatus(err)
	}
	if h.failed.Load() { // what it wrote before is not there any more
		filelock.For(f.c).Unlock(context.WithoutCancel(ctx), r.File, r.Lock)
		return fuse.EIO
	}
	f.noteLocks(h, lockOwner{r.Owner, r.Flock}, true)
	return fuse.OK
}

// lockOf is what a request is about.
func lockOf(input *fuse.LkIn) dfs.Lock {
	return dfs.Lock{
		Flock: input.LkFlags&fuse.LK_FLOCK != 0, Exclusive: input.Lk.Typ == syscall.F_WRLCK, Owner: input.Owner,
		PID:   input.Lk.Pid,
		Start: input.Lk.Start, End: input.Lk.End,
	}
}

// lockRequest names the file as the cluster knows it. One that was removed here has no path: only
// programs of this mount can lock it.
func (f *fileSystem) lockRequest(h *handle, input *fuse.LkIn) (filelock.Request, error) {
	n := h.node
	path, err := f.tree.path(n)
	if dfs.IsKind(err, dfs.NotFound) {
		path, err = "", nil
	}
	return filelock.Request{Lock: lockOf(input), File: f.tree.inodeOf(n), Path: path, Sync: func() {
		if err := n.content.send(context.Background(), f, n); err != nil {
			n.content.doubt()
			f.o.Log.Warn("a lock is given to another client, and what was written under it could not be sent", "file",
				n.name, "error", err)
		}
	}}, err
}

// lockStatus is statusOf with the numbers that programs expect of locks.
func (f *fileSystem) lockStatus(err error) fuse.Status {
	switch kind := dfs.KindOf(err); {
	case errors.Is(err, filelock.ErrDeadlock):
		return fuse.Status(syscall.EDEADLK)
	case kind == dfs.Conflict:
		return fuse.EAGAIN
	case kind == dfs.NoSpace:
		return fuse.Status(syscall.ENOLCK)
	case kind == dfs.NotFound:
		return fuse.Status(syscall.ESTALE)
	case kind == dfs.SessionExpired: // the log has it from the next read or write
		return fuse.EIO
	}
	return f.statusOf(err)
}

// refresh has programs that have a file open see what others have written, as if they had opened it
// anew. What was written here and not sent stays, unless others have had a lock of it since.
func (f *fileSystem) refresh(n *node) {
	path, err := f.tree.path(n)
	if err != nil {
		return
	}
	aside := n.content.settled(f, n)
	s, err := f.c.Stat(context.Background(), string(path))
	if err != nil || !f.tree.is(n, s.ID) || !s.Completed {
		return
	}
	if f.collectMapped(n, s); !n.content.follow(f, s) && !aside {
		return
	}
	f.dropPages(n)
	n.content.dropped(s.File())
}

// follow moves the open file to s, a newer version, and reports whether it did. It returns false if
// s is not newer, or if unflushed changes cannot be merged into it.
func (c *content) follow(f *fileSystem, s *dfs.FileStatus) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mergeEarly(f, s) {
		return true
	}
	if c.handles == 0 || c.dirty || c.status.ID != s.ID || c.status.Version >= s.Version {
		return false
	}
	if c.loan != nil {
		caughtUp, err := c.catchUp(f, s)
		if err != nil { // who locks the file must not read what was there before
			f.o.Log.Warn("a file was locked, and what others have written to it cannot be read", "file",
				s.Path, "error", err)
			for _, h := range f.handles.files() {
				if &h.node.content == c {
					f.handles.fail(h)
				}
			}
		}
		return caughtUp && err == nil
	}
	c.holdLocked(f, s)
	c.handles--
	return true
}

// lockedAs returns the inodes on which n holds locks. There can be several after tree.adopt.
func (n *node) lockedAs() []dfs.InodeID {
	if ids := n.locked.Load(); ids != nil {
		return *ids
	}
	return nil
}

// lockAs notes that programs have locks of this inode by the node. They keep them when the node
// comes to stand for another one (tree.adopt), which is why there can be several.
func (n *node) lockAs(id dfs.InodeID) {
	for {
		before := n.locked.Load()
		ids := n.lockedAs()
		if slices.Contains(ids, id) {
			return
		}
		ids = append(slices.Clone(ids), id)
		if n.locked.CompareAndSwap(before, &ids) {
			return
		}
	}
}

// unlockOwner ends the locks of ranges that a process has of a file: it has closed a descriptor of
// it, whichever.
func (f *fileSystem) unlockOwner(h *handle, owner uint64) {
	f.noteLocks(h, lockOwner{id: owner}, false)
	for _, id := range h.node.lockedAs() {
		filelock.For(f.c).UnlockOwner(context.Background(), id, false, owner)
	}
}

// unlockHandle ends the locks that were taken by an opening.
func (f *fileSystem) unlockHandle(h *handle) {
	if by := h.locker.Load(); by != nil {
		for _, id := range h.node.lockedAs() {
			filelock.For(f.c).UnlockAll(context.Background(), id, by)
		}
	}
}
