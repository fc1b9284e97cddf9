package kernel

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// releaseFlockUnlock is FUSE_RELEASE_FLOCK_UNLOCK.
const releaseFlockUnlock = 1 << 1

const newFileMode = syscall.S_IFREG | 0o644

// File is an open file description. Each belongs to a process of its own, and one goroutine at a
// time may use it.
type File struct {
	n         *inode
	pid       uint32
	flags     uint32 // of open(2)
	handle    uint64
	openFlags uint32 // of the daemon's reply
	refs      int    // the descriptor, mappings and writeback; the last one sends RELEASE
	flocked   bool
	released  *request // nil until RELEASE has been sent
	// seenErrors is the inode's count of failed writebacks when this file last reported one.
	seenErrors int
}

// Open is open(2) with O_NOFOLLOW. A new file gets the mode 0644.
func (k *Kernel) Open(path string, flags int) (f *File, err error) {
	err = k.retryStale(func(w walk) error {
		f = &File{pid: w.pid, flags: uint32(flags), refs: 1}
		if flags&syscall.O_CREAT != 0 {
			return f.create(w, path)
		}

		n, err := w.resolve(path)
		if err != nil {
			return err
		}
		return f.open(n)
	})
	if err != nil {
		return nil, err
	}
	return f, nil
}

func (f *File) create(w walk, path string) error {
	dir, name, err := w.resolveParent(path)
	if err != nil {
		return err
	}
	defer dir.put()

	unlock := dir.acquire()
	existing, err := w.holdingLock().child(dir, name)
	if errors.Is(err, syscall.ENOENT) {
		defer unlock()
		return f.sendCreate(dir, name)
	}

	unlock()
	if err != nil {
		return err
	}
	if f.flags&syscall.O_EXCL != 0 {
		existing.put()
		return syscall.EEXIST
	}
	return f.open(existing)
}

func (f *File) sendCreate(dir *inode, name string) error {
	var out fuse.CreateOut
	err := dir.k.call("CREATE", dir.id, f.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		out = fuse.CreateOut{}
		return fs.Create(nil, &fuse.CreateIn{InHeader: h, Flags: f.flags, Mode: newFileMode}, name, &out)
	})
	if err != nil {
		return err
	}

	dir.statStale = true
	f.n = dir.enter(name, &out.EntryOut, dir.k.attrVersion)
	return f.finishOpen(&out.OpenOut)
}

// OpenTemporary is open(2) of a directory with O_TMPFILE and O_RDWR.
func (k *Kernel) OpenTemporary(path string) (f *File, err error) {
	err = k.at(path, func(dir *inode, pid uint32) error {
		if !dir.isDir() {
			return syscall.ENOTDIR
		}

		var out fuse.CreateOut
		err := k.call("TMPFILE", dir.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			out = fuse.CreateOut{}
			in := fuse.CreateIn{InHeader: h, Flags: syscall.O_RDWR, Mode: newFileMode}
			return fs.(temporaryCreator).Tmpfile(nil, &in, &out)
		})
		if err != nil {
			return err
		}

		f = &File{n: k.inodeOf(&out.EntryOut, k.attrVersion), pid: pid, flags: syscall.O_RDWR, refs: 1}
		return f.finishOpen(&out.OpenOut)
	})
	return f, err
}

// temporaryCreator handles FUSE_TMPFILE, for which fuse.RawFileSystem has no method.
type temporaryCreator interface {
	Tmpfile(cancel <-chan struct{}, in *fuse.CreateIn, out *fuse.CreateOut) fuse.Status
}

// open opens an existing inode. It takes over the caller's reference.
func (f *File) open(n *inode) (err error) {
	k := n.k
	if n.fileType != syscall.S_IFREG {
		n.put()
		return syscall.EINVAL
	}

	f.n = n

	if n.expired() { // The permission check needs the mode.
		_, err = n.stat(f.pid, nil)
	}

	out := fuse.OpenOut{OpenFlags: fuse.FOPEN_KEEP_CACHE}
	if err == nil && !k.noOpen {
		err = f.sendOpen(&out)
	}
	if err != nil {
		n.put()
		return err
	}

	if err := f.finishOpen(&out); err != nil || f.flags&syscall.O_TRUNC == 0 {
		return err
	}

	err = n.truncate(f.pid, nil, 0)
	if err != nil {
		f.put()
	}
	return err
}

// sendOpen sends OPEN. If the daemon does not implement that request, it leaves out unchanged.
func (f *File) sendOpen(out *fuse.OpenOut) error {
	var reply fuse.OpenOut
	err := f.call("OPEN", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		reply = fuse.OpenOut{}
		return fs.Open(nil, &fuse.OpenIn{InHeader: h, Flags: f.flags &^ (syscall.O_CREAT | syscall.O_TRUNC)}, &reply)
	})
	if errors.Is(err, syscall.ENOSYS) {
		f.n.k.noOpen = true
		return nil
	}

	*out = reply
	return err
}

// finishOpen applies the daemon's reply. If that fails, it releases the file.
func (f *File) finishOpen(out *fuse.OpenOut) error {
	n := f.n
	f.handle, f.openFlags = out.Fh, out.OpenFlags
	f.seenErrors = n.writeErrors
	if problem := f.startIO(out.BackingID); problem != "" {
		n.k.Violated("an open of node %d fails with EIO, because %s", n.id, problem)
		f.release()
		return syscall.EIO
	}

	if !f.has(fuse.FOPEN_KEEP_CACHE) {
		n.invalidatePages(0)
	}
	return nil
}

func (f *File) has(openFlag uint32) bool { return f.openFlags&openFlag != 0 }

func (f *File) call(name string, handle handler) error {
	return f.n.k.call(name, f.n.id, f.pid, handle)
}

func (f *File) sendRead(offset int64, count int, readFlags uint32) (data []byte, err error) {
	err = f.call("READ", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.ReadIn{InHeader: h, Fh: f.handle, Offset: uint64(offset), Size: uint32(count), Flags: f.flags}
		in.ReadFlags = readFlags
		buffer := slices.Repeat([]byte{0xdb}, count) // The real daemon reuses its buffers.
		result, status := fs.Read(nil, &in, buffer)
		if status == fuse.OK {
			data, status = result.Bytes(buffer)
			data = slices.Clone(data)
			result.Done()
		}
		return status
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

func (f *File) sendWrite(data []byte, offset int64, writeFlags uint32) (int, error) {
	f.refs++
	defer f.put()

	var count uint32
	err := f.call("WRITE", func(fs fuse.RawFileSystem, h fuse.InHeader) (status fuse.Status) {
		in := fuse.WriteIn{
			InHeader: h, Fh: f.handle, Offset: uint64(offset), Size: uint32(len(data)), WriteFlags: writeFlags,
		}
		if writeFlags&fuse.WRITE_CACHE == 0 {
			in.Flags = f.flags
		}
		count, status = fs.Write(nil, &in, slices.Clone(data))
		return status
	})
	if err != nil {
		return 0, err
	}
	return int(count), nil
}

// Read is pread(2). The result may be short, and is empty at the end of the file.
func (f *File) Read(offset int64, count int) ([]byte, error) {
	switch {
	case f.has(fuse.FOPEN_DIRECT_IO):
		f.n.writeBackAll()
		return f.sendRead(offset, count, fuse.READ_LOCKOWNER)
	case f.has(fuse.FOPEN_PASSTHROUGH):
		return f.n.backing.read(offset, count), nil
	}

	if _, err := f.n.stat(f.pid, f); err != nil {
		return nil, err
	}
	return f.n.readCached(f, offset, count)
}

// Splice is like Read for sendfile(2), which does not refresh the attributes.
func (f *File) Splice(offset int64, count int) ([]byte, error) {
	if f.has(fuse.FOPEN_DIRECT_IO | fuse.FOPEN_PASSTHROUGH) {
		return f.Read(offset, count)
	}
	return f.n.readCached(f, offset, count)
}

// Write is pwrite(2), but returns an error after a short write. With O_APPEND it writes at the
// cached size, whatever offset is.
func (f *File) Write(offset int64, data []byte) (int, error) {
	written, err := f.write(offset, data)
	if err == nil && f.flags&syscall.O_DSYNC != 0 && !f.has(fuse.FOPEN_DIRECT_IO) {
		err = f.Sync()
	}
	return written, err
}

func (f *File) write(offset int64, data []byte) (written int, err error) {
	n := f.n
	defer n.acquire()()
	if f.flags&syscall.O_APPEND != 0 {
		offset = n.size
	}

	switch {
	case f.has(fuse.FOPEN_DIRECT_IO):
		n.invalidatePages(offset)
		written, err = f.sendWrite(data, offset, 0)
	case f.has(fuse.FOPEN_PASSTHROUGH):
		written, err = n.backing.WriteAt(data, offset)
	default:
		return n.writeThrough(f, data, offset)
	}

	if written > 0 {
		n.wrote(offset + int64(written))
	}
	if err == nil && written < len(data) {
		err = syscall.EIO
	}
	return written, err
}

// Size returns the file's length.
func (f *File) Size() (int64, error) {
	attr, err := f.Stat()
	return int64(attr.Size), err
}

// Stat is fstat(2).
func (f *File) Stat() (fuse.Attr, error) { return f.n.stat(f.pid, nil) }

// Truncate is ftruncate(2).
func (f *File) Truncate(size int64) error { return f.n.truncate(f.pid, f, size) }

// WriteBack sends the dirty pages, and returns EIO if any writeback has failed since the last call.
// The error also wraps the daemon's reply, so that a workload can check the cause.
func (f *File) WriteBack() error {
	f.n.writeBackAll()
	if f.seenErrors == f.n.writeErrors {
		return nil
	}
	f.seenErrors = f.n.writeErrors
	return fmt.Errorf("%w: writeback: %w", syscall.EIO, f.n.lastWriteError)
}

// Sync is fsync(2).
func (f *File) Sync() error {
	defer f.n.acquire()()
	if err := f.WriteBack(); err != nil {
		return err
	}
	return f.call("FSYNC", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		return fs.Fsync(nil, &fuse.FsyncIn{InHeader: h, Fh: f.handle})
	})
}

// Flock is flock(2) with LOCK_EX, LOCK_EX|LOCK_NB or LOCK_UN.
func (f *File) Flock(how int) error {
	f.flocked = true
	return f.call("SETLK", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.LkIn{InHeader: h, Fh: f.handle, Owner: uint64(f.pid), LkFlags: fuse.LK_FLOCK}
		in.Lk = fuse.FileLock{End: 1<<63 - 1, Typ: syscall.F_WRLCK, Pid: f.pid}
		if how == syscall.LOCK_UN {
			in.Lk.Typ = syscall.F_UNLCK
		}
		if how&syscall.LOCK_NB != 0 {
			return fs.SetLk(nil, &in)
		}
		return fs.SetLkw(nil, &in)
	})
}

// rangeOwner returns the owner of the process's fcntl locks, which differs from that of a flock.
func (f *File) rangeOwner() uint64 { return uint64(f.pid) << 32 }

// SetLock is fcntl(2) with F_SETLK, or with F_SETLKW if wait is set. The range includes l.End.
func (f *File) SetLock(l fuse.FileLock, wait bool) error {
	l.Pid = f.pid
	return f.call("SETLK", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.LkIn{InHeader: h, Fh: f.handle, Owner: f.rangeOwner(), Lk: l}
		if wait {
			return fs.SetLkw(nil, &in)
		}
		return fs.SetLk(nil, &in)
	})
}

// GetLock is fcntl(2) with F_GETLK.
func (f *File) GetLock(l fuse.FileLock) (fuse.FileLock, error) {
	var out fuse.LkOut
	err := f.call("GETLK", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		return fs.GetLk(nil, &fuse.LkIn{InHeader: h, Fh: f.handle, Owner: f.rangeOwner(), Lk: l}, &out)
	})
	return out.Lk, err
}

// Linux's modes of fallocate(2).
const (
	KeepSize  = 0x01
	PunchHole = 0x02
	ZeroRange = 0x10
)

// Allocate is fallocate(2) (fuse_file_fallocate).
func (f *File) Allocate(mode uint32, offset, length int64) error {
	n := f.n
	defer n.acquire()()
	zeroes := mode&(PunchHole|ZeroRange) != 0
	if zeroes {
		n.writeBackAll()
	}

	extends := mode&KeepSize == 0
	n.sizeUnstable = extends
	defer func() { n.sizeUnstable = false }()

	err := f.call("FALLOCATE", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.FallocateIn{InHeader: h, Fh: f.handle, Offset: uint64(offset), Length: uint64(length), Mode: mode}
		return fs.Fallocate(nil, &in)
	})
	if err != nil {
		return err
	}

	if extends {
		n.wrote(offset + length)
	}
	if zeroes {
		n.zeroPages(offset, offset+length)
	}
	n.statStale = true
	return nil
}

// SeekExtent is lseek(2) with SEEK_DATA or SEEK_HOLE.
func (f *File) SeekExtent(offset int64, whence int) (int64, error) {
	var out fuse.LseekOut
	err := f.call("LSEEK", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.LseekIn{InHeader: h, Fh: f.handle, Offset: uint64(offset), Whence: uint32(whence)}
		return fs.Lseek(nil, &in, &out)
	})
	return int64(out.Offset), err
}

// Close is close(2). RELEASE follows in the background, once no mapping uses the file.
func (f *File) Close() error {
	defer f.put()
	k := f.n.k
	if f.has(fuse.FOPEN_NOFLUSH) || k.noFlush {
		return nil
	}

	err := f.WriteBack()
	f.n.acquire()() // fuse_flush waits for the writes in progress.
	if err != nil {
		return err
	}

	err = f.call("FLUSH", func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		return fs.Flush(nil, &fuse.FlushIn{InHeader: h, Fh: f.handle, LockOwner: f.rangeOwner()})
	})
	if errors.Is(err, syscall.ENOSYS) {
		k.noFlush = true
		return nil
	}
	return err
}

func (f *File) put() {
	f.refs--
	if f.refs == 0 {
		f.endIO()
		f.release()
	}
}

// AwaitRelease waits for the reply to the RELEASE of a closed file. A process cannot do that.
func (f *File) AwaitRelease() {
	if f.released != nil {
		wait(f.released.answered)
	}
}

// release sends RELEASE, and keeps the inode until the reply.
func (f *File) release() {
	k := f.n.k
	if k.noOpen {
		f.n.put()
		return
	}

	r := k.submit("RELEASE", f.n.id, 0, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.ReleaseIn{InHeader: h, Fh: f.handle, Flags: f.flags}
		if f.flocked {
			in.ReleaseFlags, in.LockOwner = releaseFlockUnlock, uint64(f.pid)
		}
		fs.Release(nil, &in)
		return fuse.OK
	})

	f.released = r
	k.machine.Go("release", func() {
		wait(r.answered)
		f.n.put()
	})
}
