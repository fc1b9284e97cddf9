package fuse

import (
	"context"
	"errors"
	"io"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// This file is how the profile Dataset reads. The kernel opens, closes and reads again what it has
// without asking: a file that is in its memory costs what it costs on a local disk.
//
// So this mount hears of no opening at which it could look for a newer version. Instead a node
// stands for one version of a file for ever, and what another client has written since is another
// node, which the kernel finds when it looks the name up again. Who has the file open keeps the
// version that he began with.

// fix ties the content to the version that s tells of, and returns what is known of it; nil when it
// is tied to an older one. An answer that is late, of a version before, changes nothing.
func (c *content) fix(s *dfs.FileStatus) *dfs.FileStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.status == nil || c.status.Version == s.Version && !s.Unreadable:
		c.status = s // another mode or owner; a status that one user may not read stays away from those who may
	case c.status.Version < s.Version:
		return nil
	}
	return c.status
}

// fixed is the status of a file in a data set; nil for everything else.
func (c *content) fixed(p Profile) *dfs.FileStatus {
	if p != Dataset {
		return nil
	}
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.status
}

// unfix ends what reading has opened: the kernel has forgotten the file.
//
// It forgets no file that it still reads from, so that nobody is in the middle of the version that
// is closed.
func (c *content) unfix() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closeRemote()
}

// hidden tells whether a file is not part of a data set yet: nobody would be told, at its opening,
// that its first version is still being written.
func (f *fileSystem) hidden(s *dfs.FileStatus) bool {
	return f.o.Profile == Dataset && !s.IsDir() && !s.Completed && s.Version == 0
}

// readFixed reads from the version that the node stands for. When that is gone the answer is Stale,
// and the kernel forgets the name, so that the next opening finds what is there now.
//
// To tell the kernel that a name is gone takes the directory's lock there. Reads hold none, so that
// it may be done here; in a lookup, which does, the two would wait for each other for ever.
func (f *fileSystem) readFixed(input *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	n := f.tree.get(input.NodeId)
	if n == nil {
		return nil, fuse.EBADF
	}
	if s := n.content.fixed(Dataset); s != nil && input.Offset == 0 &&
		fuseclient.For(f.c).ReadSmallFile(context.Background(), s, buf, func() []*dfs.FileStatus {
			return f.upcoming(n)
		}) {
		n.content.given.Store(true)
		return fuse.ReadResultData(buf[:s.Length]), fuse.OK
	}
	got, err := n.content.readFixed(context.Background(), f.c, buf, int64(input.Offset))
	if dfs.IsKind(err, dfs.Stale) && f.tree.hangs(n) {
		f.tree.lose(n)
		if f.server != nil {
			_ = f.server.EntryNotify(n.parent.id, n.name) // a name that it has forgotten already is as good
		}
	}
	if err != nil {
		return nil, f.statusOf(err)
	}
	return fuse.ReadResultData(buf[:got]), fuse.OK
}

// readFixed is read of one version. A small file is read in one request, and what it takes to do so
// ends with it: a data set has millions of them.
func (c *content) readFixed(ctx context.Context, cl *client.Client, p []byte, offset int64) (int, error) {
	c.mu.RLock()
	status, from := c.status, c.remote
	c.mu.RUnlock()
	if from == nil {
		var err error
		if from, err = cl.OpenStatus(context.WithoutCancel(ctx), status, client.WithThisVersion()); err != nil {
			return 0, err
		}
		if status.Length <= maxTransfer {
			defer from.Close()
		} else {
			from = c.keep(from)
		}
	}
	n, err := from.ReadRange(ctx, p, offset)
	if err == nil || errors.Is(err, io.EOF) {
		err = nil
	}
	if err == nil && !c.given.Load() {
		c.given.Store(true)
	}
	return n, err
}

// keep makes from what all requests read from, unless another one was faster.
func (c *content) keep(from *client.File) *client.File {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.remote != nil {
		_ = from.Close()
	} else {
		c.remote = from
	}
	return c.remote
}

// upcoming returns the files that were listed after n and have been read as often as n.
func (f *fileSystem) upcoming(n *node) (files []*dfs.FileStatus) {
	if !n.content.listed.Load() {
		return nil
	}
	var nodes []*node
	f.tree.after(n.id, 2*fuseclient.MaxLocalFiles, func(next *node) bool {
		if next.content.given.Load() == n.content.given.Load() {
			nodes = append(nodes, next)
		}
		return true
	})
	for _, next := range nodes {
		if s := next.content.fixed(Dataset); s != nil {
			files = append(files, s)
		}
	}
	return files
}
