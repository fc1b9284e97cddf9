package general

import (
	"context"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/identity"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/dfs"
)

// Handle returns the open file with the given number, or nil.
func (fs *FS) Handle(id uint64) *content.Handle {
	h, _ := fs.Handles.Get(id).(*content.Handle)
	return h
}

// Create creates and opens a file. Other clients see it at once, empty until the first flush.
func (fs *FS) Create(_ <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	defer fs.releaseLeaked(&in.InHeader)
	path, err := fs.prepareCreate(&in.InHeader, name, &in.Mode, in.Umask)
	if err != nil {
		return fs.Errno(err)
	}

	generation := fs.Inodes.Generation()
	s, err := fs.createEmpty(&in.InHeader, path, in.Mode)
	created, flags := err == nil, in.Flags
	if created {
		flags &^= syscall.O_TRUNC
	}

	if dfs.IsKind(err, dfs.AlreadyExists) && in.Flags&syscall.O_EXCL == 0 {
		// Another client created the file first. The kernel assumes that CREATE made a new file,
		// and so checks no permissions on it. Open the existing file only if it is a regular file
		// that the caller may open. Otherwise return ESTALE, which makes the kernel start over with
		// a lookup.
		generation = fs.Inodes.Generation()
		s, err = fs.Callers.Client(in.Caller).Stat(context.Background(), string(path))
		if dfs.IsKind(err, dfs.NotFound) ||
			(err == nil && (metadata.FileType(s) != syscall.S_IFREG || !fs.Callers.MayOpen(in.Caller, s, flags))) {
			return fuse.Status(syscall.ESTALE)
		}
	}

	if status := fs.replyCreated(&in.InHeader, name, s, generation, err, &out.EntryOut); status != fuse.OK {
		return status
	}

	n := fs.Inodes.Get(out.NodeId)
	err = syscall.ESTALE
	if fs.Inodes.InodeOf(n) == s.ID {
		_, err = fs.open(&in.InHeader, n, s, flags, &out.OpenOut)
	}
	if err != nil {
		fs.Forget(n.ID, 1) // the kernel does not count a lookup for an error reply
		return fs.Errno(err)
	}
	if created && in.Flags&(syscall.O_TRUNC|syscall.O_EXCL) != 0 {
		content.Of(n).CreatedEmpty(s)
	}

	fs.FillAttr(n, content.Of(n).LastStatus(), &out.Attr)
	return fuse.OK
}

// Tmpfile implements O_TMPFILE. The file exists only in the staging directory until it is linked.
func (fs *FS) Tmpfile(_ <-chan struct{}, in *fuse.CreateIn, out *fuse.CreateOut) fuse.Status {
	defer fs.releaseLeaked(&in.InHeader)
	if err := fs.applyUmask(&in.InHeader, &in.Mode, in.Umask); err != nil {
		return fs.Errno(err)
	}
	if err := fs.applyMinMode(&in.Mode, false); err != nil {
		return fs.Errno(err)
	}

	n := fs.Inodes.AddTemporary()
	f := content.Of(n)
	h, err := f.Open(&dfs.FileStatus{
		ID: fs.Inodes.InodeOf(n), Type: dfs.TypeFile, BlockSize: dfs.DefaultBlockSizeBytes, Completed: true,
		Mode: in.Mode & 0o7777, Owner: fs.Callers.User(in.Uid), Group: fs.Callers.Group(in.Gid), ModTime: time.Now(),
	}, syscall.O_RDWR, &out.OpenOut)
	if err == nil {
		if err = f.Truncate(0, nil); err != nil {
			h.Release()
		}
	}

	if err != nil {
		fs.Forget(n.ID, 1)
		return fs.Errno(err)
	}

	out.Fh = fs.Handles.Add(h, &in.InHeader, n.ID)
	out.NodeId = n.ID
	out.SetAttrTimeout(fs.TTL)
	fs.FillAttr(n, f.LastStatus(), &out.Attr)
	out.Nlink = 0
	return fuse.OK
}

// Open opens the current version of a file.
func (fs *FS) Open(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	n := fs.Inodes.Get(in.NodeId)
	if n == nil {
		return fuse.ENOENT
	}
	defer fs.releaseLeaked(&in.InHeader)

	if in.Flags&syscall.O_ACCMODE != syscall.O_RDONLY {
		fs.syncBeforeWrite(in.Caller, n)
	}

	s, err := fs.statusForOpen(in.Caller, n, in.Flags)
	if err != nil {
		return fs.Errno(err)
	}

	h, err := fs.open(&in.InHeader, n, s, in.Flags, out)
	if err != nil {
		return fs.Errno(err)
	}

	if out.OpenFlags&fuse.FOPEN_KEEP_CACHE == 0 {
		fs.Kernel.InvalidateAttributes(n.ID) // the kernel reads only up to its cached length
	}
	if !h.NeedsFlush() {
		out.OpenFlags |= fuse.FOPEN_NOFLUSH
	}
	return fuse.OK
}

// syncBeforeWrite compares n's file with the under store. If another program has removed or changed
// it there, a write would otherwise fail only at close, whose error a shell ignores.
func (fs *FS) syncBeforeWrite(caller fuse.Caller, n *inode.Node) {
	path, err := fs.Inodes.Path(n)
	if err != nil || content.Of(n).HasWriters() {
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), content.StatTimeout)
	defer cancel()
	// During an outage, the flush finds any change.
	_, _ = fs.Callers.Client(caller).Stat(ctx, string(path), client.WithSyncInterval(0))
}

// statusForOpen returns the status of the file version that an OPEN request should use. It returns
// Stale if the kernel must repeat its lookup or its permission check.
func (fs *FS) statusForOpen(caller fuse.Caller, n *inode.Node, flags uint32) (*dfs.FileStatus, error) {
	f := content.Of(n)
	hadName := fs.Inodes.HasName(n)
	s, unlinked, err := fs.nodes.clusterStatus(caller, n)
	if err != nil {
		return nil, err
	}

	if own := f.Overlay(s); own.Version >= s.Version {
		// Prefer the local status, unless the cluster has a newer version into which local changes
		// must be merged.
		s = own
	}

	if unlinked && (hadName || f.OpenStatus() == nil) {
		// Detach the node from its name. If the open came through /proc/self/fd, the kernel retries
		// with this node, and the retry succeeds.
		fs.Inodes.MarkStale(n)
		return nil, metadata.ErrReplaced(s.Path)
	}

	if !unlinked {
		if err := f.CheckSuperseded(caller.Pid); err != nil {
			return nil, err
		}
	}

	// The kernel may have allowed the open by permissions that another client has since revoked.
	cached := n.Permissions.Load()
	if cached != 0 && cached != identity.HashPermissions(s) && !fs.Callers.MayOpen(caller, s, flags) {
		fs.Kernel.InvalidateAttributes(n.ID)
		return nil, dfs.Errorf(dfs.Stale, "open", string(s.Path), "its permissions have changed")
	}
	return s, nil
}

// open opens a node with status s and registers the handle.
func (fs *FS) open(
	header *fuse.InHeader, n *inode.Node, s *dfs.FileStatus, flags uint32, out *fuse.OpenOut,
) (*content.Handle, error) {
	if !s.Completed && s.Version == 0 {
		return nil, syscall.EBUSY // another client is writing the first version
	}

	f := content.Of(n)
	h, err := f.Open(s, flags, out)
	if err != nil {
		return nil, err
	}

	if flags&syscall.O_TRUNC != 0 {
		err := f.Truncate(0, s)
		if err == nil && header.Uid != 0 {
			err = fs.killPriv(header.Caller, n)
		}
		if err != nil {
			h.Release()
			return nil, err
		}
	}

	out.Fh = fs.Handles.Add(h, header, n.ID)
	return h, nil
}

// Read implements fuse.RawFileSystem.
func (fs *FS) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	h := fs.Handle(in.Fh)
	if h == nil {
		return nil, fuse.EBADF
	}
	n, err := h.Read(buf, int64(in.Offset))
	if err != nil {
		return nil, fs.Errno(err)
	}
	return fuse.ReadResultData(buf[:n]), fuse.OK
}

// Write implements fuse.RawFileSystem.
func (fs *FS) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	h := fs.Handle(in.Fh)
	if h == nil {
		return 0, fuse.EBADF
	}

	n, err := h.Write(in, data)
	if n == 0 {
		return 0, fs.Errno(err)
	}

	err = nil // a short write succeeds, and the next one reports the error
	if in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0 {
		err = fs.killPriv(in.Caller, h.Node())
	}

	// The kernel sends no FSYNC after an O_DSYNC write to a passthrough file, so flush here.
	if f := content.Of(h.Node()); err == nil && in.Flags&syscall.O_DSYNC != 0 && fs.Files.Backed.Contains(f) {
		err = f.Flush()
	}
	return uint32(n), fs.Errno(err)
}

// Flush handles close(2). When it succeeds, the file's changes are in the cluster.
func (fs *FS) Flush(interrupted <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	h := fs.Handle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}
	defer h.UnlockOwner(in.LockOwner)
	return fs.Errno(flushInterruptibly(h, h.Flush, in.Pid, interrupted))
}

// Fsync is like Flush, but also uploads a new file that is still empty. Flush does not, because a
// shell closes a descriptor of each file that it redirects to before anything is written.
func (fs *FS) Fsync(interrupted <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	h := fs.Handle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}

	flush := h.Flush
	if s := content.Of(h.Node()).LastStatus(); s.Length == 0 && !fs.readOnly {
		// sync(1) opens files read-only, so the caller's permission counts too.
		if h.Writable() || fs.Callers.MayOpen(in.Caller, s, syscall.O_WRONLY) {
			flush = h.FlushEmpty
		}
	}
	return fs.Errno(flushInterruptibly(h, flush, in.Pid, interrupted))
}

// Release closes a handle, and retries a failed flush. close(2) has already returned.
func (fs *FS) Release(_ <-chan struct{}, in *fuse.ReleaseIn) {
	if h, ok := fs.Handles.Remove(in.Fh).(*content.Handle); ok {
		h.Release()
	}
}

// Fallocate implements fallocate(2) for the modes that do not move data. Other modes get ENOTSUP,
// because after ENOSYS the kernel would stop sending FALLOCATE requests altogether.
func (fs *FS) Fallocate(_ <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	h := fs.Handle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}

	if in.Mode&^(unix.FALLOC_FL_KEEP_SIZE|unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_ZERO_RANGE) != 0 {
		return fuse.Status(syscall.ENOTSUP)
	}

	err := h.Allocate(in.Mode, int64(in.Offset), int64(in.Length))
	if err == nil && in.Uid != 0 {
		err = fs.killPriv(in.Caller, h.Node())
	}
	return fs.Errno(err)
}

// Lseek implements SEEK_DATA and SEEK_HOLE. The kernel handles the other modes.
func (fs *FS) Lseek(_ <-chan struct{}, in *fuse.LseekIn, out *fuse.LseekOut) fuse.Status {
	h := fs.Handle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}
	offset, err := h.SeekExtent(int64(in.Offset), int(in.Whence))
	out.Offset = uint64(offset)
	return fs.Errno(err)
}
