package fuse

import (
	"context"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// This file is about requests that a process took and did not answer before it died. The kernel
// sends them again, and each may have been done wholly, in part or not at all. Most can be done
// twice. For the others it is looked what became of them.
//
// The kernel has held its locks of their files and directories all the time, and had looked at the
// names just before. So what is found is the request's own work, or that of another mount which has
// done the same to the same name in that moment. The two cannot be told apart.

// resentBit is FUSE_UNIQUE_RESEND, in the number of a request.
const resentBit = 1 << 63

func resent(h *fuse.InHeader) bool { return h.Unique&resentBit != 0 }

// requestOf is the same each time that a request is sent.
func requestOf(h *fuse.InHeader) uint64 { return h.Unique &^ resentBit }

// releaseUntold ends what a request had opened before: the kernel never heard of it, and so never
// releases it.
func (f *fileSystem) releaseUntold(h *fuse.InHeader) {
	if !resent(h) {
		return
	}
	for _, id := range f.inherited[requestOf(h)] {
		if f.handles.file(id) != nil {
			f.Release(nil, &fuse.ReleaseIn{Fh: id})
		} else {
			f.ReleaseDir(&fuse.ReleaseIn{Fh: id})
		}
	}
}

// appended is the last request that wrote at the end of a file. The kernel sends one at a time.
type appended struct {
	request uint64
	bytes   int
}

// append writes at the end, once. The request is written down in one change with the length that it
// has led to.
func (c *content) append(f *fileSystem, h *fuse.InHeader, p []byte, kernelEnd int64) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if resent(h) && c.appended.request == requestOf(h) {
		return c.appended.bytes, nil
	}
	n, err := c.writeLocked(context.Background(), f, p, -1)
	if n > 0 {
		c.appended = appended{requestOf(h), n}
		if kernelEnd != c.status.Length-int64(n) { // the kernel has cached the bytes at the wrong offset
			c.outdatePages(f)
		}
	}
	return n, err
}

// lies is the status of an inode if that is at path; else nil.
func (f *fileSystem) lies(ctx context.Context, path dfs.Path, inode dfs.InodeID) *dfs.FileStatus {
	if s, err := f.c.Stat(ctx, string(path)); err == nil && s.ID == inode {
		return s
	}
	return nil
}

// madeBefore is what a request has made itself that was refused since the name is taken; else nil
// and the refusal.
func (f *fileSystem) madeBefore(
	h *fuse.InHeader, path dfs.Path, refusal error, fits func(*dfs.FileStatus) bool,
) (*dfs.FileStatus, error) {
	if !resent(h) || !dfs.IsKind(refusal, dfs.AlreadyExists) {
		return nil, refusal
	}
	s, err := f.as(h.Caller).Stat(context.Background(), string(path))
	if err != nil || !fits(s) {
		return nil, refusal
	}
	return s, nil
}

// newborn tells whether a file is as make leaves it.
func newborn(s *dfs.FileStatus, mode uint32) bool {
	return typeOf(s) == syscall.S_IFREG && s.Completed && s.Length == 0 && s.Mode&0o777 == mode&0o777
}

// removedBefore tells whether the file that a request is to remove has gone from its name. What
// lies there then is somebody else's, and stays.
func (f *fileSystem) removedBefore(h *fuse.InHeader, at place, path dfs.Path) bool {
	if !resent(h) {
		return false
	}
	f.renames.RLock()
	n := f.tree.at(at.parent, at.name)
	s, err := f.as(h.Caller).Stat(context.Background(), string(path))
	done := n == nil || dfs.IsKind(err, dfs.NotFound) || err == nil && !f.tree.is(n, s.ID)
	if done {
		f.tree.unnameBlindly(at)
	}
	f.renames.RUnlock()
	return done
}

// renamedBefore tells whether the file that a request is to move is at its target, and has the tree
// follow.
func (f *fileSystem) renamedBefore(h *fuse.InHeader, source, target place, to dfs.Path) bool {
	if !resent(h) {
		return false
	}
	// Before the question: a close that was sent again as well must not take the file for one that
	// others have moved.
	f.renames.RLock()
	defer f.renames.RUnlock()
	n := f.tree.at(source.parent, source.name)
	if n == nil { // the kernel holds the node, so that the tree has followed already
		return f.tree.at(target.parent, target.name) != nil
	}
	s, err := f.as(h.Caller).Stat(context.Background(), string(to))
	if err != nil || !f.tree.is(n, s.ID) {
		return false
	}
	f.tree.unnameBlindly(target)
	f.tree.move(source, target)
	return true
}

// unnameBlindly takes a name down without the cluster's word of what is left. A file with other
// names may lie at one that nobody knows here: who writes to it must hear that it cannot be sent.
func (t *tree) unnameBlindly(at place) {
	t.mu.Lock()
	defer t.unlock()
	if n := t.takeLocked(at); n != nil && t.linked[n.inode] == n && !n.dir.Load() {
		n.lost = n.gone
	}
}

// publishOnce is publish for a request that may have begun the file before, or sent all of it: then
// it is sent over that.
func (f *fileSystem) publishOnce(h *fuse.InHeader, n *node, path dfs.Path) error {
	as, own := f.as(h.Caller), n.content.last()
	err := n.content.publish(context.Background(), f, as, path)
	begun, err := f.madeBefore(h, path, err, func(s *dfs.FileStatus) bool {
		return !s.IsDir() &&
			(s.Version == 0 && s.Mode == own.Mode || s.Length == own.Length && s.ModTime.Equal(own.ModTime))
	})
	if begun == nil {
		return err
	}
	return n.content.publish(context.Background(), f, as, path, client.WithOverwrite())
}
