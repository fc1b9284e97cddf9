package fuse

import (
	"context"
	"io"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// namelessInode is the lowest number that a file is shown with while the cluster does not know it.
const namelessInode = 1 << 62

// Tmpfile opens a file without a name (O_TMPFILE). It is a copy in the staging folder and nothing
// else, until Link gives it a name: then others see it, whole.
//
// Nothing of it is sent by close or fsync: it has no path, as a file that was removed has none.
// With its last handle it is gone.
func (f *fileSystem) Tmpfile(_ <-chan struct{}, input *fuse.CreateIn, out *fuse.CreateOut) fuse.Status {
	defer f.releaseUntold(&input.InHeader)
	if err := f.mask(&input.InHeader, &input.Mode, input.Umask); err != nil {
		return f.statusOf(err)
	}
	n := f.tree.nameless()
	s := &dfs.FileStatus{
		ID: n.inode, Type: dfs.TypeFile, BlockSize: dfs.DefaultBlockSizeBytes, Completed: true,
		Mode:  input.Mode & 0o7777,
		Owner: f.ids.user(input.Uid), Group: f.ids.group(input.Gid), ModTime: time.Now(),
	}
	n.content.open(f, s)
	n.content.writers = 1 // nobody else has it yet
	if err := n.content.truncate(context.Background(), f, 0, nil); err != nil {
		n.content.releaseWriter(context.Background(), f, n)
		f.tree.forget(n.id, 1)
		return f.statusOf(err)
	}
	out.Fh = f.handles.add(&handle{opening: openingOf(&input.InHeader, n), node: n, writes: true})
	out.NodeId = n.id
	out.SetAttrTimeout(f.o.valid)
	f.fill(n, n.content.last(), &out.Attr)
	out.Nlink = 0
	return fuse.OK
}

// publish sends the copy as a new file. AlreadyExists: the name has another one, which stays.
//
// Until all bytes are there others find a file that is being written. After an error this one goes
// on without a name, and link may be called again.
func (c *content) publish(
	ctx context.Context, f *fileSystem, as *client.Client, path dfs.Path, o ...client.Option,
) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.local == nil {
		return dfs.Errorf(dfs.NotFound, "link", string(path), "the file was closed")
	}
	w, err := as.Create(ctx, string(path),
		append(o, client.WithMode(c.status.Mode), client.WithModTime(c.status.ModTime))...)
	if err != nil {
		return err
	}
	_, err = w.ReadFrom(io.NewSectionReader(c.local, 0, c.status.Length))
	if err := w.CloseWithError(err); err != nil {
		return err
	}
	c.status.ID, c.status.Version, c.dirty = w.Status().ID, w.Status().Version, false
	c.cached = c.status.File()
	if made := w.Status(); made.Owner != c.status.Owner || made.Group != c.status.Group {
		c.own(ctx, f, path, made)
	}
	return nil
}

// nameless makes a node that hangs nowhere.
//
// It has a parent, since a node without one is the root; being gone is what keeps it out of places
// (tree, INV-2).
func (t *tree) nameless() *node {
	t.mu.Lock()
	defer t.unlock()
	t.last++
	n := &node{
		hook: hook{parent: t.nodes[rootNode]}, id: t.last, inode: dfs.InodeID(namelessInode + t.last),
		gone: true, lookups: 1,
	}
	t.addLocked(n)
	t.noteLocked(n)
	return n
}

// name hangs a nameless node, which stands for a file of the cluster from now on.
func (t *tree) name(n *node, at place, inode dfs.InodeID) {
	t.mu.Lock()
	defer t.unlock()
	n.lookups++
	n.inode = inode
	t.noteLocked(n)
	parent := t.nodes[at.parent]
	if parent == nil {
		return
	}
	t.takeLocked(at)
	t.nameLocked(n, hook{parent, at.name})
}
