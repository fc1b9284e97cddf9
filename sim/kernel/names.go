package kernel

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/forebay/forebay/system/host"
)

// This file has the cache of names, and the path walk.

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

func (w walk) holdingLock() walk {
	w.locked = true
	return w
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

// at runs a system call on the inode of a path.
func (k *Kernel) at(path string, do func(n *inode, pid uint32) error) error {
	return k.retryStale(func(w walk) error {
		n, err := w.resolve(path)
		if err != nil {
			return err
		}
		defer n.put()
		return do(n, w.pid)
	})
}

// inParent runs a system call on the last name of a path, with its directory locked.
func (k *Kernel) inParent(path string, do func(w walk, dir *inode, name string) error) error {
	return k.retryStale(func(w walk) error {
		dir, name, err := w.resolveParent(path)
		if err != nil {
			return err
		}
		defer dir.put()
		defer dir.acquire()()
		return do(w.holdingLock(), dir, name)
	})
}

// resolve returns the inode of a path, with a reference that the caller must put.
func (w walk) resolve(path string) (*inode, error) {
	if path == "" {
		w.k.root.refs++
		return w.k.root, nil
	}

	dir, name, err := w.resolveParent(path)
	if err != nil {
		return nil, err
	}
	defer dir.put()
	return w.child(dir, name)
}

// resolveParent is like resolve for the directory of a path. It also returns the last name.
func (w walk) resolveParent(path string) (dir *inode, name string, err error) {
	slash := strings.LastIndexByte(path, '/')
	dir, err = w.resolve(path[:max(slash, 0)])
	if err != nil {
		return nil, "", err
	}
	if !dir.isDir() {
		dir.put()
		return nil, "", syscall.ENOTDIR
	}
	return dir, path[slash+1:], nil
}

// child is like resolve for one name in a directory.
func (w walk) child(dir *inode, name string) (*inode, error) {
	k := w.k
	if d := dir.dentries[name]; d != nil && d.inode.refs == 1 && k.evicts(dentryEvictionOdds) {
		dir.dropDentry(name)
	}
	if n := w.cachedChild(dir, name); n != nil {
		return n, nil
	}

	if !w.locked {
		defer dir.acquireAs(shared)()
	}
	if dir.lookingUp[name] == nil {
		dir.lookingUp[name] = host.NewMutex(k.machine)
	}
	_ = dir.lookingUp[name].Lock(context.Background())
	defer dir.lookingUp[name].Unlock()

	if n := w.cachedChild(dir, name); n != nil { // A concurrent lookup has finished.
		return n, nil
	}

	version := k.attrVersion
	out, err := w.lookup(dir, name)
	if err != nil {
		return nil, err
	}
	return dir.enter(name, &out, version), nil
}

// cachedChild is like child, but returns nil if the name is not cached, or is no longer valid.
func (w walk) cachedChild(dir *inode, name string) *inode {
	d := dir.dentries[name]
	if d == nil {
		return nil
	}

	d.inode.refs++
	if w.isValid(dir, name, d) {
		return d.inode
	}
	if dir.dentries[name] == d {
		dir.dropDentry(name)
	}
	d.inode.put()
	return nil
}

func (w walk) lookup(dir *inode, name string) (out fuse.EntryOut, err error) {
	err = w.k.call("LOOKUP", dir.id, w.pid, func(fs fuse.RawFileSystem, h fuse.InHeader) fuse.Status {
		out = fuse.EntryOut{}
		return fs.Lookup(nil, &h, name, &out)
	})
	return out, err
}

// isValid reports whether a cached name still leads to its inode (fuse_dentry_revalidate).
func (w walk) isValid(dir *inode, name string, d *dentry) bool {
	k := w.k
	if !w.revalidate && k.machine.Now().Before(d.validUntil) {
		return true
	}

	version := k.attrVersion
	out, err := w.lookup(dir, name)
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

// inodeOf counts a lookup of a reply's inode (fuse_iget), and returns the inode with a reference.
// version is the attribute version from before the request.
func (k *Kernel) inodeOf(out *fuse.EntryOut, version uint64) *inode {
	n := k.inodes[out.NodeId]
	if n == nil {
		n = k.newInode(out.NodeId, out.Mode)
	}

	n.lookups++
	n.refs++
	n.changeAttributes(&out.Attr, out.AttrTimeout(), version)
	return n
}

// enter is like inodeOf, and also caches the inode under a name in the directory n.
func (n *inode) enter(name string, out *fuse.EntryOut, version uint64) *inode {
	child := n.k.inodeOf(out, version)
	validUntil := n.k.machine.Now().Add(out.EntryTimeout())
	if child.isDir() { // A directory has only one name (d_splice_alias).
		child.detach()
	}

	n.attach(name, child, validUntil)
	return child
}

// attach caches a name in the directory n, in place of any other inode's.
func (n *inode) attach(name string, child *inode, validUntil time.Time) {
	child.refs++
	n.refs++
	n.dropDentry(name)
	n.dentries[name] = &dentry{inode: child, validUntil: validUntil}

	if child.parent != nil {
		child.parent.put()
	}
	child.parent, child.name = n, name
}

// detach removes the inode's latest name from the cache, but keeps the names below it. It returns
// the end of that name's timeout. The caller holds a reference.
func (n *inode) detach() (validUntil time.Time) {
	if n.parent == nil {
		return validUntil
	}

	d := n.parent.dentries[n.name]
	if d == nil || d.inode != n {
		return validUntil
	}
	delete(n.parent.dentries, n.name)
	n.put()
	return d.validUntil
}

// dropDentry removes a name of the directory n from the cache, with all names below it
// (d_invalidate).
func (n *inode) dropDentry(name string) {
	if d := n.dentries[name]; d != nil {
		delete(n.dentries, name)
		d.inode.dropDentries()
		d.inode.put()
	}
}

func (n *inode) dropDentries() {
	for _, name := range slices.Sorted(maps.Keys(n.dentries)) {
		n.dropDentry(name)
	}
}

// DropCaches removes a name in the root directory from the cache, with all names below it.
func (k *Kernel) DropCaches(name string) { k.root.dropDentry(name) }

func (k *Kernel) forget(node, lookups uint64) {
	k.submit("FORGET", node, 0, func(fs fuse.RawFileSystem, _ fuse.InHeader) fuse.Status {
		fs.Forget(node, lookups)
		return fuse.OK
	})
}
