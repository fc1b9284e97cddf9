package fuse

import (
	"context"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/dfs"
)

// This file has hard links. All names of a file that the kernel knows are one node, so that
// programs see at once by each what was written by another. A name that another mount has made
// before this one had heard of any is a node of its own until the kernel forgets it: what is
// written by one of the two is seen by the other as files of other mounts are, by who opens it
// after it was closed.

// What the kernel does with such a node is what it does with any inode of several names: one set of
// pages, one lock, one count of writers. That is what makes `git`, package managers and databases
// find what they expect. The price is a look at the cluster for each opening by such a name, since
// an opening tells of a node and not of the name by which the program came: without it the kernel
// would go on to open what another mount has replaced.

// hooks are all names of a node that is not gone.
func (n *node) hooks() []hook { return append([]hook{n.hook}, n.also...) }

// several tells whether a file has several names, or had and lies at one that the kernel does not
// know.
func (t *tree) several(n *node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	n = n.now()
	return len(n.also) > 0 || n.left != "" || t.linked[n.inode] == n
}

// prefer has a node go by the name that it is surely at, since the cluster has just said so. The
// tree's mu is held.
func (n *node) prefer(at place) {
	for i := range n.also {
		if n.also[i].place() == at {
			n.hook, n.also[i] = n.also[i], n.hook
		}
	}
}

// next tells that the file of n is not at the name that it goes by, and whether it may be at
// another one.
func (t *tree) next(n *node) bool {
	t.mu.Lock()
	defer t.unlock()
	if n = n.now(); len(n.also) > 0 {
		t.takeLocked(n.place())
		return true
	}
	others := n.gone && n.left != ""
	n.left = ""
	t.noteLocked(n)
	return others
}

// nameLocked gives a node one more name, or its first.
func (t *tree) nameLocked(n *node, h hook) {
	if n.gone {
		n.hook, n.gone, n.left = h, false, ""
	} else {
		n.also = append(n.also, h)
	}
	t.hangLocked(n, h)
}

// anotherLocked hangs the node of a file at another of its names; nil: the kernel knows none.
func (t *tree) anotherLocked(inode dfs.InodeID, h hook) *node {
	n := t.linked[inode]
	if n == nil {
		return nil
	}
	if n = n.now(); n.inode != inode || n.lost || n.gone && n.left == "" {
		return nil
	}
	t.nameLocked(n, h)
	return n
}

// link notes one more name of a file, at which nothing else can be by now.
func (t *tree) link(n *node, at place) {
	t.mu.Lock()
	defer t.unlock()
	n.lookups++
	t.noteLocked(n)
	parent := t.nodes[at.parent]
	if n = n.now(); parent == nil || t.places[at] == n {
		return
	}
	t.takeLocked(at)
	t.nameLocked(n, hook{parent, at.name})
	t.linkLocked(n)
}

// linkLocked makes n the node that further names of its file lead to.
func (t *tree) linkLocked(n *node) {
	if before := t.linked[n.inode]; before != nil {
		t.noteLocked(before)
	}
	t.linked[n.inode] = n
}

// Link gives a file one more name, or its first (publish).
func (f *fileSystem) Link(_ <-chan struct{}, input *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	n := f.tree.get(input.Oldnodeid)
	if n == nil {
		return fuse.ENOENT
	}
	path, err := f.tree.child(input.NodeId, name)
	if err != nil {
		return f.statusOf(err)
	}
	at := place{input.NodeId, name}
	if f.tree.inodeOf(n) >= namelessInode {
		if err := f.publishOnce(&input.InHeader, n, path); err != nil {
			return f.statusOf(err)
		}
		f.tree.name(n, at, n.content.last().ID)
	} else {
		from, err := f.tree.path(n)
		if err != nil {
			return f.statusOf(err)
		}
		s, err := f.as(input.Caller).Link(context.Background(), string(from), string(path))
		if err != nil {
			s, err = f.madeBefore(&input.InHeader, path, err, func(s *dfs.FileStatus) bool {
				return f.tree.is(n, s.ID)
			})
		}
		if dfs.IsKind(err, dfs.NoSpace) {
			return fuse.Status(syscall.EMLINK)
		}
		if err != nil {
			return f.statusOf(err)
		}
		f.tree.link(n, at)
		n.content.counted(s)
	}
	f.tree.touch(n, changed)
	s, _, err := f.status(input.Caller, n)
	if err != nil {
		f.tree.forget(n.id, 1)
		return f.statusOf(err)
	}
	out.NodeId = n.id
	out.SetAttrTimeout(f.o.valid)
	f.fill(n, s, &out.Attr)
	return fuse.OK
}

// A program may have the file open whose name went. Its node goes on by another name that the
// kernel knows, or by the path at which the cluster says that the file lies now, so that what is
// written is sent there.

// unname notes that a name went, and what is left of its file; nil: nothing.
func (f *fileSystem) unname(at place, left *dfs.FileStatus) {
	n := f.tree.at(at.parent, at.name)
	if n == nil || left == nil || f.tree.inodeOf(n) != left.ID {
		f.tree.remove(at, "")
		return
	}
	f.tree.remove(at, left.Path)
	n.content.counted(left)
	f.tree.touch(n, changed)
}

// counted notes how many names the file has now, beside what is known of it.
func (c *content) counted(now *dfs.FileStatus) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status != nil && c.status.ID == now.ID {
		s := *c.status
		s.Links = now.Links
		c.status = &s
	}
}

// keepsName tells whether a file will still have a name when one of them goes: then who has it open
// needs nothing of his own.
func (f *fileSystem) keepsName(caller fuse.Caller, n *node) bool {
	if s := n.content.last(); s == nil || s.Links < 2 {
		return false
	}
	s, gone, err := f.status(caller, n)
	return err == nil && !gone && s.Links > 1
}
