// Package dataset implements the read-only dataset profile.
//
// The kernel opens and closes files without sending requests, so a cached file costs the same as on
// a local disk. Since the daemon cannot check for a newer version at open, each node represents one
// version forever. A newer version gets a new node when the cache lease on its name ends, and open
// files keep the version that they started with.
package dataset

import (
	"context"
	"errors"
	"io"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// FS is the file system of the dataset profile. It must be mounted read-only.
//
// A file's node keeps the status of its version. It has the flag inode.Read once the kernel has
// read data, and inode.Outdated once a read has found that the version no longer exists.
type FS struct {
	*metadata.FS

	mu      sync.Mutex                   // also held to change the status of a file
	readers map[*inode.Node]*client.File // shared by the reads of each large file
}

// New returns a dataset file system.
func New(cfg metadata.Config) *FS {
	fs := &FS{readers: make(map[*inode.Node]*client.File)}
	fs.FS = metadata.New(cfg, fs, metadata.Caching{ChecksEachUse: fs.checksEachUse})
	return fs
}

// fileStatus returns the status of the version that n represents, or nil for a directory.
func (fs *FS) fileStatus(n *inode.Node) *dfs.FileStatus {
	if n.IsDir() {
		return nil
	}
	return fs.Inodes.Status(n).Status()
}

// Visible reports whether lookups and listings show a file. It hides files whose first version is
// still being written, because this profile receives no OPEN request that it could reject.
func (fs *FS) Visible(s *dfs.FileStatus) bool { return s.IsDir() || s.Completed || s.Version != 0 }

// Bind implements metadata.Profile. It ties a file's node to version s. If the node already
// represents an older version, Bind detaches the node from its name and returns nil, so that the
// repeated lookup creates a new node.
func (fs *FS) Bind(n *inode.Node, s *dfs.FileStatus, compact dfs.CompactStatus) (*inode.Node, *dfs.FileStatus) {
	if s.IsDir() {
		return n, s
	}

	s = fs.bindVersion(n, s, compact)
	if s == nil {
		fs.Inodes.MarkStale(n)
		fs.Forget(n.ID, 1)
		return nil, nil
	}

	// A lookup is the only sign that a cached file is being used again. A listing counts too,
	// because it renews the kernel's timeouts, so that no lookup may follow.
	if n.Has(inode.Read) {
		fuseclient.For(fs.Client).NoteAccess(s)
	}
	return n, s
}

// bindVersion stores s as the node's status if it can, and returns the status to report. It returns
// nil if the node already represents an older version than s.
func (fs *FS) bindVersion(n *inode.Node, s *dfs.FileStatus, compact dfs.CompactStatus) *dfs.FileStatus {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	switch old := fs.Inodes.Status(n); {
	case !old.HasStatus():
	case old == compact:
		return s
	case old.Version().Version < s.Version:
		return nil
	case old.Version().Version > s.Version || s.Unreadable:
		// Keep the stored status if s is an out-of-date response, or was fetched for a user who
		// cannot read the file.
		return old.Status()
	}

	fs.Inodes.SetStatus(n, compact)
	fs.Recovery.Save(&n.StatusSlot, recovery.KindContent, func(c *recovery.Codec) {
		recovery.Int(c, &n.ID)
		c.Status(&s)
	})
	return s
}

// Status implements metadata.Profile. Only directories need an RPC.
func (fs *FS) Status(caller fuse.Caller, n *inode.Node) (s *dfs.FileStatus, unlinked bool, err error) {
	if s := fs.fileStatus(n); s != nil {
		return s, !fs.Inodes.HasName(n), nil
	}

	path, err := fs.Inodes.Path(n)
	if err != nil {
		return nil, true, err
	}

	s, err = fs.StatNode(context.Background(), fs.Callers.Client(caller), n, path, fs.Known(n).Status)
	if n.ID != inode.RootID && (dfs.IsKind(err, dfs.NotFound) || (err == nil && s.ID != fs.Inodes.InodeOf(n))) {
		return nil, true, metadata.ErrReplaced(path)
	}
	return s, false, err
}

// Known implements metadata.Profile.
func (fs *FS) Known(n *inode.Node) dfs.CompactStatus {
	if n.Has(inode.Outdated) || n.InSnapshot() { // The client resolves dataset snapshots without the masters.
		return dfs.CompactStatus{}
	}
	return fs.Inodes.Status(n)
}

// Evict implements metadata.Profile. The kernel never forgets a node that it is reading.
func (fs *FS) Evict(n *inode.Node) {
	fs.mu.Lock()
	fs.Recovery.Drop(&n.StatusSlot)
	reader := fs.readers[n]
	delete(fs.readers, n)
	fs.mu.Unlock()

	if reader != nil {
		_ = reader.Close()
	}
}

// Open returns ENOSYS, after which the kernel opens all files without a request.
func (fs *FS) Open(<-chan struct{}, *fuse.OpenIn, *fuse.OpenOut) fuse.Status { return fuse.ENOSYS }

// Flush returns ENOSYS, after which the kernel closes all files without a request.
func (fs *FS) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.ENOSYS }

// Read reads from the node's version. If that is gone, it returns ESTALE and drops the kernel's
// cached name, so that the next open finds the current version.
func (fs *FS) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	n := fs.Inodes.Get(in.NodeId)
	if n == nil {
		return nil, fuse.EBADF
	}

	s := fs.fileStatus(n)
	if s == nil {
		return nil, fuse.EBADF
	}

	offset := int64(in.Offset)
	buf = buf[:max(min(int64(len(buf)), s.Length-offset), 0)]
	if n.InSnapshot() {
		return fs.ReadInSnapshot(n, buf, func() (int, error) { return fs.read(n, s, buf, offset) })
	}

	// The kernel can repeat a failed page fault many times, and each would ask the under store.
	if n.Has(inode.Outdated) {
		return nil, fuse.Status(syscall.ESTALE)
	}

	count, err := fs.read(n, s, buf, offset)
	if dfs.IsKind(err, dfs.Stale) {
		fs.markOutdated(n)
	}
	if err != nil {
		return nil, fs.Errno(err)
	}

	n.Set(inode.Read, true)
	return fuse.ReadResultData(buf[:count]), fuse.OK
}

func (fs *FS) markOutdated(n *inode.Node) {
	n.Set(inode.Outdated, true)
	if fs.Inodes.HasName(n) {
		fs.Inodes.MarkStale(n)
		parent, name := fs.Inodes.LastName(n)
		fs.Kernel.DropEntry(parent.ID, name) // safe here, because READ holds no directory lock
	}
}

// read fills p, which ends within s, the version of n.
func (fs *FS) read(n *inode.Node, s *dfs.FileStatus, p []byte, offset int64) (int, error) {
	ctx := context.Background()
	if len(p) == 0 || fuseclient.For(fs.Client).ReadSmallFile(ctx, s, p, offset) {
		return len(p), nil
	}

	fs.mu.Lock()
	reader := fs.readers[n]
	fs.mu.Unlock()

	if reader == nil {
		var err error
		reader, err = fs.Client.OpenStatus(ctx, s, client.WithThisVersion(), fuseclient.ForKernel())
		if err != nil {
			return 0, err
		}

		if s.Length <= dfs.PageSizeBytes {
			// Do not keep a reader per small file. One request reads such a file, and a dataset can
			// have millions of them.
			defer reader.Close()
		} else {
			reader = fs.share(n, reader)
		}
	}

	count, err := reader.ReadRange(ctx, p, offset)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return count, err
}

// share stores reader for use by later reads of n, and returns it. If a concurrent read has already
// stored a reader, share closes the argument and returns the stored one.
func (fs *FS) share(n *inode.Node, reader *client.File) *client.File {
	fs.mu.Lock()
	defer fs.mu.Unlock()

	if stored := fs.readers[n]; stored != nil {
		_ = reader.Close()
		return stored
	}
	fs.readers[n] = reader
	return reader
}

// Restore rebuilds the state of a crashed daemon. It restores the version of every node, because
// this profile does not see opens and so cannot determine which files are in use.
func (fs *FS) Restore(records *recovery.Records) (finish func(), err error) {
	fs.RestoreNamespace(records)
	records.Each(recovery.KindContent, func(slot recovery.Slot, c *recovery.Codec) {
		var id uint64
		var s *dfs.FileStatus
		recovery.Int(c, &id)
		c.Status(&s)
		if n := fs.Inodes.Get(id); n != nil {
			n.StatusSlot = slot
			fs.Inodes.UpdateStatus(n, s)
		} else {
			fs.Recovery.Drop(&slot)
		}
	})
	return func() {}, records.Err()
}

// Start follows the removals of users from groups.
func (fs *FS) Start(ctx context.Context) { fs.Callers.WatchRemovals(ctx, fs.Host) }

// Close does nothing.
func (fs *FS) Close() {}
