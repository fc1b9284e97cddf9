package metadata

import (
	"context"
	"os"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/snapshot"
)

// A node in a dataset snapshot never changes, so the kernel caches it without expiry. Only the way
// into the snapshot expires with the client's grant: the name of the snapshot's root, or the
// attributes of the FUSE mount's root if that is in the snapshot.
//
// The kernel also revalidates the directories above. A failed lookup of one would drop everything
// below it, so they keep their last status while the masters are down.

const (
	forever = 100 * 365 * 24 * time.Hour
	// maxRootTimeout limits how long the kernel relies on the way into a snapshot.
	maxRootTimeout = time.Second
	// replyDelay allows for the kernel, which starts a timeout at the reply and rounds it up.
	replyDelay = 100 * time.Millisecond
	// lossMemory is how long reads fail at once after a file's object was found to be gone. The
	// kernel can repeat a failed page fault many times, and each would ask the under store.
	lossMemory = time.Second
)

// admitChanges adjusts the attributes of a node in a dataset snapshot, so that the kernel passes
// its owner's changes on. They then fail with EROFS, on which programs such as LMDB fall back to
// reading, instead of with EACCES. If a mount has only one user, that user appears as the owner.
func (fs *FS) admitChanges(out *fuse.Attr) {
	out.Mode |= syscall.S_IWUSR
	if !fs.AllowOther {
		out.Mode |= (out.Mode & 0o050 << 3) | (out.Mode & 0o005 << 6)
		out.Uid = ownUID
	}
}

var ownUID = uint32(os.Geteuid())

// snapshotOf returns the ID of the dataset snapshot that has s, or 0.
func snapshotOf(s *dfs.FileStatus) uint64 {
	if s.Snapshot == nil {
		return 0
	}
	return s.Snapshot.ID
}

// leavesSnapshot reports whether n is in a dataset snapshot that does not have s. The snapshot's
// name has then been reused.
func leavesSnapshot(n *inode.Node, s *dfs.FileStatus) bool {
	return n.InSnapshot() && n.Snapshot() != snapshotOf(s)
}

// grantTimeout returns how long the kernel may rely on s, a status in a dataset snapshot.
func grantTimeout(c *client.Client, s *dfs.FileStatus, limit time.Duration) time.Duration {
	return min(max(fuseclient.For(c).GrantRemaining(s)-replyDelay, 0), limit)
}

// expiresWithGrant reports whether the attributes of s, a status in a dataset snapshot, must expire
// for a revocation to take effect. A profile that sees no opens needs that for each directory,
// because a process may have its working directory there.
func (fs *FS) expiresWithGrant(s *dfs.FileStatus) bool { return s.IsDir() && !fs.caching.Revalidate }

// StatNode is like fuseclient.Client.StatOrKnown for the path of n, which may be nil.
func (fs *FS) StatNode(
	ctx context.Context, c *client.Client, n *inode.Node, path dfs.Path, known func() *dfs.FileStatus,
) (*dfs.FileStatus, error) {
	if n != nil && n.LeadsToSnapshot() {
		last := fs.Inodes.Status(n).StatusAt(path)
		if last != nil && last.ID >= snapshot.FirstDerivedID && last.Path == path {
			return fs.statSnapshotsDirectory(ctx, c, n, last)
		}
		known = func() *dfs.FileStatus { return last }
	}

	s, err := fuseclient.For(c).StatOrKnown(ctx, path, known)
	if err != nil || n == nil || n.ID != inode.RootID {
		return s, err
	}

	if s.Snapshot != nil {
		fs.Inodes.BindRoot(s.Snapshot.ID)
	}
	if leavesSnapshot(n, s) {
		return nil, ErrReplaced(path)
	}
	return s, nil
}

// StatCurrent is like StatNode, but sees what the under store has, unless this is bulk work.
func (fs *FS) StatCurrent(
	ctx context.Context, c *client.Client, n *inode.Node, path dfs.Path,
) (*dfs.FileStatus, error) {
	if n != nil && n.LeadsToSnapshot() {
		return fs.StatNode(ctx, c, n, path, nil)
	}
	return fuseclient.For(c).StatCurrent(ctx, path)
}

// statSnapshotsDirectory returns the status of DIR/.snapshot. That gets no cache lease, so only one
// caller per snapshot.Lease asks a master.
func (fs *FS) statSnapshotsDirectory(
	ctx context.Context, c *client.Client, n *inode.Node, known *dfs.FileStatus,
) (*dfs.FileStatus, error) {
	revalidated := &n.EditRare().Revalidated
	last := revalidated.Load()
	if fs.since(last) < snapshot.Lease || !revalidated.CompareAndSwap(last, fs.Host.Now().UnixNano()) {
		return known, nil
	}

	s, err := fuseclient.For(c).StatOrKnown(ctx, known.Path, func() *dfs.FileStatus { return known })
	if err == nil && s.ID == known.ID {
		fs.Inodes.UpdateStatus(n, s)
	} else {
		revalidated.Store(0)
	}
	return s, err
}

func (fs *FS) since(unixNanos int64) time.Duration {
	return fs.Host.Now().Sub(time.Unix(0, unixNanos)).Abs()
}

// lookUpInSnapshot implements Lookup in a directory of a dataset snapshot.
func (fs *FS) lookUpInSnapshot(header *fuse.InHeader, dir *inode.Node, name string, out *fuse.EntryOut) fuse.Status {
	if status := fs.Resolve(header, name, out); status != fuse.ENOENT {
		return status
	}

	// The name is missing for good only if the answer came from this snapshot.
	if err := fs.checkSnapshot(fs.Callers.Client(header.Caller), dir); err != nil {
		return fs.Errno(err)
	}

	*out = fuse.EntryOut{}
	out.SetEntryTimeout(forever)
	return fuse.OK
}

// checkSnapshot returns Stale if n is in a dataset snapshot to which its path no longer leads.
func (fs *FS) checkSnapshot(c *client.Client, n *inode.Node) error {
	if !n.InSnapshot() {
		return nil
	}

	path, err := fs.Inodes.Path(n)
	if err != nil {
		return err
	}

	s, err := c.Stat(context.Background(), string(path))
	if dfs.IsKind(err, dfs.NotFound) || (err == nil && leavesSnapshot(n, s)) {
		return ErrReplaced(path)
	}
	return err
}

// ReadInSnapshot answers a READ of n, a file in a dataset snapshot, with read, which fills buf.
func (fs *FS) ReadInSnapshot(n *inode.Node, buf []byte, read func() (int, error)) (fuse.ReadResult, fuse.Status) {
	lost := n.Rare().ContentLost.Load()
	if lost != 0 && fs.since(lost) < lossMemory {
		return nil, fuse.Status(syscall.ESTALE)
	}

	count, err := read()
	if dfs.IsKind(err, dfs.Stale) && n.EditRare().ContentLost.Swap(fs.Host.Now().UnixNano()) == 0 {
		fs.Log.Warn("cannot read a file of a dataset snapshot", "error", err)
	}
	if err != nil {
		return nil, fs.Errno(err)
	}
	return fuse.ReadResultData(buf[:count]), fuse.OK
}
