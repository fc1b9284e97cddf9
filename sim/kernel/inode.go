package kernel

import (
	"context"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/host"
)

// inode is the kernel's state of one FUSE node.
type inode struct {
	k       *Kernel
	id      uint64
	lookups uint64      // the count that FORGET will carry
	refs    int         // dentries, open files and calls in progress
	lock    *host.Mutex // i_rwsem

	size       int64 // i_size
	modTime    time.Time
	validUntil time.Time
	// statStale is set when a local change has invalidated the size and times, but not the mode.
	statStale bool
	// version is the kernel's attribute version at the last change or invalidation. Attributes that
	// were requested before then are ignored.
	version uint64
	// sizeUnstable is set during a request that changes the size. Attributes are ignored meanwhile.
	sizeUnstable bool

	pages          map[int64]*page // by index
	mapped         []*File         // the files with writable mappings, which writeback can use
	truncating     host.Event      // not nil while SETATTR holds back writeback
	writeErrors    int             // the number of failed writebacks
	lastWriteError error           // of the latest failed writeback

	cachedOpens      int
	passthroughOpens int
	backing          *Backing // not nil while passthroughOpens is positive
}

// put drops a reference. The last one evicts the inode.
func (n *inode) put() {
	n.refs--
	if n.refs == 0 {
		delete(n.k.inodes, n.id)
		n.k.forget(n.id, n.lookups)
	}
}

// acquire takes the inode's lock.
func (n *inode) acquire() (release func()) {
	_ = n.lock.Lock(context.Background())
	return n.lock.Unlock
}

func (n *inode) bumpVersion() {
	n.k.attrVersion++
	n.version = n.k.attrVersion
}

func (n *inode) expired() bool { return !n.k.machine.Now().Before(n.validUntil) }

func (n *inode) setAttributes(a *fuse.Attr, timeout time.Duration) {
	n.bumpVersion()
	n.size = int64(a.Size)
	n.modTime = a.ModTime()
	n.validUntil = n.k.machine.Now().Add(timeout)
	n.statStale = false
}

// changeAttributes applies attributes that were requested at the given attribute version, and drops
// the pages if the file has changed (fuse_change_attributes).
func (n *inode) changeAttributes(a *fuse.Attr, timeout time.Duration, version uint64) {
	if n.version > version || n.sizeUnstable {
		return
	}

	oldSize, oldModTime := n.size, n.modTime
	n.setAttributes(a, timeout)
	if n.size != oldSize {
		n.truncatePages(n.size)
	}
	if n.size != oldSize || !n.modTime.Equal(oldModTime) {
		n.invalidatePages(0)
	}
}

// stat returns the size, and sends GETATTR if the cached one is invalid. The result is then the
// reply's, even if the reply came too late to be cached. f may be nil.
func (n *inode) stat(pid uint32, f *File) (size int64, err error) {
	if !n.expired() && !n.statStale {
		return n.size, nil
	}

	var out fuse.AttrOut
	version := n.k.attrVersion

	err = n.k.call("GETATTR", n.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.GetAttrIn{InHeader: h}
		if f != nil {
			in.Flags_, in.Fh_ = fuse.FUSE_GETATTR_FH, f.handle
		}
		out = fuse.AttrOut{}
		return fs.GetAttr(nil, &in, &out)
	})
	if err != nil {
		return 0, err
	}

	n.changeAttributes(&out.Attr, out.Timeout(), version)
	return int64(out.Size), nil
}

// wrote records a write that ended at end (fuse_write_update_attr).
func (n *inode) wrote(end int64) {
	n.bumpVersion()
	n.size = max(n.size, end)
	n.statStale = true
}

// truncate sends SETATTR with a size (fuse_do_setattr). f is nil unless the call is ftruncate(2).
func (n *inode) truncate(pid uint32, f *File, size int64) error {
	defer n.acquire()()
	truncating := n.k.machine.NewEvent()
	n.truncating = truncating
	n.awaitWriteback()
	n.sizeUnstable = true
	defer func() { n.sizeUnstable = false }()

	var out fuse.AttrOut
	err := n.k.call("SETATTR", n.id, pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		in := fuse.SetAttrInCommon{InHeader: h, Valid: fuse.FATTR_SIZE | fuse.FATTR_LOCKOWNER, Size: uint64(size)}
		if f != nil {
			in.Valid |= fuse.FATTR_FH
			in.Fh = f.handle
		}
		out = fuse.AttrOut{}
		return fs.SetAttr(nil, &fuse.SetAttrIn{SetAttrInCommon: in}, &out)
	})

	oldSize := n.size
	if err == nil {
		n.setAttributes(&out.Attr, out.Timeout())
	}

	n.truncating = nil
	truncating.Set()
	if n.size != oldSize {
		n.truncatePages(n.size)
		n.invalidatePages(0)
	}
	return err
}
