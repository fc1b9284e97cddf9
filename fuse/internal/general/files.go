package general

import (
	"context"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/content"
	"github.com/forebay/forebay/fuse/internal/interrupt"
	"github.com/forebay/forebay/fuse/internal/metadata"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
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
	c := fs.Callers.Client(in.Caller)
	s, w, err := fuseclient.For(c).Create(context.Background(), path, in.Mode&0o7777)
	if err != nil {
		s, err = alreadyCreated(c, &in.InHeader, path, err, isEmptyFile(in.Mode))
	}
	if w != nil && in.Flags&syscall.O_EXCL != 0 && w.MustClaimName() {
		s, err = claimName(c, s, w)
		w = nil
	}
	defer func() {
		if w != nil { // The open has failed, but the file exists.
			_ = w.Close()
		}
	}()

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
		s, err = c.Stat(context.Background(), string(path))
		if dfs.IsKind(err, dfs.NotFound) ||
			(err == nil && (metadata.FileType(s) != syscall.S_IFREG || !fs.Callers.MayOpen(in.Caller, s, flags))) {
			return fuse.Status(syscall.ESTALE)
		}
	}

	if status := fs.replyCreated(&in.InHeader, name, s, generation, err, &out.EntryOut); status != fuse.OK {
		return status
	}

	n := fs.Inodes.Get(out.NodeId)
	defer fs.Files.Use(n).Done()

	var h *content.Handle
	err = syscall.ESTALE
	if fs.Inodes.InodeOf(n) == s.ID {
		h, err = fs.open(&in.InHeader, content.OpenRequest{Node: n, Status: s, Flags: flags}, &out.OpenOut)
	}
	if err != nil {
		fs.Forget(n.ID, 1) // the kernel does not count a lookup for an error reply
		return fs.Errno(err)
	}
	if created {
		h.Created(c, s, w, in.Flags, in.Pid)
		w = nil
	}

	fs.FillAttr(n, fs.Files.Of(n).LastStatus(), &out.Attr)
	return fuse.OK
}

// claimName commits the new file s, still empty, with its write w. The under store lets only one of
// several mounts do that, and the others get AlreadyExists. It returns the file's new status.
func claimName(c *client.Client, s *dfs.FileStatus, w *client.Writer) (*dfs.FileStatus, error) {
	err := w.Close()
	if err == nil {
		claimed := *s
		claimed.Version = w.Status().Version
		claimed.Fingerprint = w.Status().Fingerprint
		claimed.Persist = dfs.Persisted
		return &claimed, nil
	}

	// This fails if the winner's object has replaced the file already.
	onlyOurs := client.RemoveOptions{CacheOnly: true, Force: true, Only: s.File()}
	_ = c.Remove(context.Background(), string(s.Path), onlyOurs)
	if dfs.IsKind(err, dfs.Stale) { // A sync has found that object first.
		return nil, dfs.Errorf(dfs.AlreadyExists, "create", string(s.Path), "another program has created it")
	}
	return nil, err
}

// Tmpfile implements O_TMPFILE. The file exists only in the staging directory until it is linked.
func (fs *FS) Tmpfile(_ <-chan struct{}, in *fuse.CreateIn, out *fuse.CreateOut) fuse.Status {
	defer fs.releaseLeaked(&in.InHeader)
	if fs.Inodes.IsVirtual(fs.Inodes.Get(in.NodeId)) {
		return fuse.EROFS
	}
	if err := fs.applyUmask(&in.InHeader, &in.Mode, in.Umask); err != nil {
		return fs.Errno(err)
	}

	n := fs.Inodes.AddTemporary()
	f := fs.Files.Use(n)
	defer f.Done()

	h, err := f.Open(content.OpenRequest{Node: n, Flags: syscall.O_RDWR, Status: &dfs.FileStatus{
		ID: fs.Inodes.InodeOf(n), Type: dfs.TypeFile, BlockSize: dfs.DefaultBlockSizeBytes, Completed: true,
		Mode: in.Mode & 0o7777, Owner: fs.Callers.User(in.Uid), Group: fs.Callers.Group(in.Gid),
		ModTime: fs.Host.Now(),
	}})
	if err == nil {
		if err = h.TruncateAfter(0, nil); err != nil {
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

// Read implements fuse.RawFileSystem.
func (fs *FS) Read(_ <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	h := fs.Handle(in.Fh)
	if h == nil {
		return nil, fuse.EBADF
	}
	if n := h.Node(); n.InSnapshot() {
		return fs.ReadInSnapshot(n, buf, func() (int, error) { return h.Read(buf, int64(in.Offset)) })
	}
	if h.Direct() && in.ReadFlags&fuse.READ_LOCKOWNER != 0 { // A page fault has no owner.
		h.BeforeDirectRead(int64(in.Offset) + int64(len(buf)))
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

	if err := h.Write(in, data); err != nil {
		return 0, fs.Errno(err)
	}

	var err error
	if in.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0 {
		err = fs.killPriv(in.Caller, h.Node())
	}
	if err == nil && h.Direct() && in.Flags&syscall.O_DSYNC != 0 { // The kernel sends no FSYNC.
		err = h.Flush()
	}

	if in.Flags&syscall.O_APPEND != 0 {
		h.ExtendAppend()
	}
	return uint32(len(data)), fs.Errno(err)
}

// Flush handles close(2). When it succeeds, the file's changes are in the cluster.
func (fs *FS) Flush(interrupted <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	h := fs.Handle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}
	defer h.UnlockOwner(in.LockOwner)

	h.EndAppendOf(in.Pid)
	return fs.Errno(interrupt.Flush(h, func() error { return h.Close(in.Pid) }, in.Pid, interrupted))
}

// Fsync is like Flush, but also uploads a new file that is still empty.
func (fs *FS) Fsync(interrupted <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	h := fs.Handle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}

	h.EndAnyAppend()
	flush := h.Flush
	if s := fs.Files.Of(h.Node()).LastStatus(); s.Length == 0 && !fs.readOnly && s.Snapshot == nil {
		// sync(1) opens files read-only, so the caller's permission counts too.
		if h.Writable() || fs.Callers.MayOpen(in.Caller, s, syscall.O_WRONLY) {
			flush = h.Sync
		}
	}
	return fs.Errno(interrupt.Flush(h, flush, in.Pid, interrupted))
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

	const keepSize, punchHole, zeroRange = 0x01, 0x02, 0x10 // Linux's FALLOC_FL_*
	if in.Mode&^(keepSize|punchHole|zeroRange) != 0 || in.Mode&(keepSize|punchHole) == punchHole {
		return fuse.Status(syscall.ENOTSUP)
	}

	start, end := int64(in.Offset), int64(in.Offset+in.Length)
	err := h.Allocate(start, end, in.Mode&(punchHole|zeroRange) != 0, in.Mode&keepSize != 0)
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
