package content

import (
	"time"

	"github.com/forebay/forebay/fuse/internal/inode"
	"github.com/forebay/forebay/system/dfs"
)

// A File exists only while its node is open or used by a request, or while it has state that the
// node cannot hold. Otherwise the node's compact status and flags are all that remains of it.

// Use returns the File of a node. The caller must call Done.
func (e *Env) Use(n *inode.Node) *File {
	e.mu.Lock()
	defer e.mu.Unlock()

	f := e.files[n]
	if f == nil {
		f = e.newFile(n)
		e.files[n] = f
	}
	f.users++
	return f
}

// Of returns the File of a node that is open or in use. For any other node it returns a copy, whose
// changes are lost.
func (e *Env) Of(n *inode.Node) *File {
	e.mu.Lock()
	defer e.mu.Unlock()

	if f := e.files[n]; f != nil {
		return f
	}
	return e.newFile(n)
}

func (e *Env) newFile(n *inode.Node) *File {
	f := &File{env: e, node: n, unlocated: n.Has(inode.Unlocated)}
	f.changing.Init(e.Host)
	f.pages.stale = n.Has(inode.Outdated)
	if !n.IsDir() {
		f.status = e.Inodes.Status(n).Status()
	}
	return f
}

// Done ends a use of the file.
func (f *File) Done() { f.retireIfIdle(1) }

// retireIfIdle ends the given number of uses, and then discards the file if its node can hold its
// state.
func (f *File) retireIfIdle(uses int) {
	e := f.env
	f.mu.Lock()
	defer f.mu.Unlock()
	e.mu.Lock()
	defer e.mu.Unlock()

	f.users -= uses
	n := f.node
	if f.users > 0 || e.files[n] != f || !f.isIdleLocked() {
		return
	}

	if f.status != nil {
		e.Inodes.UpdateStatus(n, f.status)
	}
	n.Set(inode.Unlocated, f.unlocated)
	n.Set(inode.Outdated, f.pages.stale)
	delete(e.files, n)
}

// isIdleLocked reports whether newFile can restore the file. mu is held.
func (f *File) isIdleLocked() bool {
	p := &f.pages
	settled := p.marks == p.drops && p.dropping == nil && p.invalidating == 0 && p.staleLength == 0 && !p.shrunk
	return settled && f.open == nil && f.backing == nil && f.slot == 0 && !f.hasTwoNodes && !f.withdrawn &&
		!f.locks.used.Load() && (f.status == nil || !f.status.IsDir())
}

// bindClosed makes s the status of a node without a File, if the node has no other version, and
// reports whether it did. compact is s in that form.
func (e *Env) bindClosed(n *inode.Node, s *dfs.FileStatus, compact dfs.CompactStatus) bool {
	e.mu.Lock()
	defer e.mu.Unlock()

	own := e.Inodes.Status(n)
	if e.files[n] != nil || n.Has(inode.Outdated) ||
		(own.HasStatus() && own.Version() != dfs.FileVersion{Inode: s.ID, Version: s.Version}) {
		return false
	}

	e.Inodes.SetStatus(n, compact)
	n.Set(inode.Unlocated, false)
	return true
}

// supersede calls inode.Table.Supersede for n, a node of f. If shares is set, a new node also gets
// f.
func (f *File) supersede(n *inode.Node, variant uint32, shares bool) (next *inode.Node) {
	e := f.env
	e.mu.Lock()
	next, created, removed := e.Inodes.Supersede(n, variant)
	if created && shares {
		e.files[next] = f
		f.hasTwoNodes = true
	}
	e.mu.Unlock()

	for _, gone := range removed {
		e.Evict(gone)
	}
	return next
}

// Evict releases the resources of a node that the kernel has forgotten. It does not block, because
// FORGET is handled by a goroutine that reads requests from the kernel.
func (e *Env) Evict(n *inode.Node) {
	e.mu.Lock()
	f := e.files[n]
	delete(e.files, n)
	e.mu.Unlock()

	if f == nil {
		return
	}

	f.mu.Lock()
	defer f.mu.Unlock()

	if f.backing != nil && f.backing.node == n {
		f.backing.releaseAt = time.Time{}
	}
	if n.IsDir() {
		f.status = nil
		e.Recovery.Drop(&f.slot)
	}
}

// Len returns the number of nodes that have a File.
func (e *Env) Len() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.files)
}
