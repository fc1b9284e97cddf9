package fuse

import (
	"context"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/forebay/forebay/system/access"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/filelock"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
)

// handles are the open files and directories, by the numbers that the kernel has for them. Numbers
// are never used again: a request that comes late for a handle that was released finds nothing, and
// not somebody else's file.
//
// Their number is bounded by the descriptors that the machine's processes may have open.
type handles struct {
	mu     sync.Mutex
	open   map[uint64]opened
	last   uint64
	ledger *ledger // nil: nothing is written down
}

// handle is one open(2) of a file.
type handle struct {
	opening
	node   *node
	writes bool
	opened dfs.FileVersion // for which the kernel dropped its pages; zero: it kept them
	used   sync.Once
	locker atomic.Pointer[filelock.Handle] // nil: it never took a lock
	wrote  atomic.Uint64                   // to which of the content's copies, last; 0: never
	failed atomic.Bool                     // what it wrote was set aside

	// The lock of handles guards these; see noteLocks.
	owners []lockOwner // at most the processes that share it
	locks  bool        // there are some
}

// use is each request that the kernel sends for a handle. The first one tells that it has finished
// to open it.
//
// The kernel drops a file's pages after it has the answer to open and before open(2) returns, and
// sends no word of it. A request for the handle can only come after that.
func (h *handle) use() *content {
	c := &h.node.content
	if h.opened != (dfs.FileVersion{}) {
		h.used.Do(func() { c.dropped(h.opened) })
	}
	return c
}

// add gives what was opened the next number.
func (h *handles) add(what opened) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.open == nil {
		h.open = make(map[uint64]opened)
	}
	h.last++
	h.open[h.last] = what
	what.common().id = h.last
	h.noteLocked(what)
	return h.last
}

// file is nil for an id that is not open, or is not that of a file.
func (h *handles) file(id uint64) *handle {
	h.mu.Lock()
	defer h.mu.Unlock()
	file, _ := h.open[id].(*handle)
	return file
}

// files are the files that are open.
func (h *handles) files() (all []*handle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, what := range h.open {
		if file, ok := what.(*handle); ok {
			all = append(all, file)
		}
	}
	return all
}

// take ends a number. Late requests for it find nothing.
func (h *handles) take(id uint64) opened {
	h.mu.Lock()
	defer h.mu.Unlock()
	what := h.open[id]
	delete(h.open, id)
	if what != nil {
		h.ledger.drop(&what.common().cell)
	}
	return what
}

// Create makes a file and opens it. It is there at once for everybody, empty; its first bytes come
// with close or fsync.
func (f *fileSystem) Create(_ <-chan struct{}, input *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	defer f.releaseUntold(&input.InHeader)
	path, err := f.tree.child(input.NodeId, name)
	if err == nil {
		err = f.mask(&input.InHeader, &input.Mode, input.Umask)
	}
	if err != nil {
		return f.statusOf(err)
	}
	asked := f.tree.now()
	s, err := f.make(&input.InHeader, path, input.Mode)
	made, flags := err == nil, input.Flags
	if made {
		flags &^= syscall.O_TRUNC // it is empty
	}
	if dfs.IsKind(err, dfs.AlreadyExists) && input.Flags&syscall.O_EXCL == 0 {
		// Another client created the file first. The kernel checks no permissions on a file that it
		// believes to be new. Unless this is a regular file that the caller may open, ESTALE makes
		// the kernel start over with a lookup.
		asked = f.tree.now()
		s, err = f.as(input.Caller).Stat(context.Background(), string(path))
		if dfs.IsKind(err, dfs.NotFound) ||
			err == nil && (typeOf(s) != syscall.S_IFREG || !f.permits(input.Caller, s, flags)) {
			return fuse.Status(syscall.ESTALE)
		}
	}
	if status := f.made(&input.InHeader, name, s, asked, err, &out.EntryOut); status != fuse.OK {
		return status
	}
	n := f.tree.get(out.NodeId)
	// made has counted a lookup for the kernel, which is taken back below if the answer becomes an
	// error.
	status := fuse.Status(syscall.ESTALE)
	if f.tree.is(n, s.ID) {
		status = f.open(&input.InHeader, n, s, flags, &out.OpenOut)
	}
	if status != fuse.OK { // the kernel takes nothing from an answer that is an error: neither the handle nor the node
		f.tree.forget(n.id, 1)
		return status
	}
	if made && input.Flags&syscall.O_TRUNC != 0 {
		n.content.createdEmpty(s)
	}
	f.fill(n, n.content.last(), &out.Attr)
	return fuse.OK
}

// make makes an empty file. AlreadyExists: there is one.
func (f *fileSystem) make(header *fuse.InHeader, path dfs.Path, mode uint32) (*dfs.FileStatus, error) {
	s, err := f.as(header.Caller).CreateEmpty(context.Background(), string(path), client.WithMode(mode&0o7777))
	if err != nil {
		return f.madeBefore(header, path, err, func(s *dfs.FileStatus) bool { return newborn(s, mode) })
	}
	return s, nil
}

// Open opens a file as it is now: who opens after another mount's close sees what that wrote. When
// another mount has put another file there, the answer is Stale and the kernel opens what it finds
// at the name; handles of the old file keep it.
//
// An opening costs one question to the cluster. That is the price of close-to-open, and what the
// profile Dataset is there to avoid.
func (f *fileSystem) Open(_ <-chan struct{}, input *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if f.o.Profile == Dataset {
		return fuse.ENOSYS // the kernel opens all files by itself from now on
	}
	n := f.tree.get(input.NodeId)
	if n == nil {
		return fuse.ENOENT
	}
	defer f.releaseUntold(&input.InHeader)
	status := f.open(&input.InHeader, n, nil, input.Flags, out)
	if status == fuse.OK && out.OpenFlags&fuse.FOPEN_KEEP_CACHE == 0 {
		f.forgetAttributes(input.NodeId)
	}
	if input.Flags&(syscall.O_ACCMODE|syscall.O_TRUNC) == syscall.O_RDONLY && n.lockedAs() == nil {
		// Who has written nothing has nothing to send, and who locks nothing nothing to free.
		out.OpenFlags |= fuse.FOPEN_NOFLUSH
	}
	return status
}

// forgetAttributes has the kernel ask for the length anew before it reads. It reads no further than
// the length that it was told last, which it believes for a while (Options.valid): a file that
// another mount has made longer meanwhile would end too early. No page is touched, so that this
// waits for nobody, and a node that the kernel does not know yet is no error.
func (f *fileSystem) forgetAttributes(id uint64) {
	if f.server != nil {
		_ = f.server.InodeNotify(id, -1, 0)
	}
}

// open opens a node. known is its status, of this request; nil: the cluster is asked.
func (f *fileSystem) open(
	header *fuse.InHeader, n *node, known *dfs.FileStatus, flags uint32, out *fuse.OpenOut,
) fuse.Status {
	caller := header.Caller
	hung, s, gone, err := f.tree.hangs(n), known, false, error(nil)
	if known == nil {
		if s, gone, err = f.clusterStatus(caller, n); err == nil {
			if own := n.content.newest(s); own.Version >= s.Version { // else a dirty copy is merged into s
				s = own
			}
		}
	}
	if err == nil && gone && (hung || n.content.held() == nil) {
		f.tree.lose(n) // so that /proc/self/fd, which leads here past all names, opens it at the second attempt
		err = dfs.Errorf(dfs.Stale, "open", n.name, "another client has removed or replaced it")
	}
	if err == nil && known == nil && !gone {
		err = f.lookAgain(caller, n)
	}
	if err == nil && known == nil {
		err = f.checkAgain(caller, n, s, flags)
	}
	if err != nil {
		return f.statusOf(err)
	}
	if !s.Completed && s.Version == 0 {
		return fuse.EBUSY // another client is writing its first version
	}
	f.collectMapped(n, s)
	n.content.mu.Lock()
	lent, err := f.openLent(n, s, flags, out)
	var opened dfs.FileVersion
	keep := false
	if err == nil && !lent {
		opened, keep = n.content.openLocked(f, s)
	}
	if err == nil && writing(flags) {
		n.content.writers++
	}
	n.content.mu.Unlock()
	if err != nil {
		return f.statusOf(err)
	}
	if lent {
		fuseclient.For(f.c).NoteAccess(s)
	}
	if keep {
		fuseclient.For(f.c).NoteAccess(s) // no worker may hear of what is read from the kernel's pages
		out.OpenFlags |= fuse.FOPEN_KEEP_CACHE
		opened = dfs.FileVersion{}
	}
	if flags&syscall.O_TRUNC != 0 {
		err := n.content.truncate(context.Background(), f, 0, s)
		if err == nil && caller.Uid != 0 {
			err = f.lendLess(caller, n)
		}
		if err != nil {
			n.content.releaseWriter(context.Background(), f, n)
			return f.statusOf(err)
		}
	}
	out.Fh = f.handles.add(&handle{opening: openingOf(header, n), node: n, writes: writing(flags), opened: opened})
	return fuse.OK
}

// noteOpen tells the cluster again and again of files that stay open: a program may read one for
// weeks from the kernel's pages.
func (f *fileSystem) noteOpen(ended <-chan struct{}) {
	ticker := time.NewTicker(access.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-ended:
			return
		case <-ticker.C:
		}
		for _, h := range f.handles.files() {
			if s := h.node.content.last(); s != nil {
				fuseclient.For(f.c).NoteAccess(s)
			}
		}
	}
}

// Read reads from the local copy or from workers. Whose handle it is does not matter: rights were
// checked at the opening, as POSIX has it, also when they were taken away since.
func (f *fileSystem) Read(_ <-chan struct{}, input *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	if f.o.Profile == Dataset {
		return f.readFixed(input, buf)
	}
	h := f.handles.file(input.Fh)
	if h == nil {
		return nil, fuse.EBADF
	}
	if err := f.checkLocks(h); err != nil {
		return nil, f.statusOf(err)
	}
	n, err := h.use().read(context.Background(), f, h.node, buf, int64(input.Offset))
	if err != nil {
		return nil, f.statusOf(err)
	}
	return fuse.ReadResultData(buf[:n]), fuse.OK
}

// Write writes to the local copy. Appending goes to the end as it is now, whatever the kernel
// believes that to be; but pages that a program has changed through a map belong where they are,
// and the kernel may send them by any handle.
//
// The kernel has no write-back cache here: each write(2) comes at once, in pieces of at most
// maxTransfer, and its error is that of the call. Only mapped pages come later.
func (f *fileSystem) Write(_ <-chan struct{}, input *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	h := f.handles.file(input.Fh)
	if h == nil {
		return 0, fuse.EBADF
	}
	if err := f.checkLocks(h); err != nil {
		return 0, f.statusOf(err)
	}
	var n int
	var err error
	switch {
	case input.WriteFlags&fuse.WRITE_CACHE != 0:
		n, err = h.use().writeMapped(context.Background(), f, data, int64(input.Offset))
	case input.Flags&syscall.O_APPEND != 0: // the flags as they are now: F_SETFL changes them without a request
		n, err = h.use().append(f, &input.InHeader, data, int64(input.Offset))
	default:
		n, err = h.use().write(context.Background(), f, data, int64(input.Offset))
	}
	h.noteWrite()
	if n > 0 {
		err = nil // a short write; the next one fails
		if input.WriteFlags&fuse.WRITE_KILL_SUIDGID != 0 {
			err = f.lendLess(input.Caller, h.node)
		}
		// Of a loan no fsync follows, as it does behind writes through the kernel's pages.
		if err == nil && input.Flags&syscall.O_DSYNC != 0 && f.loans.has(h.node) {
			err = h.node.content.send(context.Background(), f, h.node)
		}
	}
	return uint32(n), f.statusOf(err)
}

// Flush is each close(2): what was written is in the cluster when it returns, or the program hears
// why not. Programs call close for each descriptor of a file, also for copies made by dup or fork:
// only the first one after a write has anything to send.
//
// An error is what close(2) returns. The descriptor is closed all the same, so that the program
// cannot try again.
func (f *fileSystem) Flush(_ <-chan struct{}, input *fuse.FlushIn) fuse.Status {
	status := f.send(input.Fh)
	if h := f.handles.file(input.Fh); h != nil {
		f.unlockOwner(h, input.LockOwner)
	}
	return status
}

// Fsync is Flush without closing.
func (f *fileSystem) Fsync(_ <-chan struct{}, input *fuse.FsyncIn) fuse.Status {
	return f.send(input.Fh)
}

// send is what close(2) and fsync(2) wait for. Its error is the program's to hear, and the copy
// stays as dirty as it was.
func (f *fileSystem) send(id uint64) fuse.Status {
	if f.o.Profile == Dataset {
		return fuse.ENOSYS // there is nothing to send, nor a handle: the kernel need not ask
	}
	h := f.handles.file(id)
	if h == nil {
		return fuse.EBADF
	}
	if err := f.checkLocks(h); err != nil {
		return f.statusOf(err)
	}
	defer f.dropOutdated(h.node) // the caller must see the bytes that a merge added
	return f.statusOf(h.use().send(context.Background(), f, h.node))
}

// Release is the end of a handle, after its last close. Nobody waits for it, and nobody hears of an
// error: close(2) has returned after Flush. What Flush could not send is tried once more here.
func (f *fileSystem) Release(_ <-chan struct{}, input *fuse.ReleaseIn) {
	if h, ok := f.handles.take(input.Fh).(*handle); ok {
		_ = f.checkLocks(h) // what it has written is not sent then
		if h.writes {
			h.node.content.releaseWriter(context.Background(), f, h.node)
		} else {
			h.node.content.release(context.Background(), f, h.node)
		}
		f.unlockHandle(h)
	}
}

// Fallocate makes room or holes, as the staging folder's file system can. What moves the bytes
// behind is refused.
//
// The refusal is ENOTSUP and not ENOSYS, after which the kernel would ask for no other mode either.
func (f *fileSystem) Fallocate(_ <-chan struct{}, input *fuse.FallocateIn) fuse.Status {
	h := f.handles.file(input.Fh)
	if h == nil {
		return fuse.EBADF
	}
	if input.Mode&^(unix.FALLOC_FL_KEEP_SIZE|unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_ZERO_RANGE) != 0 {
		return fuse.Status(syscall.ENOTSUP)
	}
	if err := f.checkLocks(h); err != nil {
		return f.statusOf(err)
	}
	err := h.node.content.allocate(context.Background(), f, input.Mode, int64(input.Offset), int64(input.Length))
	h.noteWrite()
	if err == nil && input.Caller.Uid != 0 {
		err = f.lendLess(input.Caller, h.node)
	}
	return f.statusOf(err)
}

// Symlink makes a symbolic link.
func (f *fileSystem) Symlink(
	_ <-chan struct{}, header *fuse.InHeader, target, name string, out *fuse.EntryOut,
) fuse.Status {
	path, err := f.tree.child(header.NodeId, name)
	if target = spelled(target); err == nil {
		err = f.as(header.Caller).Symlink(context.Background(), target, string(path))
		_, err = f.madeBefore(header, path, err, func(s *dfs.FileStatus) bool { return s.Symlink() == target })
	}
	return f.made(header, name, nil, 0, err, out)
}

// Readlink tells where a link leads.
func (f *fileSystem) Readlink(_ <-chan struct{}, header *fuse.InHeader) ([]byte, fuse.Status) {
	n := f.tree.get(header.NodeId)
	if n == nil {
		return nil, fuse.ENOENT
	}
	s, _, err := f.status(header.Caller, n)
	if err != nil {
		return nil, f.statusOf(err)
	}
	if s.Symlink() == "" {
		return nil, fuse.EINVAL
	}
	return []byte(linkText(s)), fuse.OK
}
