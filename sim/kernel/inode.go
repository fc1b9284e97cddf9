package kernel

import (
	"context"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/host"
)

// inode is the kernel's state of one FUSE node.
type inode struct {
	k       *Kernel
	id      uint64
	lookups uint64          // the count that FORGET will carry
	refs    int             // dentries, children, open files and calls in progress
	lock    *host.Semaphore // i_rwsem

	// parent and name are where the inode was last seen. It holds a reference to its parent.
	parent *inode
	name   string

	// Only a directory has these.
	dentries  map[string]*dentry
	lookingUp map[string]*host.Mutex // serializes the lookups of one name

	fileType   uint32    // the S_IFMT bits
	attr       fuse.Attr // of the last reply, so the size may be out of date
	size       int64     // i_size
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

// The weights with which an inode's semaphore acts as a reader-writer lock.
const (
	shared    = 1
	exclusive = 1 << 20
)

func (k *Kernel) newInode(id uint64, mode uint32) *inode {
	n := &inode{
		k: k, id: id, fileType: mode & syscall.S_IFMT, lock: host.NewSemaphore(k.machine, exclusive),
		pages: map[int64]*page{},
	}
	if n.isDir() {
		n.dentries = map[string]*dentry{}
		n.lookingUp = map[string]*host.Mutex{}
	}

	k.inodes[id] = n
	return n
}

func (n *inode) isDir() bool { return n.fileType == syscall.S_IFDIR }

// put drops a reference. The last one evicts the inode.
func (n *inode) put() {
	n.refs--
	if n.refs == 0 {
		delete(n.k.inodes, n.id)
		n.k.forget(n.id, n.lookups)
		if n.parent != nil {
			n.parent.put()
		}
	}
}

// acquire takes the inode's lock.
func (n *inode) acquire() (release func()) { return n.acquireAs(exclusive) }

func (n *inode) acquireAs(weight int64) (release func()) {
	_ = n.lock.Acquire(context.Background(), weight)
	return func() { n.lock.Release(weight) }
}

func (n *inode) bumpVersion() {
	n.k.attrVersion++
	n.version = n.k.attrVersion
}

func (n *inode) expired() bool { return !n.k.machine.Now().Before(n.validUntil) }

func (n *inode) setAttributes(a *fuse.Attr, timeout time.Duration) {
	n.bumpVersion()
	n.size = int64(a.Size)
	n.attr = *a
	n.validUntil = n.k.machine.Now().Add(timeout)
	n.statStale = false
}

// changeAttributes applies attributes that were requested at the given attribute version, and drops
// the pages if the file has changed (fuse_change_attributes).
func (n *inode) changeAttributes(a *fuse.Attr, timeout time.Duration, version uint64) {
	if a.Mode&syscall.S_IFMT != n.fileType {
		n.k.Violated("node %d has changed its type from %#o to %#o", n.id, n.fileType, a.Mode&syscall.S_IFMT)
	}
	if n.version > version || n.sizeUnstable {
		return
	}

	oldSize, oldModTime := n.size, n.attr.ModTime()
	n.setAttributes(a, timeout)
	if n.size != oldSize {
		n.truncatePages(n.size)
	}
	if n.size != oldSize || !n.attr.ModTime().Equal(oldModTime) {
		n.invalidatePages(0)
	}
}

// stat returns the attributes, and sends GETATTR if the cached ones are invalid. The result is then
// the reply's, even if the reply came too late to be cached. f may be nil.
func (n *inode) stat(pid uint32, f *File) (attr fuse.Attr, err error) {
	if !n.expired() && !n.statStale {
		attr = n.attr
		attr.Size = uint64(n.size)
		return attr, nil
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
		return attr, err
	}

	n.changeAttributes(&out.Attr, out.Timeout(), version)
	return out.Attr, nil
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

	n.truncating = nil
	truncating.Set()
	if err == nil {
		n.applySetAttr(&out)
	}
	return err
}

// applySetAttr applies the reply to a SETATTR. Only a new size drops the pages.
func (n *inode) applySetAttr(out *fuse.AttrOut) {
	oldSize := n.size
	n.setAttributes(&out.Attr, out.Timeout())
	if n.size != oldSize {
		n.truncatePages(n.size)
		n.invalidatePages(0)
	}
}
