package metadata

import (
	"context"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/fuse/internal/handle"
	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/fuse/internal/recovery"
	"github.com/forebay/forebay/system/client"
	"github.com/forebay/forebay/system/client/fuseclient"
	"github.com/forebay/forebay/system/dfs"
	"github.com/forebay/forebay/system/host"
)

// dotEntries counts "." and "..", which the cluster does not list.
const dotEntries = 2

// dirHandle is an open directory. It fetches one page of entries at a time, so its memory does not
// depend on the directory's size. Its mutex is acquired before any other.
type dirHandle struct {
	handle.Header
	node   *inode.Node
	caller fuse.Caller
	client *client.Client

	mu         host.Mutex
	next       func() (*dfs.FileStatus, error) // nil unless a listing is in progress
	path       dfs.Path                        // the path that next lists
	consumed   uint64                          // the number of entries that next has returned
	pending    *dfs.FileStatus                 // an entry that next returned but that did not fit into the last reply
	generation uint64                          // the inode table's generation when the listing began
	opened     time.Time                       // when OpenDir began the listing; zero after the first read

	// replied holds the positions before the last reply and after each of its entries. The kernel
	// discards the entries that do not fit into the application's buffer, so the next request may
	// resume at any of them. Resuming by entry count would skip entries if the application has
	// removed some since the listing began.
	replied []position
}

// maxFirstReadDelay is how long the listing that OpenDir has begun is good for the first read.
const maxFirstReadDelay = 100 * time.Millisecond

// position is a point in a listing: after count entries, the last of which has the given name.
type position struct {
	count uint64
	name  string
}

func (d *dirHandle) Kind() recovery.Kind { return recovery.KindDirHandle }

func (d *dirHandle) Code(c *recovery.Codec) {
	recovery.Int(c, &d.caller.Uid)
	recovery.Int(c, &d.caller.Gid)
	recovery.Int(c, &d.caller.Pid)

	if n := c.Len(len(d.replied)); c.Decoding() {
		d.replied = make([]position, n)
	}
	for i := range d.replied {
		p := &d.replied[i]
		recovery.Int(c, &p.count)
		c.Text(&p.name)
	}
}

// OpenDir implements fuse.RawFileSystem.
func (fs *FS) OpenDir(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	n := fs.Inodes.Get(in.NodeId)
	if n == nil {
		return fuse.ENOENT
	}

	for _, id := range fs.Handles.Leaked(&in.InHeader) {
		fs.ReleaseDir(&fuse.ReleaseIn{Fh: id})
	}

	if fs.isReplaced(in.Caller, n) {
		return fuse.Status(syscall.ESTALE)
	}

	d := &dirHandle{node: n, caller: in.Caller, client: fs.Callers.Client(in.Caller)}
	d.mu.Init(fs.Host)

	// opendir(3) sets O_NONBLOCK, unlike a program that only wants a descriptor. Begin its listing
	// now, because only here can the kernel still turn a directory that the store has lost into
	// ENOENT.
	if in.Flags&syscall.O_NONBLOCK != 0 && !n.InSnapshot() {
		err := fs.seekDir(d, 0)
		if err == nil {
			d.pending, err = d.take()
		}
		if err != nil {
			return fs.Errno(err)
		}
		d.opened = fs.Host.Now()
	}

	out.Fh = fs.Handles.Add(d, &in.InHeader, n.ID)
	if n.InSnapshot() { // The kernel's cached listings have no timeout, so they suit no other directory.
		out.OpenFlags |= fuse.FOPEN_CACHE_DIR | fuse.FOPEN_KEEP_CACHE
	}
	return fuse.OK
}

// ReadDir implements fuse.RawFileSystem.
func (fs *FS) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return fs.list(in, func(_ *dirHandle, e fuse.DirEntry, _ *dfs.FileStatus) bool { return out.AddDirEntry(e) })
}

// ReadDirPlus implements fuse.RawFileSystem. It omits the attributes of entries that may be out of
// date or are beyond MaxListedNodes, and the kernel looks those up on demand.
func (fs *FS) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return fs.list(in, func(d *dirHandle, e fuse.DirEntry, s *dfs.FileStatus) bool {
		entry := out.AddDirLookupEntry(e)
		// Enter increments the node's lookup count, which must match the kernel's. So call it only
		// for entries that fit into the reply.
		if entry != nil && s != nil && d.consumed <= fs.MaxListedNodes {
			at := inode.Dentry{Parent: d.node.ID, Name: e.Name}
			fs.Enter(d.client, inode.Entry{Dentry: at, Generation: d.generation, Listed: true}, s, entry)
		}
		return entry != nil
	})
}

// addEntry adds an entry to a reply, and reports whether it fits. The entry's Off is the offset of
// the next one. The status is nil for "." and "..".
type addEntry func(*dirHandle, fuse.DirEntry, *dfs.FileStatus) bool

// list fills a reply with the entries from the request's offset on.
func (fs *FS) list(in *fuse.ReadIn, add addEntry) fuse.Status {
	d, ok := fs.Handles.Get(in.Fh).(*dirHandle)
	if !ok {
		return fuse.EBADF
	}

	_ = d.mu.Lock(context.Background()) // That context never ends.
	defer d.mu.Unlock()

	// A rewinddir(3) before the first read is invisible, and must not get the listing of the open.
	if !d.opened.IsZero() &&
		(fs.Host.Now().Sub(d.opened) > maxFirstReadDelay || fs.Inodes.EntriesChanged(d.node, d.generation)) {
		d.close()
	}
	d.opened = time.Time{}

	offset := in.Offset
	for ; offset < dotEntries; offset++ {
		e := fuse.DirEntry{Name: ".."[:offset+1], Mode: syscall.S_IFDIR, Ino: fuse.FUSE_UNKNOWN_INO, Off: offset + 1}
		if !add(d, e, nil) {
			return fuse.OK
		}
	}

	if err := fs.seekDir(d, offset-dotEntries); err != nil {
		return fs.Errno(err)
	}

	d.replied = append(d.replied[:0], d.closestPosition(offset-dotEntries))
	defer fs.Handles.Update(d, nil)

	err := fs.addEntries(d, add)
	if len(d.replied) > 1 {
		// An error would discard the reply, and the kernel would never forget the nodes in it. The
		// next request restarts the listing, and reports the error if it persists.
		return fuse.OK
	}
	return fs.Errno(err)
}

// addEntries passes the next entries of d to add, until add returns false or none are left.
func (fs *FS) addEntries(d *dirHandle, add addEntry) error {
	for {
		s, err := d.take()
		switch {
		case err != nil:
			return err
		case s == nil: // The end, too, must be that of the directory's own dataset snapshot.
			return fs.checkSnapshot(d.client, d.node)
		case leavesSnapshot(d.node, s):
			d.close()
			return ErrReplaced(s.Path)
		}

		if !fs.profile.Visible(s) {
			continue
		}

		e := fuse.DirEntry{
			Name: inode.Unescape(s.Name), Mode: FileType(s), Ino: uint64(s.ID), Off: d.consumed + dotEntries,
		}
		if !add(d, e, s) {
			d.pending = s
			return nil
		}
		d.replied = append(d.replied, position{d.consumed, s.Name})
	}
}

// seekDir positions d after the first n entries. The cluster can resume a listing only from a name,
// so seekDir restarts at the closest earlier position whose name is known, and skips forward.
func (fs *FS) seekDir(d *dirHandle, n uint64) error {
	current := d.consumed
	if d.pending != nil {
		current--
	}

	path, err := fs.Inodes.Path(d.node)
	if err != nil {
		d.close()
		if dfs.IsKind(err, dfs.NotFound) {
			return nil // This mount has removed the directory, so it is empty.
		}
		return err
	}

	if d.next == nil || n != current || path != d.path {
		d.close()
		if fs.isReplaced(d.caller, d.node) {
			// Do not list a replacement directory, because the kernel checked only the original's
			// permissions.
			return syscall.ESTALE
		}

		d.generation = fs.Inodes.Generation()
		start := d.closestPosition(n)
		d.consumed = start.count
		d.path = path
		d.next = fuseclient.For(d.client).Entries(context.Background(), path, start.name, d.caller.Pid)
	}

	for d.consumed < n {
		if s, err := d.take(); s == nil || err != nil {
			return err
		}
	}
	return nil
}

// closestPosition returns the last known position that is not beyond n entries.
func (d *dirHandle) closestPosition(n uint64) position {
	for _, p := range slices.Backward(d.replied) {
		if p.count <= n {
			return p
		}
	}
	return position{}
}

// take returns the next entry, or nil at the end. An error closes the listing, so that a retry
// restarts it instead of seeing a premature end.
func (d *dirHandle) take() (*dfs.FileStatus, error) {
	if s := d.pending; s != nil {
		d.pending = nil
		return s, nil
	}
	if d.next == nil {
		return nil, nil
	}

	s, err := d.next()
	if err != nil {
		d.close()
		if dfs.IsKind(err, dfs.NotFound) {
			// Another client may have renamed the directory, and libc takes ENOENT for the end.
			return nil, ErrReplaced(d.path)
		}
		return nil, err
	}

	if s == nil {
		return nil, nil
	}

	d.consumed++
	return s, nil
}

// close ends the listing.
func (d *dirHandle) close() {
	d.next = nil
	d.pending = nil
	d.consumed = 0
}

// ReleaseDir implements fuse.RawFileSystem.
func (fs *FS) ReleaseDir(in *fuse.ReleaseIn) { fs.Handles.Remove(in.Fh) }

// FsyncDir does nothing, because a directory change is durable when its call returns.
func (fs *FS) FsyncDir(<-chan struct{}, *fuse.FsyncIn) fuse.Status { return fuse.OK }
