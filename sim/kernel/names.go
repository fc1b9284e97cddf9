package kernel

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/host"
)

// The weights with which the directory's semaphore acts as a reader-writer lock.
const (
	shared    = 1
	exclusive = 1 << 20
)

// One path walk in dentryEvictionOdds finds that its name has been evicted.
const dentryEvictionOdds = 12

// dentry is a cached name. It holds a reference to its inode.
type dentry struct {
	inode      *inode
	validUntil time.Time
}

// walk is one attempt to resolve names for a system call.
type walk struct {
	k          *Kernel
	pid        uint32
	revalidate bool // LOOKUP_REVAL: cached names count as expired
	locked     bool // the caller holds the directory's lock
}

// retryStale calls attempt, and once more without cached names if it fails with ESTALE.
func (k *Kernel) retryStale(attempt func(w walk) error) error {
	w := walk{k: k, pid: k.newPID()}
	err := attempt(w)
	if errors.Is(err, syscall.ESTALE) {
		w.revalidate = true
		err = attempt(w)
	}
	return err
}

func (k *Kernel) lockDirectory(weight int64) (unlock func()) {
	_ = k.directory.Acquire(context.Background(), weight)
	return func() { k.directory.Release(weight) }
}

// resolve returns the inode of a name, with a reference that the caller must put.
func (w walk) resolve(name string) (*inode, error) {
	k := w.k
	if d := k.dentries[name]; d != nil && d.inode.refs == 1 && k.evicts(dentryEvictionOdds) {
		k.dropDentry(name)
	}

	if d := k.dentries[name]; d != nil {
		d.inode.refs++
		if w.isValid(name, d) {
			return d.inode, nil
		}
		if k.dentries[name] == d {
			k.dropDentry(name)
		}
		d.inode.put()
	}

	if !w.locked {
		defer k.lockDirectory(shared)()
	}
	if k.lookups[name] == nil {
		k.lookups[name] = host.NewMutex(k.machine)
	}
	_ = k.lookups[name].Lock(context.Background())
	defer k.lookups[name].Unlock()

	if d := k.dentries[name]; d != nil { // A concurrent lookup has finished.
		d.inode.refs++
		if w.isValid(name, d) {
			return d.inode, nil
		}
		d.inode.put()
		k.dropDentry(name)
	}

	version := k.attrVersion
	out, err := w.lookup(name)
	if err != nil {
		return nil, err
	}
	return k.enter(name, &out, version), nil
}

func (w walk) lookup(name string) (out fuse.EntryOut, err error) {
	err = w.k.call("LOOKUP", fuse.FUSE_ROOT_ID, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		out = fuse.EntryOut{}
		return fs.Lookup(nil, &h, name, &out)
	})
	return out, err
}

// isValid reports whether a cached name still leads to its inode (fuse_dentry_revalidate).
func (w walk) isValid(name string, d *dentry) bool {
	k := w.k
	if !w.revalidate && k.machine.Now().Before(d.validUntil) {
		return true
	}

	version := k.attrVersion
	out, err := w.lookup(name)
	if err != nil {
		return false
	}
	if out.NodeId != d.inode.id {
		k.forget(out.NodeId, 1)
		return false
	}

	d.inode.lookups++
	d.inode.changeAttributes(&out.Attr, out.AttrTimeout(), version)
	d.validUntil = k.machine.Now().Add(out.EntryTimeout())
	return true
}

// enter caches a reply's name and inode (fuse_iget), and returns the inode with a reference.
// version is the attribute version from before the request.
func (k *Kernel) enter(name string, out *fuse.EntryOut, version uint64) *inode {
	n := k.inodes[out.NodeId]
	if n == nil {
		n = &inode{k: k, id: out.NodeId, lock: host.NewMutex(k.machine), pages: map[int64]*page{}}
		k.inodes[n.id] = n
	}

	n.lookups++
	n.refs += 2 // for the dentry and the caller
	n.changeAttributes(&out.Attr, out.AttrTimeout(), version)
	k.dropDentry(name)
	k.dentries[name] = &dentry{inode: n, validUntil: k.machine.Now().Add(out.EntryTimeout())}
	return n
}

func (k *Kernel) dropDentry(name string) {
	if d := k.dentries[name]; d != nil {
		delete(k.dentries, name)
		d.inode.put()
	}
}

func (k *Kernel) forget(node, lookups uint64) {
	k.submit("FORGET", node, 0, func(fs fuse.RawFileSystem, _ fuse.InHeader) fuse.Status {
		fs.Forget(node, lookups)
		return fuse.OK
	})
}

// Stat is stat(2). It returns the file's length.
func (k *Kernel) Stat(name string) (size int64, err error) {
	err = k.retryStale(func(w walk) error {
		n, err := w.resolve(name)
		if err != nil {
			return err
		}
		defer n.put()
		size, err = n.stat(w.pid, nil)
		return err
	})
	return size, err
}

// Unlink is unlink(2).
func (k *Kernel) Unlink(name string) error {
	return k.retryStale(func(w walk) error {
		defer k.lockDirectory(exclusive)()
		w.locked = true
		n, err := w.resolve(name)
		if err != nil {
			return err
		}
		defer n.put()
		defer n.acquire()()

		err = k.call("UNLINK", fuse.FUSE_ROOT_ID, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			return fs.Unlink(nil, &h, name)
		})
		if err == nil {
			n.bumpVersion()
			n.statStale = true
		}
		if err == nil || errors.Is(err, syscall.ENOENT) {
			k.dropDentry(name)
		}
		return err
	})
}

// Rename is rename(2).
func (k *Kernel) Rename(from, to string) error {
	return k.retryStale(func(w walk) error {
		defer k.lockDirectory(exclusive)()
		w.locked = true
		source, err := w.resolve(from)
		if err != nil {
			return err
		}
		defer source.put()
		defer source.acquire()()

		target, err := w.resolve(to)
		switch {
		case err == nil && target == source:
			target.put()
			return nil
		case err == nil:
			defer target.put()
			defer target.acquire()()
		case !errors.Is(err, syscall.ENOENT):
			return err
		}

		err = k.call("RENAME", fuse.FUSE_ROOT_ID, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
			return fs.Rename(nil, &fuse.RenameIn{InHeader: h, Newdir: fuse.FUSE_ROOT_ID}, from, to)
		})
		if err != nil {
			return err
		}

		if target != nil {
			target.bumpVersion()
			target.statStale = true
		}
		source.statStale = true
		k.moveDentry(from, to)
		return nil
	})
}

func (k *Kernel) moveDentry(from, to string) {
	k.dropDentry(to)
	if d := k.dentries[from]; d != nil {
		delete(k.dentries, from)
		k.dentries[to] = d
	}
}
