package general

import (
	"context"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host/flow"
)

// Open opens the current version of a file. It returns ESTALE if that needs another node.
func (fs *FS) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	n := fs.Inodes.Get(in.NodeId)
	if n == nil {
		return fuse.ENOENT
	}
	defer fs.releaseLeaked(&in.InHeader)
	defer fs.Files.Use(n).Done()

	if n.InSnapshot() && content.OpensForWriting(in.Flags) {
		return fuse.EROFS
	}

	synced := in.Flags&syscall.O_ACCMODE != syscall.O_RDONLY && fs.syncBeforeWrite(in.Caller, n)
	r, err := fs.openRequest(in.Caller, n, in.Flags, !synced)
	if err != nil {
		return fs.refuse(in.Caller, n, err)
	}

	if err := fs.checkOverwrite(in.Caller, r); err != nil {
		return fs.Errno(err)
	}

	h, err := fs.open(&in.InHeader, r, out)
	if err != nil {
		return fs.refuse(in.Caller, n, err)
	}

	if !r.NoLookup && !h.Confirm() {
		fs.Release(nil, &fuse.ReleaseIn{Fh: out.Fh})
		return fs.refuse(in.Caller, n, metadata.ErrReplaced(r.Status.Path))
	}

	if !h.NeedsFlush() {
		out.OpenFlags |= fuse.FOPEN_NOFLUSH
	}
	return fuse.OK
}

// refuse converts the error of an open or truncation of n. For ESTALE it prepares the kernel's only
// retry.
func (fs *FS) refuse(caller fuse.Caller, n *inode.Node, err error) fuse.Status {
	if dfs.IsKind(err, dfs.Stale) {
		fs.ExpectRetry(n)
		fs.refused.add(caller.Pid, n, fs.Host.Now())
	}
	return fs.Errno(err)
}

// syncBeforeWrite compares n's file with the under store. If another program has removed or changed
// it there, a write would otherwise fail only at close, whose error a shell ignores. It reports
// whether the store has answered.
func (fs *FS) syncBeforeWrite(caller fuse.Caller, n *inode.Node) bool {
	path, err := fs.Inodes.Path(n)
	f := fs.Files.Of(n)
	if s := f.BaseStatus(); err != nil || f.HasWriters() || (s != nil && s.NeverSynced) {
		return false
	}

	ctx, cancel := fs.Host.WithTimeout(context.Background(), content.StatTimeout)
	defer cancel()
	// During an outage, the flush finds any change.
	_, err = fs.Callers.Client(caller).Stat(ctx, string(path), client.WithSyncInterval(0))
	return err == nil || dfs.IsKind(err, dfs.NotFound)
}

// checkOverwrite refuses to open a file for writing while another program writes it in a directory
// store. The flush would be refused too, but a shell ignores that error.
func (fs *FS) checkOverwrite(caller fuse.Caller, r content.OpenRequest) error {
	s := r.Status
	if !content.OpensForWriting(r.Flags) || s.Persist != dfs.Persisted || s.ObjectStore != "" {
		return nil
	}

	path, err := fs.Inodes.Path(r.Node)
	if err != nil {
		return nil // It has no name to replace.
	}

	ctx, cancel := fs.Host.WithTimeout(context.Background(), content.StatTimeout)
	defer cancel()
	if err := fuseclient.For(fs.Callers.Client(caller)).CheckOverwrite(ctx, path); dfs.IsKind(err, dfs.Incomplete) {
		return err
	}
	return nil
}

// openRequest decides which version an open of n gets. It returns Stale if the kernel must repeat
// its lookup or its permission check. With current, it sees what the under store has.
func (fs *FS) openRequest(caller fuse.Caller, n *inode.Node, flags uint32, current bool) (content.OpenRequest, error) {
	f := fs.Files.Of(n)
	r := content.OpenRequest{Node: n, Flags: flags, NoLookup: fs.refused.isRetry(caller.Pid, n, fs.Host.Now())}
	at, _ := fs.Inodes.DentryOf(n.ID)
	// A backing file could cost a writer its only retry.
	r.NoPassthrough = fs.IsContended(at)

	f.FlushSiblings()
	s, unlinked, err := fs.nodes.clusterStatusOr(caller, n, nil, current)
	gone := dfs.IsKind(err, dfs.Stale) || (err == nil && unlinked && !fs.reopensRemoved(caller, r))
	if err != nil && !gone {
		return r, err
	}

	// The node's version was current during this call, if the call has looked it up.
	ownIsCurrent := fs.JustLookedUp(n) && !f.IsStale()
	switch own := f.LastStatus(); {
	case gone && ownIsCurrent && own != nil && !content.OpensForWriting(flags):
		s = own
	case gone:
		path, _ := fs.Inodes.Path(n)

		// Detach the node from its name. If the open came through /proc/self/fd, the kernel retries
		// with this node, and the retry succeeds.
		fs.Inodes.MarkStale(n)
		return r, metadata.ErrReplaced(path)
	case !unlinked && !f.CanOpen(s) && !ownIsCurrent && !r.NoLookup:
		f.FlushIfDirty() // The new node must show this mount's writes.
		return r, metadata.ErrReplaced(s.Path)
	}

	// The kernel may have allowed the open by permissions that another client has since revoked.
	cached := n.Permissions.Load()
	if cached != 0 && cached != identity.HashPermissions(s) && !fs.Callers.MayOpen(caller, s, flags) {
		fs.Kernel.InvalidateAttributes(n.ID)
		return r, syscall.ESTALE // This is no refusal of the node: the retry may well use it.
	}

	// The kernel knows only this machine's groups, and may have the data from another user's read.
	if s.Unreadable && !unlinked && !gone && flags&syscall.O_ACCMODE != syscall.O_WRONLY {
		return r, syscall.EACCES
	}
	if !unlinked && !gone {
		if err := fs.checkReachable(caller, n, flags&syscall.O_ACCMODE != syscall.O_WRONLY); err != nil {
			return r, err
		}
	}

	r.Status = s
	if unlinked || gone || (ownIsCurrent && !r.NoLookup && !f.CanOpen(s)) {
		r.Status = f.BaseStatus()
	}
	return r, nil
}

// checkReachable returns EACCES if the masters refuse the caller a file that has unflushed writes.
// For such a file, clusterStatus hides a refusal. While the masters are down, it waits or fails as
// the open of any other file does.
func (fs *FS) checkReachable(caller fuse.Caller, n *inode.Node, reads bool) error {
	if dirty, _ := fs.Files.Of(n).DirtyStatus(); dirty == nil || !fs.AllowOther {
		return nil
	}

	parent, name := fs.Inodes.LastName(n)
	path, err := fs.Inodes.ChildPath(parent.ID, name)
	if err != nil {
		return nil // Its directory was removed.
	}

	s, err := fs.Callers.Client(caller).Stat(context.Background(), string(path))
	switch {
	case dfs.IsKind(err, dfs.NotFound), dfs.IsKind(err, dfs.NotDirectory):
		return nil
	case dfs.IsKind(err, dfs.PermissionDenied):
		return syscall.EACCES
	case err != nil:
		return err
	case s.Unreadable && (reads || s.ID != fs.Inodes.InodeOf(n)):
		return syscall.EACCES
	}
	return nil
}

// reopensRemoved reports whether an open of a node without a name has come through a descriptor.
// Otherwise the kernel has used a cached name, which may by now belong to a newer file. Only the
// retry after a refusal tells the two apart.
func (fs *FS) reopensRemoved(caller fuse.Caller, r content.OpenRequest) bool {
	if fs.Files.Of(r.Node).OpenStatus() == nil {
		return false
	}

	// Without a thread ID no retry is recognized. If this mount has removed the name, the kernel
	// has dropped it at the same time.
	_, err := fs.Inodes.Path(r.Node)
	return r.NoLookup || (caller.Pid == 0 && dfs.IsKind(err, dfs.NotFound))
}

// open opens a node and registers the handle.
func (fs *FS) open(header *fuse.InHeader, r content.OpenRequest, out *fuse.OpenOut) (*content.Handle, error) {
	if s := r.Status; !s.Completed && s.Version == 0 {
		return nil, syscall.EBUSY // another client is writing the first version
	}

	h, err := fs.Files.Of(r.Node).Open(r)
	if err != nil {
		return nil, err
	}

	if fs.localLocks && !fs.readOnly {
		if err := h.CheckOnlyOpenNode(); err != nil {
			h.Release()
			return nil, err
		}
	}

	if r.Flags&syscall.O_TRUNC != 0 {
		err := h.TruncateAfter(0, r.Status)
		if err == nil && header.Uid != 0 {
			err = fs.killPriv(header.Caller, r.Node)
		}
		if err != nil {
			h.Release()
			return nil, err
		}
	}

	h.FillOpenReply(out)
	out.Fh = fs.Handles.Add(h, header, r.Node.ID)
	return h, nil
}

const (
	maxRefusedThreads = 1 << 12
	// maxRetryDelay limits how long after a refusal an open counts as its retry. The retry may have
	// failed before it reached OPEN.
	maxRetryDelay = 5 * time.Second
)

// refusals remembers the node for which each thread last got ESTALE. A thread that retries with the
// same node cannot look it up: it has reached the node through /proc/self/fd or a bind mount.
// Threads outside the mount's PID namespace all have the ID 0, so they never count as retrying.
type refusals struct {
	mu     sync.Mutex
	latest flow.RecentMap[uint32, refusal]
}

type refusal struct {
	node uint64
	at   time.Time
}

func (r *refusals) add(thread uint32, n *inode.Node, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latest.Limit = maxRefusedThreads
	r.latest.Put(thread, refusal{n.ID, now})
}

// isRetry reports whether the thread's last open was of n, and has just been refused.
func (r *refusals) isRetry(thread uint32, n *inode.Node, now time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.latest.Get(thread)
	r.latest.Delete(thread)
	return thread != 0 && last.node == n.ID && now.Sub(last.at) < maxRetryDelay
}
